//! (x) Measures the dashboard in Chromium: compared with Nomad's at 100 replicas each, with 10,000 replicas, and while
//! no client is connected.

mod nomad;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{WEB_IMAGE, binary_path, eventually};

use crate::Settings;
use crate::apply::manifests;
use crate::engine::{Engine, build_web_image, require_docker};
use crate::idle::wait;
use crate::node::Node;
use crate::process::{Memory, cpu_seconds, memory};
use crate::report::{Figure, Measure, Report, Threshold};
use crate::stats::{median, paired_ratio, quantile};
use nomad::{NOMAD, Nomad};

const NODE_MODULES: &str = "/var/cache/jaco-lab/node/node_modules";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../dashboard/measure.cjs");
const DEPLOYMENTS: [&str; 4] = ["shop0", "shop1", "shop2", "shop3"];
const REPLICAS_PER_DEPLOYMENT: u32 = 25;
const MANY_REPLICAS: u32 = 10_000;

/// The values of all rounds, keyed by their names in the script.
struct Rounds(BTreeMap<String, Vec<f64>>);

impl Rounds {
    fn in_browser(node: &Node, arguments: &[&str]) -> anyhow::Result<Rounds> {
        let bin_dir = binary_path("jaco").parent().context("jaco has no parent directory")?.display().to_string();
        let mut command = Command::new("node");
        command.arg(SCRIPT).args(arguments).env("NODE_PATH", NODE_MODULES).env("JACO_SOCKET", node.socket());
        let output = command.env("PATH", format!("{bin_dir}:{}", std::env::var("PATH")?)).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(Rounds(serde_json::from_slice(&output.stdout)?))
    }

    fn of(&self, name: &str) -> anyhow::Result<&[f64]> {
        self.0.get(name).map(Vec::as_slice).with_context(|| format!("the browser did not measure {name}"))
    }
}

fn with_worst(values: &[f64]) -> Measure {
    Measure::of(median(values)).detail(format!("worst {:.0}", quantile(values, 1.0)))
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if require_docker().is_err() || ![NOMAD, NODE_MODULES].iter().all(|path| Path::new(path).exists()) {
        report.skip("(x) the dashboard", "requires root, dockerd, and npm and micromamba for .ci/install");
        return Ok(());
    }
    with_many_replicas(settings, report)?;
    let engine = Engine::start()?;
    build_web_image(&engine)?;
    let node = Node::start(&engine.socket())?;
    idle_overhead(settings, report, &node)?;
    compare_with_nomad(settings, report, &node, &engine)
}

/// Docker lacks the image and is stopped once the replicas are scheduled, so the replicas stay pending and no container
/// is created.
fn with_many_replicas(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let engine = Engine::start()?;
    let node = Node::start(&engine.socket())?;
    // The status includes the state of each replica's dependencies.
    let (jaco_yaml, of_web) = manifests("large", MANY_REPLICAS - 1);
    let compose_yaml = format!("{of_web}    depends_on: [db]\n  db: {{image: {WEB_IMAGE}, pull_policy: never}}\n");
    node.jaco(&["apply", &node.project(&jaco_yaml, &compose_yaml)?])?;
    eventually(Duration::from_secs(120), "all replicas are scheduled", || {
        let status = node.jaco_json(&["status"]).map_err(|error| error.to_string())?;
        let placed = status["replicas"].as_array().map_or(0, Vec::len);
        if placed == MANY_REPLICAS as usize { Ok(()) } else { Err(format!("only {placed}")) }
    })?;
    drop(engine);
    let rounds = Rounds::in_browser(&node, &["large", &settings.rounds(9, 2).to_string()])?;
    let baseline = Some(("jaco status --quiet".to_owned(), with_worst(rounds.of("status")?)));
    for page in ["/", "/deployments/large", "/nodes"] {
        let name = format!("page {page} with 10,000 replicas");
        report.add(Figure {
            baseline: baseline.clone(),
            ..Figure::with_threshold('x', &name, "ms", with_worst(rounds.of(page)?), Threshold::AtMost(200.0))
        });
    }
    Ok(())
}

