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

use crate::engine::{Engine, build_web_image, need_engine};
use crate::floor::Floor;
use crate::node::Node;
use crate::report::{Bar, Report, Row};
use crate::rounds::{Candidate, alternate, needed};
use crate::{Settings, clock, say};

/// Number of containers per round.
pub(crate) const REPLICAS: u32 = 30;
/// Seconds that a replica without a health check must stay up to count as running. This delay is documented behavior,
/// not overhead.
const UPTIME: f64 = 1.0;
const BAR: Bar = Bar::RatioAtMost(1.25);
const NOTE: &str = "a replica without a health check counts as running after 1 s of uptime, so the first result \
                    includes one second of waiting; the baseline does not wait after the last start; \
                    both create one bridge network, 8 containers at a time, same image and settings";

#[derive(Clone, Copy)]
enum Way {
    Apply,
    Direct,
}

/// Seconds since the start of one sample.
#[derive(Clone, Copy)]
struct Took {
    until_the_end: f64,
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
    if need_engine().is_err() {
        report.skip("(b) apply --wait of 30 replicas", "requires root, dockerd and busybox");
        return Ok(());
    }
    let engine = Engine::start()?;
    build_web_image(&engine)?;
    let node = Node::start(&engine.socket())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let candidates =
        [Candidate::ours("jaco", Way::Apply), Candidate::other("create + start of 30 via the Docker API", Way::Direct)];
    let turn = |way: &Way| match way {
        Way::Apply => applied(&node, &engine),
        Way::Direct => runtime.block_on(direct(&engine.socket())),
    };
    alternate(report, "(b) warming up Docker", 1, &candidates, turn);
    let [ours, floor] = alternate(report, "(b) 30 replicas", settings.pairs(needed(&[BAR]), 1), &candidates, turn);
    let rows = [
        ("apply --wait of 30 replicas, end to end", ours.measure(|took| took.until_the_end), Some(BAR)),
        ("the same, minus 1 s of required uptime", ours.measure(|took| took.until_the_end - UPTIME), Some(BAR)),
        ("until the last container starts", ours.measure(|took| took.until_last_start), None),
    ];
    for (name, measure, bar) in rows {
        let row = Row::new('b', name, "s", measure).beside(floor.name, floor.measure(|took| took.until_the_end));
        report.add(row.bar(bar).note(NOTE));
    }
    Ok(())
}

/// Times the apply, and then deletes the deployment.
fn applied(node: &Node, engine: &Engine) -> anyhow::Result<Took> {
    let (jaco_yaml, compose_yaml) = manifests("bench", REPLICAS);
    let project = node.project(&jaco_yaml, &compose_yaml)?;
    let begun = clock::now();
    let took = node.jaco(&["apply", &project, "--wait", "--timeout", "5m"]).and_then(|_| {
        let until_the_end = clock::now() - begun;
        say(&format!("    apply --wait: {until_the_end:.2} s"));
        Ok(Took { until_the_end, until_last_start: last_start(engine)? - begun })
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
async fn direct(socket: &Path) -> anyhow::Result<Took> {
    let floor = Floor::connect(socket, &manifests("floor", REPLICAS).1).await?;
    floor.clear().await?;
    let begun = Instant::now();
    floor.create_network().await?;
    floor.start(REPLICAS).await?;
    let seconds = begun.elapsed().as_secs_f64();
    say(&format!("    Docker API: {seconds:.2} s"));
    floor.clear().await?;
    Ok(Took { until_the_end: seconds, until_last_start: seconds })
}
