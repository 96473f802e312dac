//! (b) Measures `apply --wait` with thirty replicas, compared with starting thirty containers through the Docker API.
//!
//! The baseline containers have the same settings and their own network. They are started eight at a time, as the
//! daemon does.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, ensure};
use jaco_lab::WEB_IMAGE;
use jaco_runtime::DockerEngine;
use jaco_runtime::engine::EngineContainers;

use crate::baseline::Baseline;
use crate::engine::{Engine, build_web_image, require_docker};
use crate::node::Node;
use crate::report::{Report, Row, Threshold};
use crate::rounds::{Candidate, alternate, rounds_for};
use crate::{Settings, clock, progress};

/// Number of containers per round.
pub(crate) const REPLICAS: u32 = 30;
/// Seconds that a replica without a health check must stay up to count as running. This delay is documented behavior,
/// not overhead.
const UPTIME: f64 = 1.0;
const THRESHOLD: Threshold = Threshold::RatioAtMost(1.25);
const NOTE: &str = "a replica without a health check counts as running after 1 s of uptime, so the first result \
                    includes one second of waiting; the baseline does not wait after the last start; \
                    both create one bridge network, 8 containers at a time, same image and settings";

#[derive(Clone, Copy)]
enum Variant {
    Apply,
    Direct,
}

/// Seconds since the start of one sample.
#[derive(Clone, Copy)]
struct Timing {
    total: f64,
    until_last_start: f64,
}

/// Returns the `jaco.yaml` and compose file for a deployment of the web image.
pub(crate) fn manifests(deployment: &str, replicas: u32) -> (String, String) {
    (
        format!("deployment: {deployment}\nservices:\n  - name: web\n    replicas: {replicas}\n"),
        format!("services:\n  web:\n    image: {WEB_IMAGE}\n    pull_policy: never\n"),
    )
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if require_docker().is_err() {
        report.skip("(b) apply --wait of 30 replicas", "requires root, dockerd and busybox");
        return Ok(());
    }
    let engine = Engine::start()?;
    build_web_image(&engine)?;
    let node = Node::start(&engine.socket())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let candidates = [
        Candidate::ours("jaco", Variant::Apply),
        Candidate::other("create + start of 30 via the Docker API", Variant::Direct),
    ];
    let sample = |variant: &Variant| match variant {
        Variant::Apply => time_apply(&node, &engine),
        Variant::Direct => runtime.block_on(time_direct(&engine.socket())),
    };
    alternate(report, "(b) warming up Docker", 1, &candidates, sample);
    let [ours, baseline] =
        alternate(report, "(b) 30 replicas", settings.pairs(rounds_for(&[THRESHOLD]), 1), &candidates, sample);
    let rows = [
        ("apply --wait of 30 replicas, end to end", ours.measure(|took| took.total), Some(THRESHOLD)),
        ("the same, minus 1 s of required uptime", ours.measure(|took| took.total - UPTIME), Some(THRESHOLD)),
        ("until the last container starts", ours.measure(|took| took.until_last_start), None),
    ];
    for (name, measure, threshold) in rows {
        let row = Row::new('b', name, "s", measure).versus(baseline.name, baseline.measure(|took| took.total));
        report.add(row.threshold(threshold).note(NOTE));
    }
    Ok(())
}

/// Times the apply, and then deletes the deployment.
fn time_apply(node: &Node, engine: &Engine) -> anyhow::Result<Timing> {
    let (jaco_yaml, compose_yaml) = manifests("bench", REPLICAS);
    let project = node.project(&jaco_yaml, &compose_yaml)?;
    let begun = clock::now();
    let took = node.jaco(&["apply", &project, "--wait", "--timeout", "5m"]).and_then(|_| {
        let total = clock::now() - begun;
        progress(&format!("    apply --wait: {total:.2} s"));
        Ok(Timing { total, until_last_start: last_start(engine)? - begun })
    });
    let deleted = node.jaco(&["delete", "bench", "--wait", "--timeout", "5m"]);
    took.and_then(|took| deleted.map(|_| took))
}

/// Returns when Docker started the deployment's last container, in seconds since the Unix epoch.
fn last_start(engine: &Engine) -> anyhow::Result<f64> {
    let names = engine.containers("jaco.deployment=bench")?;
    ensure!(names.len() == REPLICAS as usize, "{} containers instead of {REPLICAS}", names.len());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let driver = DockerEngine::new(engine.socket().display().to_string());
    runtime.block_on(async {
        let mut last = 0;
        for name in &names {
            let container = driver.inspect(name).await?.context("a container is gone")?;
            last = container.started_at_ms.unwrap_or(0).max(last);
        }
        Ok(last as f64 / 1000.0)
    })
}

/// Times the creation of one network and the start of its containers, and then removes them.
async fn time_direct(socket: &Path) -> anyhow::Result<Timing> {
    let baseline = Baseline::connect(socket, &manifests("floor", REPLICAS).1).await?;
    baseline.clear().await?;
    let begun = Instant::now();
    baseline.create_network().await?;
    baseline.start(REPLICAS).await?;
    let seconds = begun.elapsed().as_secs_f64();
    progress(&format!("    Docker API: {seconds:.2} s"));
    baseline.clear().await?;
    Ok(Timing { total: seconds, until_last_start: seconds })
}
