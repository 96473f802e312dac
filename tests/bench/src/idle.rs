//! (d) Measures the memory, CPU time and Raft log entries of an idle daemon and its data plane, with no replicas
//! and with thirty.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context;
use serde_json::json;

use crate::apply::{REPLICAS, manifests};
use crate::engine::{Engine, build_web_image, require_docker};
use crate::node::Node;
use crate::process::{Memory, cpu_seconds, memory, with_children};
use crate::report::{Figure, Measure, Report, Threshold};
use crate::{Settings, progress};

const NOTE: &str = "an idle daemon has no baseline; it is compared with its Docker daemon over the same period";

/// The resource usage of an idle process.
struct Idle {
    memory: Memory,
    /// CPU usage, in percent of one core.
    cpu: f64,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if require_docker().is_err() {
        report.skip("(d) an idle daemon", "requires root, dockerd and busybox");
        return Ok(());
    }
    let engine = Engine::start()?;
    build_web_image(&engine)?;
    let node = Node::start(&engine.socket())?;
    observe(settings, report, &node, &engine, 0)?;
    let (jaco_yaml, compose_yaml) = manifests("bench", REPLICAS);
    let project = node.project(&jaco_yaml, &compose_yaml)?;
    node.jaco(&["apply", &project, "--wait", "--timeout", "5m"])?;
    observe(settings, report, &node, &engine, REPLICAS)
}

fn observe(
    settings: &Settings,
    report: &mut Report,
    node: &Node,
    engine: &Engine,
    replicas: u32,
) -> anyhow::Result<()> {
    // Let earlier work finish first: the last replica reports, and idle threads, which exit after ten seconds.
    wait(settings.seconds(15.0, 12.0));
    let docker = engine_pid(engine)?;
    let before = node.raft_index()?;
    let length = settings.seconds(60.0, 5.0);
    let at_begin = (with_children(node.pid(), cpu_seconds)?, with_children(docker, cpu_seconds)?);
    let begun = Instant::now();
    wait(length);
    let took = begun.elapsed().as_secs_f64();
    let idle = |pid: u32, begin: f64| -> anyhow::Result<Idle> {
        let sum = |part: fn(Memory) -> f64| with_children(pid, |pid| memory(pid).map(part));
        let memory = Memory {
            resident: sum(|memory| memory.resident)?,
            proportional: sum(|memory| memory.proportional)?,
            anonymous: sum(|memory| memory.anonymous)?,
        };
        Ok(Idle { memory, cpu: (with_children(pid, cpu_seconds)? - begin) / took * 100.0 })
    };
    let (ours, peer) = (idle(node.pid(), at_begin.0)?, idle(docker, at_begin.1)?);
    let written = node.raft_index()? - before;
    progress(&format!(
        "  {replicas} replicas: {:.1} MiB PSS, {:.2} % of a core, {written} log entries in {took:.0} s",
        ours.memory.proportional, ours.cpu
    ));
    add_figures(report, replicas, &ours, &peer, written);
    Ok(())
}

fn add_figures(report: &mut Report, replicas: u32, ours: &Idle, peer: &Idle, written: u64) {
    let memory = |memory: &Memory| {
        Measure::of(memory.proportional)
            .detail(format!("rss {:.1}, anonymous {:.1}", memory.resident, memory.anonymous))
            .numbers(json!({ "rss_mib": memory.resident, "anonymous_mib": memory.anonymous }))
    };
    let name = "the idle dockerd";
    report.add(Figure {
        part: 'd',
        name: format!("idle jacod, {replicas} replicas, memory (PSS)"),
        unit: "MiB",
        ours: memory(&ours.memory),
        baseline: Some((name.to_owned(), memory(&peer.memory))),
        ratio: Some(ours.memory.proportional / peer.memory.proportional),
        threshold: Some(Threshold::AtMost(50.0)),
        note: NOTE.to_owned(),
    });
    report.add(Figure {
        part: 'd',
        name: format!("idle jacod, {replicas} replicas, CPU"),
        unit: "% of a core",
        ours: Measure::of(ours.cpu),
        baseline: Some((name.to_owned(), Measure::of(peer.cpu))),
        ratio: None,
        threshold: Some(Threshold::AtMost(if replicas == 0 { 0.2 } else { 0.5 })),
        note: String::new(),
    });
    report.add(Figure {
        part: 'd',
        name: format!("idle jacod, {replicas} replicas, log entries written"),
        unit: "entries",
        ours: Measure::of(written as f64),
        baseline: None,
        ratio: None,
        threshold: Some(Threshold::AtMost(0.0)),
        note: String::new(),
    });
}

fn engine_pid(engine: &Engine) -> anyhow::Result<u32> {
    let socket = engine.socket();
    let dir = socket.parent().unwrap_or(Path::new("/"));
    let text = std::fs::read_to_string(dir.join("dockerd.pid")).context("the dockerd PID file")?;
    Ok(text.trim().parse()?)
}

/// Sleeps for the duration of a measurement.
#[allow(clippy::disallowed_methods)] // This waits for a fixed time, not for a condition.
pub(crate) fn wait(length: Duration) {
    std::thread::sleep(length);
}
