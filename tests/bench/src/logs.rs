//! (v) Measures how fast 10 million log lines are stored, compared with `docker logs -f`, and their disk usage and
//! search time, compared with VictoriaLogs.
//!
//! VictoriaLogs receives the lines afterwards through `log_export`, so both have the same messages, timestamps and
//! sources.

use std::io::{BufRead, BufReader, BufWriter, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{WEB_IMAGE, eventually};

use crate::engine::{Engine, build_web_image, require_docker};
use crate::idle::wait;
use crate::node::{Node, free_addresses};
use crate::process::{Process, peak_memory, reset_peak_memory};
use crate::report::{Figure, Measure, Report, Threshold};
use crate::rounds::comparison;
use crate::stats::median;
use crate::{Settings, progress};

const TITLE: &str = "(v) stored logs";
/// See `.ci/install`.
const VICTORIA_LOGS: &str = "/var/cache/jaco-lab/watchers/bin/victoria-logs";
const PEER: &str = "VictoriaLogs";
const ROUNDS: usize = 10;
/// Number of rounds that are also printed by a container that `docker logs -f` follows.
const PAIRED_ROUNDS: usize = 5;
const OURS: &str = "bench-talk-0";
/// The search term. One line per round contains it inside a word.
const NEEDLE: &str = "zq7needle";
const LONG_TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if require_docker().is_err() || !Path::new(VICTORIA_LOGS).exists() {
        report.skip(TITLE, "requires root, dockerd, busybox and VictoriaLogs");
        return Ok(());
    }
    let (engine, dir) = (Engine::start()?, tempfile::tempdir()?);
    build_web_image(&engine)?;
    let mut node = Node::start(&engine.socket())?;
    let lines = settings.rounds(1_000_000, 20_000);
    reset_peak_memory(node.pid())?;
    let mut figures = vec![store(&engine, &node, &dir.path().join("lines"), lines)?];
    let (stored, peak) =
        (count_lines(node.jaco_command(&["logs", "bench", "--since", "1d"]), usize::MAX)?, peak_memory(node.pid())?);
    figures.push(plain("lost or duplicated lines", "lines", stored.abs_diff(ROUNDS * lines) as f64, 0.0));

    let peer = Peer::start(&dir.path().join("victoria"))?;
    // An empty cursor exports all stored logs.
    std::fs::write(node.data_dir().join("logs/export.json"), "{}")?;
    let began = Instant::now();
    node.restart_with(&format!("log_export: {{url: 'http://{}/insert/opentelemetry/v1/logs'}}", peer.address))?;
    peer.wait_for(stored)?;
    progress(&format!("  exported {:.0} lines/s", stored as f64 / began.elapsed().as_secs_f64()));
    figures.extend(search(&node, &peer)?);

    let disk_usage = [mebibytes(&node.data_dir().join("logs"))?, mebibytes(&dir.path().join("victoria"))?];
    figures.push(comparison(
        "disk usage",
        "MiB",
        &disk_usage[..1],
        (PEER, &disk_usage[1..]),
        Some(Threshold::RatioAtMost(1.25)),
    ));
    let peaks = [peak.max(peak_memory(node.pid())?), peak_memory(peer.process.id())?];
    figures.push(comparison(
        "peak memory of the whole daemon",
        "MiB",
        &peaks[..1],
        (PEER, &peaks[1..]),
        Some(Threshold::RatioAtMost(0.25)),
    ));
    figures.into_iter().for_each(|figure| report.add(Figure { part: 'v', ..figure }));
    Ok(())
}

fn plain(name: &str, unit: &'static str, value: f64, max: f64) -> Figure {
    progress(&format!("  {name}: {value:.1} {unit}"));
    let (name, threshold) = (name.to_owned(), Some(Threshold::AtMost(max)));
    Figure {
        part: 'v',
        name,
        unit,
        ours: Measure::of(value),
        baseline: None,
        ratio: None,
        threshold,
        note: String::new(),
    }
}

