//! (m) Measures HTTPS beside nginx, haproxy and caddy. All have the same P-256 certificate, TLS 1.3, and two workers.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use jaco_e2e::Engine;

use crate::ingress::{publish, wrk};
use crate::network::{comparison, in_turn, when_ready};
use crate::node::{Node, free_addresses};
use crate::process::{memory, processor_seconds};
use crate::report::{Bar, Figure, Report};
use crate::{Settings, image, peers};

const PEERS: [&str; 3] = ["nginx", "haproxy", "caddy"];
const HANDSHAKES: u32 = 3000;
const IDLE: u32 = 10_000;
const NOTE: &str =
    "connections with one request each, per second of the server's processor time: the client is the slower side";

struct Server {
    address: SocketAddr,
    pid: u32,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if jaco_e2e::need_engine().is_err() || PEERS.iter().any(|peer| Command::new(peer).arg("-v").output().is_err()) {
        report.skip("(m) HTTPS", "it needs root, dockerd and the peers: .ci/install bench");
        return Ok(());
    }
    let engine = Engine::start(false)?;
    image::build(&engine)?;
    let (node, folder) = (Node::start(&engine.socket())?, tempfile::tempdir()?);
    let pem = folder.path().join("tls.pem").display().to_string();
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost -keyout -";
    std::fs::write(&pem, Command::new("openssl").args(request.split(' ')).output()?.stdout)?;
    node.cli().run(&["certificate", "add", &pem])?;
    let upstream = publish(&node, &engine, "auto")?;
    let addresses @ [nginx, haproxy, caddy] = free_addresses()?;
    let peers = [
        peers::nginx(folder.path(), nginx, upstream, Some(&pem))?,
        peers::haproxy(folder.path(), haproxy, upstream, Some(&pem))?,
        peers::caddy(folder.path(), caddy, upstream, &pem)?,
    ];
    let mut servers = vec![Server { address: node.https, pid: node.pid() }];
    servers.extend(addresses.into_iter().zip(&peers).map(|(address, peer)| Server { address, pid: peer.id() }));
    servers.iter().try_for_each(|server| when_ready(|| server.growth(1, "full", processor_seconds).map(drop)))?;
    measure(settings, report, &servers)
}

fn measure(settings: &Settings, report: &mut Report, servers: &[Server]) -> anyhow::Result<()> {
    let mut add = |name: &str, unit, values: Vec<Vec<f64>>, bars: [Option<Bar>; 3], note: &str| {
        for ((peer, theirs), bar) in PEERS.into_iter().zip(&values[1..]).zip(bars) {
            report.add(Figure {
                part: 'm',
                note: note.to_owned(),
                ..comparison(name, unit, &values[0], (peer, theirs), bar)
            });
        }
    };
    let (rounds, least) = (settings.rounds(5, 2), |ratio| Some(Bar::RatioAtLeast(ratio)));
    // This comes first and has one round, because a server reuses the memory that it has had before.
    let idle = in_turn(1, servers, |server| server.growth(IDLE, "idle", |pid| Ok(memory(pid)?.anonymous)))?;
    add("10,000 idle TLS connections", "MiB", idle, [Some(Bar::RatioAtMost(1.2)), None, None], "");
    let loads = in_turn(rounds, servers, |server| {
        wrk(&format!("https://localhost:{}/", server.address.port()), settings.seconds(4.0, 2.0))
    })?;
    let (rates, tails) =
        loads.iter().map(|rounds| rounds.iter().map(|load| (load.per_second, load.p99 / 1e3)).unzip()).unzip();
    add("HTTPS keep-alive", "req/s", rates, [least(1.0), None, least(3.0)], "");
    add("HTTPS keep-alive, p99", "ms", tails, [None; 3], "");
    for (mode, bar) in [("full", least(0.9)), ("resumed", None)] {
        let rates = in_turn(settings.rounds(3, 1), servers, |server| {
            Ok(f64::from(HANDSHAKES) / server.growth(HANDSHAKES, mode, processor_seconds)?)
        })?;
        add(&format!("{mode} handshakes"), "per core-second", rates, [bar, None, None], NOTE);
    }
    Ok(())
}

impl Server {
    /// How much a figure of the server's processes grows while the client makes its connections.
    fn growth(&self, count: u32, mode: &str, figure: fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<f64> {
        let workers = std::fs::read_to_string(format!("/proc/{0}/task/{0}/children", self.pid))?;
        let sum = || {
            workers
                .split_whitespace()
                .filter_map(|pid| pid.parse().ok())
                .chain([self.pid])
                .map(figure)
                .sum::<anyhow::Result<f64>>()
        };
        let before = sum()?;
        let arguments =
            ["-c", include_str!("tls_client.py"), &self.address.port().to_string(), &count.to_string(), mode];
        let mut client = Command::new("python3")
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        BufReader::new(client.stdout.as_mut().context("no pipe")?).read_line(&mut String::new())?;
        let after = sum();
        let ended = client.wait_with_output()?;
        ensure!(ended.status.success(), "{}: {}", self.address, String::from_utf8_lossy(&ended.stderr));
        Ok(after? - before)
    }
}
