//! Tests Docker restarts while containers are running.

use std::time::Duration;

use anyhow::ensure;
use jaco_lab::{Project, eventually, web_compose, web_jaco};

use super::wait_until_ready;
use crate::support::hosts::upgrade_engine;
use crate::support::node::{Node, extra_lab, start_cluster};

/// Waits until the node reports that Docker is not responding.
fn wait_for_docker_error(node: &Node) -> anyhow::Result<()> {
    eventually(Duration::from_secs(30), "the node tells of its engine", || {
        let status = node.json(&["node", "status"]).map_err(|error| format!("{error:#}"))?;
        let is_reported = status["status"] != "ready" && status["status_details"]["docker"].is_string();
        if is_reported { Ok(()) } else { Err(status.to_string()) }
    })
}

fn ids_and_processes(node: &Node, names: &[&str]) -> anyhow::Result<Vec<String>> {
    names.iter().map(|name| node.inspect(name, "{{.Id}} {{.State.Pid}} {{.State.StartedAt}}")).collect()
}

fn check_engine_restart(node: &mut Node, kill: bool) -> anyhow::Result<()> {
    let project = Project::new(&web_jaco("live", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let names = ["live-web-0", "live-web-1"];
    let before = ids_and_processes(node, &names)?;
    let traffic = node.traffic(2, "live.test", "/cgi-bin/show")?;
    if kill {
        node.host().kill_docker()?;
    } else {
        node.host().stop_docker()?;
    }
    wait_for_docker_error(node)?;
    node.start_docker()?;
    wait_until_ready(node)?;
    let requests = traffic.stop_and_check()?;
    ensure!(requests > 10, "only {requests} requests were made meanwhile");
    ensure!(ids_and_processes(node, &names)? == before, "the containers did not live on");
    for name in names {
        node.wait_for_replica(name, "runs", |replica| replica["state"] == "running" && replica["restart_count"] == 0)?;
    }
    // The daemon has reconnected to Docker, so a new replica starts.
    project.write("jaco.yaml", &web_jaco("live", 3))?;
    node.apply(&project)?;
    ensure!(ids_and_processes(node, &names)? == before);
    node.run(&["delete", "live", "--wait", "--timeout", "60s"])?;
    Ok(())
}

pub(crate) fn the_engine_restarts_and_keeps_its_containers(node: &mut Node) -> anyhow::Result<()> {
    check_engine_restart(node, false)
}

pub(crate) fn the_engine_is_killed_and_comes_back(node: &mut Node) -> anyhow::Result<()> {
    check_engine_restart(node, true)
}

/// containerd leaves a task's directory behind if it is killed while it creates the task. A process in a
/// cgroup with the container's ID stands for one that Docker has lost track of.
pub(crate) fn a_container_that_the_engine_cannot_start_again_is_replaced(node: &mut Node) -> anyhow::Result<()> {
    node.apply(&Project::new(&web_jaco("stale", 1), &web_compose("one"))?)?;
    let id = node.inspect("stale-web-0", "{{.Id}}")?;
    node.host().jacod().stop()?;
    node.host().docker(&["kill", &id])?;
    let task = format!("/run/docker/containerd/daemon/io.containerd.runtime.v2.task/moby/{id}");
    eventually(Duration::from_secs(20), "containerd has removed the task", || {
        node.host().run(&["mkdir", &task]).and_then(|output| output.ok()).map_err(|error| format!("{error:#}"))
    })?;
    let join_cgroup =
        format!("cd /sys/fs/cgroup; [ ! -d pids ] || cd pids; mkdir {id}; echo $$ >{id}/cgroup.procs; exec sleep 300");
    let mut leftover = node.host().spawn(&["sh", "-ec", &join_cgroup])?;
    let has_joined = format!("grep -qs {id} /proc/[0-9]*/cgroup");
    eventually(Duration::from_secs(20), "the process is in the cgroup", || {
        node.host().run(&["sh", "-c", &has_joined]).and_then(|output| output.ok()).map_err(|error| format!("{error:#}"))
    })?;
    node.start_daemon()?;
    node.wait_for_replica("stale-web-0", "has a new container", |replica| {
        replica["state"] == "running" && replica["container_id"].as_str().is_some_and(|new| !id.starts_with(new))
    })?;
    ensure!(node.wait_for_status("stale.test", "/cgi-bin/show", 200)?.body.ends_with("one\n"));
    ensure!(!leftover.is_running(), "the old container's process runs beside the new container");
    node.host().run(&["rm", "-rf", &task])?.ok()?;
    node.run(&["delete", "stale", "--wait", "--timeout", "60s"])?;
    Ok(())
}

pub(crate) fn the_engine_restarts_without_live_restore(_node: &mut Node) -> anyhow::Result<()> {
    Node::with_lab(extra_lab(1), check_replicas_restart)
}

fn check_replicas_restart(node: &mut Node) -> anyhow::Result<()> {
    start_cluster(node.host())?;
    let project = Project::new(&web_jaco("again", 2), &web_compose("one"))?;
    node.apply(&project)?;
    let ids = node.container_ids(&["again-web-0", "again-web-1"])?;
    node.host().stop_docker()?;
    wait_for_docker_error(node)?;
    node.start_docker()?;
    wait_until_ready(node)?;
    for id in ["again-web-0", "again-web-1"] {
        node.wait_for_replica(id, "runs again", |replica| replica["state"] == "running")?;
    }
    ensure!(node.wait_for_status("again.test", "/cgi-bin/show", 200)?.body.ends_with("one\n"));
    ensure!(node.container_ids(&["again-web-0", "again-web-1"])? == ids, "made anew instead of started again");
    eventually(Duration::from_secs(20), "the deployment is active again", || {
        let status = node.json(&["status", "again"]).map_err(|error| format!("{error:#}"))?;
        if status["deployments"][0]["status"] == "active" { Ok(()) } else { Err(status.to_string()) }
    })?;
    node.run(&["delete", "again", "--wait", "--timeout", "60s"])?;
    Ok(())
}

/// Docker does not sync a new container's layer metadata, so a power failure can lose it.
pub(crate) fn a_container_whose_layer_is_lost_is_replaced(_node: &mut Node) -> anyhow::Result<()> {
    Node::with_lab(extra_lab(1), |node: &mut Node| {
        upgrade_engine(node.host())?;
        start_cluster(node.host())?;
        node.apply(&Project::new(&web_jaco("lost", 1), &web_compose("one"))?)?;
        let id = node.inspect("lost-web-0", "{{.Id}}")?;
        node.host().jacod().stop()?;
        node.host().stop_docker()?;
        node.host().run(&["sh", "-ec", &format!("rm -r /var/lib/docker/image/*/layerdb/mounts/{id}")])?.ok()?;
        node.start_docker()?;
        node.start_daemon()?;
        node.wait_for_replica("lost-web-0", "has a new container", |replica| {
            replica["state"] == "running" && replica["container_id"].as_str().is_some_and(|new| !id.starts_with(new))
        })?;
        ensure!(node.wait_for_status("lost.test", "/cgi-bin/show", 200)?.body.ends_with("one\n"));
        Ok(())
    })
}

pub(crate) fn the_engine_is_absent_when_the_daemon_starts(node: &mut Node) -> anyhow::Result<()> {
    node.host().jacod().stop()?;
    node.host().stop_docker()?;
    node.start_daemon()?;
    wait_for_docker_error(node)?;
    let project = Project::new(&web_jaco("later", 1), &web_compose("one"))?;
    node.run(&["apply", &project.jaco()])?;
    let status = node.json(&["status", "later"])?;
    ensure!(status["deployments"][0]["status"] == "pending", "{status}");
    node.start_docker()?;
    wait_until_ready(node)?;
    node.wait_for_replica("later-web-0", "runs", |replica| replica["state"] == "running")?;
    ensure!(node.wait_for_status("later.test", "/", 200)?.status == 200);
    node.run(&["delete", "later", "--wait", "--timeout", "60s"])?;
    Ok(())
}