/// Writes typical web service output: an access log, JSON with incompressible IDs, and plain sentences.
fn write_lines(path: &Path, round: usize, lines: usize) -> anyhow::Result<()> {
    let (mut file, mut random) = (BufWriter::new(std::fs::File::create(path)?), round as u64 + 1);
    for number in 1..lines {
        // The multiplier of Knuth's MMIX.
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let [user, item, took] = [(random >> 48) % 5000, (random >> 32) % 800, (random >> 56) + 1];
        match number % 4 {
            _ if number == lines / 2 => writeln!(file, "session ab{NEEDLE}cd has expired"),
            0 => writeln!(file, "worker {} has finished the order {} in {took} ms", user % 8, round * lines + number),
            1 => writeln!(
                file,
                r#"{{"level":"info","request":"{random:016x}","user":{user},"path":"/api/items/{item}","ms":{took}}}"#
            ),
            _ => writeln!(
                file,
                r#"10.0.{}.{} - - "GET /items/{item} HTTP/1.1" 200 {} "-" "Mozilla/5.0 (X11; Linux x86_64)""#,
                user / 250,
                user % 250,
                item * 7
            ),
        }?;
    }
    writeln!(file, "end of round {round}")?;
    Ok(file.flush()?)
}

/// Counts up to `max` lines of a command's output, and then kills the command.
fn count_lines(mut command: Command, max: usize) -> anyhow::Result<usize> {
    let mut child = command.stdout(Stdio::piped()).spawn()?;
    let mut output = BufReader::with_capacity(1 << 16, child.stdout.take().context("no output")?);
    let mut count = 0;
    while count < max && output.skip_until(b'\n')? > 0 {
        count += 1;
    }
    child.kill()?;
    child.wait()?;
    Ok(count)
}

fn docker(engine: &Engine, arguments: &[&str]) -> Command {
    let mut command = Command::new("docker");
    command.arg(format!("--host=unix://{}", engine.socket().display())).args(arguments);
    command
}

/// Makes the container print the file as fast as Docker accepts it.
fn print(engine: &Engine, container: &str) -> anyhow::Result<()> {
    ensure!(docker(engine, &["exec", container, "sh", "-c", "cat /lines >/proc/1/fd/1"]).status()?.success());
    Ok(())
}

/// Times each round from the first line until the last line has been read. Docker retains a whole round, so that no
/// reader loses a line.
fn store(engine: &Engine, node: &Node, file: &Path, lines: usize) -> anyhow::Result<Figure> {
    let compose = format!(
        "services: {{talk: {{image: '{WEB_IMAGE}', pull_policy: never, entrypoint: [sleep, '9999'], \
         logging: {{driver: json-file, options: {{max-size: 200m, max-file: 2}}}}}}}}"
    );
    node.jaco(&["apply", &node.project("deployment: bench", &compose)?, "--wait"])?;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        write_lines(file, round, lines)?;
        engine.docker(&["cp", &file.display().to_string(), &format!("{OURS}:/lines")])?;
        let began = Instant::now();
        print(engine, OURS)?;
        eventually(LONG_TIMEOUT, "the last line is stored", || {
            let last = node.jaco(&["logs", "bench", "--tail", "1"]).unwrap_or_default();
            if last.contains(&format!("end of round {round}")) { Ok(()) } else { Err(last) }
        })?;
        let rate = lines as f64 / began.elapsed().as_secs_f64();
        progress(&format!("  round {}: {rate:.0} lines/s", round + 1));
        if round < PAIRED_ROUNDS {
            ours.push(rate);
            theirs.push(follow(engine, file, lines)?);
        }
    }
    Ok(comparison("lines stored", "/s", &ours, ("docker logs -f", &theirs), Some(Threshold::RatioAtLeast(0.9))))
}

