//! Tests individual replicas that are killed, unhealthy, crash-looping or pending.

use anyhow::ensure;
use jaco_lab::{Project, WEB_IMAGE, web_compose, web_jaco};
use serde_json::Value;

use crate::support::hosts::within;
use crate::support::node::Node;

fn states(replica: &Value) -> Vec<&str> {
    replica["state_history"].as_array().into_iter().flatten().filter_map(|change| change["state"].as_str()).collect()
}

pub(crate) fn a_killed_container_comes_back(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("killed", 1), &web_compose("one"))?;
    node.apply(&project)?;
    let before = node.container_id("killed-web-0")?;
    node.host().docker(&["kill", "killed-web-0"])?;
    let replica = node.wait_for_replica("killed-web-0", "is back", |replica| {
        replica["state"] == "running" && replica["restart_count"].as_u64() >= Some(1)
    })?;
    ensure!(states(&replica).iter().any(|state| *state != "running"), "its history does not show the exit: {replica}");
    ensure!(replica["state_history"].to_string().contains("container_exited"), "{replica}");
    ensure!(node.container_id("killed-web-0")? == before, "it was made anew instead of started again");
    ensure!(node.wait_for_status("killed.test", "/", 200)?.status == 200);
    let status = node.json(&["status", "killed"])?;
    ensure!(status["deployments"][0]["status"] == "active", "{status}");
    Ok(())
}

pub(crate) fn a_removed_container_comes_back(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("removed", 1), &web_compose("one"))?;
    node.apply(&project)?;
    let before = node.container_id("removed-web-0")?;
    node.host().docker(&["rm", "--force", "removed-web-0"])?;
    node.wait_for_replica("removed-web-0", "runs in a new container", |replica| {
        replica["state"] == "running" && replica["container_id"].as_str() != Some(before.as_str())
    })?;
    ensure!(node.wait_for_status("removed.test", "/", 200)?.status == 200);
    Ok(())
}

pub(crate) fn an_unhealthy_replica_leaves_routing_and_is_restarted(node: &mut Node) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("sick", 1), &web_compose("one"))?;
    node.apply(&project)?;
    node.exec("sick-web-0", &["touch", "/tmp/sick"])?;
    // This is the route's only replica. Its restart clears /tmp, which is a tmpfs.
    node.wait_for_status("sick.test", "/", 503)?;
    let replica = node.wait_for_replica("sick-web-0", "was restarted and is well", |replica| {
        replica["state"] == "running" && replica["restart_count"].as_u64() >= Some(1)
    })?;
    ensure!(states(&replica).contains(&"degraded"), "{replica}");
    ensure!(node.wait_for_status("sick.test", "/", 200)?.status == 200);
    Ok(())
}

pub(crate) fn a_crash_loop_is_reported_and_retried(node: &mut Node) -> anyhow::Result<()> {
    let compose = format!(
        "services:\n  web:\n    image: {WEB_IMAGE}\n    pull_policy: never\n    \
         command: [\"sh\", \"-c\", \"[ -e /data/ok ] && exec /bin/start; exit 3\"]\n    volumes: [\"data:/data\"]\nvolumes:\n  data:\n"
    );
    let project = Project::new(&web_jaco("loop", 1), &compose)?;
    let error = node.expect_error(&["apply", &project.jaco(), "--wait", "--timeout", "60s"], 9, "rollout_aborted")?;
    ensure!(error["message"].as_str().is_some_and(|text| text.contains("loop-web-0")), "{error}");
    let replica = node.wait_for_replica("loop-web-0", "waits for its next attempt", |replica| {
        replica["details"]["next_attempt"].is_string()
    })?;
    ensure!(replica["state"] == "failed" && replica["code"] == "restart_exhausted", "{replica}");
    ensure!(replica["details"]["exit_code"] == "3", "{replica}");
    let container = node.container_id("loop-web-0")?;
    ensure!(node.json(&["status", "loop"])?["deployments"][0]["status"] == "pending");

    let volume = "jaco_loop_data:/data";
    node.host().docker(&["run", "--rm", "--network", "none", "--volume", volume, WEB_IMAGE, "touch", "/data/ok"])?;
    // After a crash loop, the replica stays degraded for another 10 s before it counts as running.
    node.wait_for_replica("loop-web-0", "is up without another apply", |replica| {
        replica["state"] == "degraded" || replica["state"] == "running"
    })?;
    ensure!(node.container_id("loop-web-0")? == container, "the same spec was given a new container");
    Ok(())
}

