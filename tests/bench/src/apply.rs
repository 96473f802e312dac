//! (b) Measures `apply --wait` of thirty replicas, compared with thirty containers started by the engine's API.
//!
//! Those have the same settings and a network of their own, and are started eight at a time, as the daemon does.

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

/// Containers of a round.
pub(crate) const REPLICAS: u32 = 30;
/// A replica without a health check counts as running after this time, seconds. This is a promised time and not a cost of the program.
const UPTIME: f64 = 1.0;
const BAR: Bar = Bar::RatioAtMost(1.25);
const NOTE: &str = "a replica without a health check counts as running when its process has been up for 1 s, so the \
                    first figure holds one second that is no work; the floor waits for nothing after the last start; \
                    both make one bridge network, 8 containers at a time, same image and settings";

#[derive(Clone, Copy)]
enum Way {
    Apply,
    Direct,
}

/// Seconds from the beginning of a turn.
#[derive(Clone, Copy)]
struct Took {
    until_the_end: f64,
    until_last_start: f64,
}

/// The manifests of a deployment of the web image.
pub(crate) fn manifests(deployment: &str, replicas: u32) -> (String, String) {
    (
        format!("deployment: {deployment}\nservices:\n  - name: web\n    replicas: {replicas}\n"),
        format!("services:\n  web:\n    image: {WEB_IMAGE}\n    pull_policy: never\n"),
    )
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if need_engine().is_err() {
        report.skip("(b) apply --wait of 30 replicas", "it needs root, dockerd and busybox");
        return Ok(());
    }
    let engine = Engine::start()?;
    build_web_image(&engine)?;
    let node = Node::start(&engine.socket())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let candidates =
        [Candidate::ours("jaco", Way::Apply), Candidate::other("create + start of 30 by the engine API", Way::Direct)];
    let turn = |way: &Way| match way {
        Way::Apply => applied(&node, &engine),
        Way::Direct => runtime.block_on(direct(&engine.socket())),
    };
    alternate(report, "(b) warming the engine up", 1, &candidates, turn);
    let [ours, floor] = alternate(report, "(b) 30 replicas", settings.pairs(needed(&[BAR]), 1), &candidates, turn);
    let rows = [
        ("apply --wait of 30 replicas, as a user waits", ours.measure(|took| took.until_the_end), Some(BAR)),
        ("the same without the second of uptime", ours.measure(|took| took.until_the_end - UPTIME), Some(BAR)),
        ("until the last of them was started", ours.measure(|took| took.until_last_start), None),
    ];
    for (name, measure, bar) in rows {
        let row = Row::new('b', name, "s", measure).beside(floor.name, floor.measure(|took| took.until_the_end));
        report.add(row.bar(bar).note(NOTE));
    }
    Ok(())
}

/// Applies the deployment. Leaves nothing behind.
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

/// When the engine started the last container of the deployment, seconds since the Unix epoch.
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

/// Creates one network, and creates and starts the containers in it. Leaves nothing behind.
async fn direct(socket: &Path) -> anyhow::Result<Took> {
    let floor = Floor::connect(socket, &manifests("floor", REPLICAS).1).await?;
    floor.clear().await?;
    let begun = Instant::now();
    floor.create_network().await?;
    floor.start(REPLICAS).await?;
    let seconds = begun.elapsed().as_secs_f64();
    say(&format!("    the engine's API: {seconds:.2} s"));
    floor.clear().await?;
    Ok(Took { until_the_end: seconds, until_last_start: seconds })
}