/// Returns the throughput of `docker logs -f` in lines per second.
fn follow(engine: &Engine, file: &Path, lines: usize) -> anyhow::Result<f64> {
    engine.docker(&[
        "run",
        "--detach",
        "--name",
        "plain",
        "--network",
        "none",
        "--entrypoint",
        "sleep",
        WEB_IMAGE,
        "9999",
    ])?;
    engine.docker(&["cp", &file.display().to_string(), "plain:/lines"])?;
    let began = Instant::now();
    let (printed, read) = std::thread::scope(|scope| {
        let reader = scope.spawn(|| count_lines(docker(engine, &["logs", "--follow", "plain"]), lines));
        (print(engine, "plain"), reader.join())
    });
    let rate = lines as f64 / began.elapsed().as_secs_f64();
    printed?;
    ensure!(matches!(read, Ok(Ok(count)) if count == lines), "docker logs -f did not print all lines");
    engine.docker(&["rm", "--force", "plain"])?;
    Ok(rate)
}

fn search(node: &Node, peer: &Peer) -> anyhow::Result<[Figure; 2]> {
    let timed = |expected: usize, request: &dyn Fn() -> anyhow::Result<String>| {
        let began = Instant::now();
        let found = request()?.lines().count();
        ensure!(found == expected, "found {found} lines, expected {expected}");
        Ok(began.elapsed().as_secs_f64() * 1e3)
    };
    let (mut ours, mut theirs, mut tails) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..5 {
        ours.push(timed(ROUNDS, &|| node.jaco(&["logs", "bench", "--grep", NEEDLE]))?);
        theirs.push(timed(ROUNDS, &|| peer.query(&format!("*{NEEDLE}*")))?);
        tails.push(timed(100, &|| node.jaco(&["logs", "bench", "--tail", "100"]))?);
    }
    Ok([
        comparison("substring search", "ms", &ours, (PEER, &theirs), Some(Threshold::RatioAtMost(1.5))),
        plain("the last 100 lines", "ms", median(&tails), 50.0),
    ])
}

fn mebibytes(dir: &Path) -> anyhow::Result<f64> {
    let output = Command::new("du").args(["--summarize", "--block-size=1K"]).arg(dir).output()?;
    let kibibytes: f64 = String::from_utf8_lossy(&output.stdout).split('\t').next().unwrap_or_default().parse()?;
    Ok(kibibytes / 1024.0)
}

/// VictoriaLogs with default settings.
struct Peer {
    process: Process,
    address: SocketAddr,
}

impl Peer {
    fn start(dir: &Path) -> anyhow::Result<Peer> {
        let [address] = free_addresses()?;
        let mut command = Command::new(VICTORIA_LOGS);
        command.arg(format!("-httpListenAddr={address}")).arg("-storageDataPath").arg(dir);
        Ok(Peer { process: Process::start(command, &dir.with_extension("log"))?, address })
    }

    fn request(&self, path: &str, form: &str) -> anyhow::Result<String> {
        let url = format!("http://{}{path}", self.address);
        let output = Command::new("curl").args(["--silent", "--fail", "--data-urlencode", form, &url]).output()?;
        ensure!(output.status.success(), "{PEER} rejected {path} {form}");
        Ok(String::from_utf8(output.stdout)?)
    }

    fn query(&self, query: &str) -> anyhow::Result<String> {
        self.request("/select/logsql/query", &format!("query={query}"))
    }

    /// Waits until VictoriaLogs has this many lines, and forces the merge that it would eventually run.
    fn wait_for(&self, lines: usize) -> anyhow::Result<()> {
        eventually(LONG_TIMEOUT, "all lines are exported", || {
            wait(Duration::from_secs(1));
            let counted = self.query("* | stats count() lines").map_err(|error| error.to_string())?;
            if counted.contains(&format!("\"{lines}\"")) { Ok(()) } else { Err(counted) }
        })?;
        self.request("/internal/force_merge", "partition_prefix=")?;
        eventually(LONG_TIMEOUT, "the merge ends", || {
            wait(Duration::from_secs(1));
            let metrics = self.request("/metrics", "").map_err(|error| error.to_string())?;
            let is_busy = metrics
                .lines()
                .any(|line| line.starts_with("vl_active_") && line.contains("merges") && !line.ends_with(" 0"));
            if is_busy { Err("merging".to_owned()) } else { Ok(()) }
        })
    }
}
