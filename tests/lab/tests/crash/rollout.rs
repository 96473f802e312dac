//! Tests killing the daemon during an apply that replaces containers.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Project, Shared, eventually, web_compose, web_jaco};

use super::Xorshift;
use crate::support::node::{Node, NodeWithoutDocker, extra_lab, start_cluster};

const ROUNDS: u64 = 6;

pub(crate) fn a_kill_during_an_apply_leaves_the_old_or_the_new_revision(
    _node: &mut NodeWithoutDocker,
) -> anyhow::Result<()> {
    Node::with_lab(extra_lab(1), |node: &mut Node| {
        start_cluster(node.host())?;
        let mut rng = Xorshift::new();
        let project = Project::new(&web_jaco("mid", 2), &web_compose("0"))?;
        node.apply(&project)?;
        for round in 1..=ROUNDS {
            run_round(node, &project, &mut rng, round).with_context(|| format!("round {round}"))?;
        }
        node.clear()
    })
}

#[allow(clippy::disallowed_methods)] // The sleep randomizes the kill time and does not wait for a condition.
fn run_round(node: &mut Node, project: &Project, rng: &mut Xorshift, round: u64) -> anyhow::Result<()> {
    let before = active_value(node)?;
    project.write("compose.yml", &web_compose(&round.to_string()))?;
    let mut client = node
        .host()
        .jaco_command(&["apply", &project.jaco(), "--wait"])?
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .context("the client")?;
    // A replacement takes about two seconds. An early kill interrupts the commit, and a later one the container
    // replacement.
    let delay_ms = if round.is_multiple_of(2) { rng.below(80) } else { rng.below(2500) };
    std::thread::sleep(Duration::from_millis(delay_ms));
    node.host().jacod().kill9()?;
    let _ = client.kill();
    client.wait()?;
    node.start_daemon()?;
    let value = active_value(node)?;
    ensure!(value == before || value == round.to_string(), "{value} is neither {before} nor {round}");
    let names = ["mid-web-0", "mid-web-1"];
    eventually(
        Duration::from_secs(40),
        &format!("both containers have VALUE={value} after a kill at {delay_ms} ms"),
        || {
            let check = || -> anyhow::Result<String> {
                let containers = node.containers()?;
                ensure!(containers == names, "{containers:?}");
                for name in names {
                    let environment = node.inspect(name, "{{.Config.Env}}")?;
                    ensure!(
                        environment.contains(&format!("VALUE={value} "))
                            || environment.contains(&format!("VALUE={value}]")),
                        "{environment}"
                    );
                }
                let status = node.json(&["status", "mid"])?;
                ensure!(status["deployments"][0]["status"] == "active", "{status}");
                Ok(status.to_string())
            };
            check().map_err(|error| format!("{error:#}"))
        },
    )?;
    for _ in 0..4 {
        let reply = node.get("mid.test", "/cgi-bin/show")?;
        ensure!(reply.status == 200 && reply.body.ends_with(&format!(" {value}\n")), "{reply:?}");
    }
    Ok(())
}

/// Returns VALUE from the manifest of the active revision.
fn active_value(node: &Node) -> anyhow::Result<String> {
    let deployment = node.json(&["get", "deployment", "mid"])?;
    let text = deployment["compose_yaml"].as_str().context("no compose text")?;
    let value = text.lines().find_map(|line| line.trim().strip_prefix("VALUE: ")).context("no VALUE")?;
    Ok(value.trim_matches(['"', '\'']).to_owned())
}
