//! Tests that no acknowledged change is lost when the daemon is killed repeatedly while clients write.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{announce, repeats, setting};

use super::Xorshift;
use super::model::Model;
use crate::support::node::{NodeWithoutDocker, daemon_options};

/// The number of deployments, each with its own writer.
const WRITERS: usize = 3;

pub(crate) fn acknowledged_changes_survive_kills(node: &mut NodeWithoutDocker) -> anyhow::Result<()> {
    let rounds: u64 = setting("JACO_CRASH_ROUNDS", repeats(40, 300))?;
    let mut models: Vec<Model> =
        (0..WRITERS).map(|number| Model::new(&format!("crash{number}"))).collect::<Result<_, _>>()?;
    let mut rng = Xorshift::new();
    let begin = Instant::now();
    for round in 1..=rounds {
        run_round(node, &mut models, &mut rng).with_context(|| format!("round {round}"))?;
    }
    let acknowledged: usize = models.iter().map(|model| model.acknowledged).sum();
    ensure!(acknowledged > 0, "nothing was ever acknowledged: the test tested nothing");
    let took = begin.elapsed().as_secs_f64();
    announce(&format!("{rounds} kills, {acknowledged} acknowledged changes, none lost, in {took:.0} s"));
    Ok(())
}

#[allow(clippy::disallowed_methods)] // The sleep randomizes the kill time and does not wait for a condition.
fn run_round(node: &NodeWithoutDocker, models: &mut [Model], rng: &mut Xorshift) -> anyhow::Result<()> {
    let stop = AtomicBool::new(false);
    let uptime = Duration::from_millis(rng.below(250));
    let written = std::thread::scope(|scope| {
        let writers: Vec<_> = models.iter_mut().map(|model| scope.spawn(|| write(node, model, &stop))).collect();
        std::thread::sleep(uptime);
        let killed = node.host().jacod().kill9();
        stop.store(true, Ordering::Release);
        let mut results = vec![killed];
        for writer in writers {
            results.push(writer.join().unwrap_or_else(|_| Err(anyhow::anyhow!("a writer panicked"))));
        }
        results.into_iter().collect::<anyhow::Result<()>>()
    });
    written?;
    // Sometimes kill the daemon again during its startup.
    for _ in 0..rng.below(3) {
        node.host().spawn_jacod(&daemon_options())?;
        std::thread::sleep(Duration::from_millis(rng.below(120)));
        node.host().jacod().kill9()?;
    }
    node.start_daemon().context("it does not start after a kill")?;
    let routes = node.json(&["get", "routes"])?;
    for model in models {
        model.check(node, &routes)?;
    }
    Ok(())
}

/// Changes one deployment until `stop` is set. A client that has no response by then is killed, and its change stays
/// pending.
fn write(node: &NodeWithoutDocker, model: &mut Model, stop: &AtomicBool) -> anyhow::Result<()> {
    while !stop.load(Ordering::Acquire) {
        let arguments = model.begin()?;
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let mut client = node
            .host()
            .jaco_command(&arguments)?
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .context("the client")?;
        loop {
            if client.try_wait()?.is_some() {
                break;
            }
            if stop.load(Ordering::Acquire) {
                let _ = client.kill();
                break;
            }
            sleep_briefly();
        }
        let output = client.wait_with_output()?;
        if !output.status.success() {
            // The outcome is unknown until the check after the restart.
            return Ok(());
        }
        model.acknowledge(&String::from_utf8_lossy(&output.stdout))?;
    }
    Ok(())
}

#[allow(clippy::disallowed_methods)] // The poll interval for the client process.
fn sleep_briefly() {
    std::thread::sleep(Duration::from_millis(1));
}
