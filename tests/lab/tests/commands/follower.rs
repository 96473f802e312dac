//! Tests that any node serves any command.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Project, eventually};
use serde_json::Value;

use super::fixture::Fixture;
use crate::support::cluster::{Cluster, expect_error};
use crate::support::workload::{apply, deploy, only_host};

/// Runs every command on a follower. Each command sees the changes made by the previous ones.
pub(crate) fn a_follower_serves_every_command(fixture: &mut Fixture) -> anyhow::Result<()> {
    let cluster = fixture.cluster();
    let leader = cluster.leader(&[1, 2, 3])?;
    let others: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let (follower, other) = (cluster.host(others[0]), cluster.host(others[1]));

    let project = deploy(follower, "web", 3)?;
    // A node's reads include every change that it has acknowledged.
    ensure!(follower.jaco_json(&["get", "deployment", "web"])?["applied_revision"] == 1);
    let dry = follower.jaco_json(&["apply", &project.jaco(), "--dry-run"])?;
    ensure!(dry["changed"] == false, "{dry}");
    expect_error(
        follower,
        &["apply", &bad_manifest()?.jaco()],
        3,
        &["validation_failed", "parse_failed", "unknown_service"],
    )?;
    follower.jaco_json(&["apply", &project.jaco()])?;
    let history = follower.jaco_json(&["history", "web"])?;
    ensure!(history["revisions"].as_array().is_some_and(|all| all.len() == 2), "{history}");
    ensure!(history["revisions"][0]["identity"] == "local", "{history}");
    follower.jaco_json(&["rollback", "web", "--to", "1"])?;
    for arguments in [
        &["status"][..],
        &["get", "deployments"],
        &["get", "replicas"],
        &["get", "replica", "web-web-0"],
        &["get", "routes"],
        &["get", "route", "web.test"],
        &["node", "list"],
        &["node", "status"],
        &["cluster", "status"],
        &["top"],
        &["events"],
    ] {
        follower.jaco_json(arguments)?;
    }
    // A change may take two seconds to reach the other nodes.
    eventually(Duration::from_secs(2), "another follower knows of the rollback", || {
        let found = other.jaco_json(&["get", "deployment", "web"]).map_err(|error| format!("{error:#}"))?;
        if found["applied_revision"] == 1 { Ok(()) } else { Err(found.to_string()) }
    })?;
    check_tokens(&cluster, others[0], others[1])?;
    check_logs(&cluster, others[0])?;
    check_exec(&cluster)?;
    follower.jaco_json(&["delete", "web", "--wait", "--timeout", "60s"])?;
    expect_error(other, &["get", "deployment", "web"], 4, &["deployment_not_found"])?;
    Ok(())
}

fn bad_manifest() -> anyhow::Result<Project> {
    Project::new("deployment: bad\nservices:\n  - name: nobody\n", "services:\n  web:\n    image: x\n")
}

fn check_tokens(cluster: &Cluster<'_>, follower: usize, other: usize) -> anyhow::Result<()> {
    let (follower, other) = (cluster.host(follower), cluster.host(other));
    let issued = follower.jaco_json(&["token", "issue", "--name", "alice"])?;
    ensure!(issued["token"].as_str().is_some_and(|token| token.len() == 64), "{issued}");
    expect_error(other, &["token", "issue", "--name", "alice"], 7, &["identity_exists"])?;
    follower.jaco_json(&["token", "revoke", "alice"])?;
    let list = follower.jaco_json(&["token", "list"])?;
    let alice = list["tokens"].as_array().into_iter().flatten().find(|token| token["identity"] == "alice");
    ensure!(alice.is_some_and(|alice| alice["revoked_at"].is_string()), "{list}");
    expect_error(other, &["token", "revoke", "nobody"], 4, &["identity_not_found"])?;
    Ok(())
}

/// Checks that `jaco exec` works from every node, wherever the container runs.
fn check_exec(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    deploy(cluster.host(1), "inside", 1)?;
    let owner = only_host(cluster.host(1), "inside")?;
    for number in 1..=3 {
        let script = "echo on $VALUE; echo aside >&2; exit 7";
        let arguments = ["exec", "-e", "VALUE=it", "inside/web", "sh", "-c", script];
        let output = cluster.host(number).jaco(&arguments)?;
        let result = (output.status, output.stdout.as_str(), output.stderr.as_str());
        ensure!(result == (7, "on it\n", "aside\n"), "host{number} of a container on host{owner}: {result:?}");
    }
    cluster.host(1).jaco_json(&["delete", "inside", "--wait", "--timeout", "60s"])?;
    Ok(())
}

/// Checks that a node also shows the logs, health and resource usage of containers on other nodes.
fn check_logs(cluster: &Cluster<'_>, number: usize) -> anyhow::Result<()> {
    let follower = cluster.host(number);
    let jaco = "deployment: talk\nservices:\n  - name: web\n    replicas: 3\n";
    let compose = "services:\n  web:\n    image: jaco.test/web:1\n    pull_policy: never\n    \
                   command: [sh, -c, \"trap 'exit 0' TERM; echo begin; while true; do usleep 100000; done\"]\n";
    let project = Project::new(jaco, compose)?;
    apply(follower, &project)?;
    let text = follower.jaco(&["-o", "json", "logs", "talk/web"])?.ok()?;
    let mut hosts = Vec::new();
    for line in text.lines() {
        let line: Value = serde_json::from_str(line).with_context(|| text.clone())?;
        if line["line"] == "begin" {
            hosts.push(line["host"].as_str().unwrap_or_default().to_owned());
        }
    }
    hosts.sort_unstable();
    ensure!(hosts == ["host1", "host2", "host3"], "lines came from {hosts:?}:\n{text}");
    follower.jaco_json(&["delete", "talk", "--wait", "--timeout", "60s"])?;

    deploy(follower, "lone", 1)?;
    let owner = only_host(follower, "lone")?;
    for number in (1..=3).filter(|number| *number != owner) {
        // A node caches another node's report for one second, and `apply --wait` has just fetched one.
        let detail = eventually(Duration::from_secs(20), &format!("host{number} knows of its health"), || {
            let detail = cluster.host(number).jaco_json(&["get", "replica", "lone-web-0"]);
            let detail = detail.map_err(|error| format!("{error:#}"))?;
            if detail["last_health_at"].is_string() { Ok(detail) } else { Err(detail.to_string()) }
        })?;
        ensure!(detail["host"] == format!("host{owner}") && detail["state"] == "running", "{detail}");
        let usage = cluster.host(number).jaco_json(&["top", "lone"])?;
        let replica = &usage["replicas"][0];
        let measured = replica["memory_bytes"].as_u64().is_some_and(|bytes| bytes > 0);
        ensure!(measured && replica["host"] == format!("host{owner}"), "as host{number} tells: {usage}");
        ensure!(usage["nodes"].as_array().is_some_and(|nodes| nodes.len() == 3), "{usage}");
    }
    Ok(())
}