/// Compares the daemon before its first dashboard client with the same daemon after that client has opened every page
/// and disconnected.
fn idle_overhead(settings: &Settings, report: &mut Report, node: &Node) -> anyhow::Result<()> {
    let idle_usage = || -> anyhow::Result<(f64, Memory)> {
        // Idle threads exit after ten seconds.
        wait(settings.seconds(15.0, 12.0));
        let (begun, before) = (Instant::now(), cpu_seconds(node.pid())?);
        wait(settings.seconds(60.0, 5.0));
        let percent = (cpu_seconds(node.pid())? - before) / begun.elapsed().as_secs_f64() * 100.0;
        Ok((percent, memory(node.pid())?))
    };
    let (cpu_before, before) = idle_usage()?;
    Rounds::in_browser(node, &["visit"])?;
    let (cpu_after, after) = idle_usage()?;
    let cpu = Measure::of(cpu_after - cpu_before).detail(format!("from {cpu_before:.2}"));
    report.add(Figure {
        note: "the kernel counts in ticks, so idle usage varies by as much as this threshold".to_owned(),
        ..Figure::with_threshold('x', "extra CPU time after a visit", "% of a core", cpu, Threshold::AtMost(0.05))
    });
    let mapped = after.resident - before.resident - (after.anonymous - before.anonymous);
    let own = Measure::of(after.anonymous - before.anonymous).detail(format!("and {mapped:.1} mapped from the binary"));
    report.add(Figure::with_threshold('x', "extra memory after a visit", "MiB", own, Threshold::AtMost(2.0)));
    Ok(())
}

fn compare_with_nomad(settings: &Settings, report: &mut Report, node: &Node, engine: &Engine) -> anyhow::Result<()> {
    let nomad = Nomad::start(&engine.socket())?;
    for name in DEPLOYMENTS {
        let (jaco_yaml, compose_yaml) = manifests(name, REPLICAS_PER_DEPLOYMENT);
        node.jaco(&["apply", &node.project(&jaco_yaml, &compose_yaml)?, "--wait", "--timeout", "5m"])?;
        nomad.run_job(name, REPLICAS_PER_DEPLOYMENT)?;
    }
    let rounds = Rounds::in_browser(node, &["beside", &settings.rounds(5, 1).to_string(), &nomad.url()])?;
    for (key, name, unit, scale, max) in [
        ("bytes", "bytes until the overview is usable", "KB", 1000.0, 0.1),
        ("usable", "time until the overview is usable", "ms", 1.0, 0.5),
    ] {
        let (ours, peer) = (rounds.of(&format!("jaco {key}"))?, rounds.of(&format!("nomad {key}"))?);
        report.add(Figure {
            baseline: Some(("Nomad".to_owned(), Measure::of(median(peer) / scale))),
            ratio: Some(paired_ratio(ours, peer)),
            ..Figure::with_threshold('x', name, unit, Measure::of(median(ours) / scale), Threshold::RatioAtMost(max))
        });
    }
    let assets = |of: &str| anyhow::Ok(Measure::of(median(rounds.of(of)?) / 1000.0));
    report.add(Figure {
        baseline: Some(("Nomad".to_owned(), assets("nomad assets")?)),
        ..Figure::with_threshold('x', "assets, transfer size", "KB", assets("jaco assets")?, Threshold::AtMost(100.0))
    });
    let change = with_worst(rounds.of("change")?);
    report.add(Figure::with_threshold(
        'x',
        "from the start of `jaco scale` until the page shows it",
        "ms",
        change,
        Threshold::AtMost(500.0),
    ));
    // The last change is still in progress, and Docker cannot be cleaned up concurrently.
    DEPLOYMENTS.iter().try_for_each(|name| node.jaco(&["delete", name, "--wait", "--timeout", "5m"]).map(drop))
}