pub(crate) fn a_missing_image_is_reported(node: &mut Node) -> anyhow::Result<()> {
    let compose = "services:\n  web:\n    image: jaco.test/nothing:1\n    pull_policy: never\n";
    let project = Project::new(&web_jaco("noimage", 1), compose)?;
    node.run(&["apply", &project.jaco()])?;
    let replica =
        node.wait_for_replica("noimage-web-0", "says that the image is missing", |r| r["code"] == "image_pull_failed")?;
    ensure!(replica["message"].as_str().is_some_and(|text| text.contains("jaco.test/nothing:1")), "{replica}");
    ensure!(node.containers()?.is_empty());
    let error = node.expect_error(&["apply", &project.jaco(), "--wait"], 9, "rollout_aborted")?;
    ensure!(error["details"]["cause"] == "image_pull_failed", "{error}");
    // The failure does not delay other deployments.
    let other = Project::new(&web_jaco("beside", 1), &web_compose("one"))?;
    node.apply(&other)?;
    Ok(())
}

pub(crate) fn a_dependency_holds_the_start_back(node: &mut Node) -> anyhow::Result<()> {
    let compose = format!(
        "services:\n  web:\n    image: {WEB_IMAGE}\n    pull_policy: never\n    depends_on:\n      db:\n        condition: service_healthy\n  \
         db:\n    image: {WEB_IMAGE}\n    pull_policy: never\n    tmpfs: [/tmp]\n    healthcheck:\n      test: [\"CMD-SHELL\", \"[ -e /tmp/ready ]\"]\n      \
         interval: 1s\n      start_period: 60s\n"
    );
    let project = Project::new(&web_jaco("order", 1), &compose)?;
    node.run(&["apply", &project.jaco()])?;
    let waiting =
        node.wait_for_replica("order-web-0", "waits for db", |replica| replica["code"] == "depends_on_unmet")?;
    ensure!(waiting["state"] == "pending" && waiting["details"]["waiting_on"] == "db", "{waiting}");
    ensure!(waiting["depends_on"][0]["service"] == "db" && waiting["depends_on"][0]["satisfied"] == false, "{waiting}");
    within(20, "db's container is up", || node.exec("order-db-0", &["touch", "/tmp/ready"]))?;
    node.wait_for_replica("order-web-0", "runs", |replica| replica["state"] == "running")?;
    let started = |name: &str| node.inspect(name, "{{.State.StartedAt}}");
    ensure!(started("order-db-0")? < started("order-web-0")?, "they were started in the wrong order");
    Ok(())
}

pub(crate) fn a_named_volume_survives_a_replacement(node: &mut Node) -> anyhow::Result<()> {
    let compose = |value: &str| web_compose(value) + "    volumes:\n      - data:/data\nvolumes:\n  data:\n";
    let project = Project::new(&web_jaco("keeps", 1), &compose("one"))?;
    node.apply(&project)?;
    let before = node.container_id("keeps-web-0")?;
    node.exec("keeps-web-0", &["touch", "/data/kept"])?;
    project.write("compose.yml", &compose("two"))?;
    node.apply(&project)?;
    ensure!(node.container_id("keeps-web-0")? != before);
    node.exec("keeps-web-0", &["test", "-e", "/data/kept"])?;
    let mounts = node.inspect("keeps-web-0", "{{range .Mounts}}{{.Name}}{{end}}")?;
    ensure!(mounts == "jaco_keeps_data", "{mounts}");
    Ok(())
}
