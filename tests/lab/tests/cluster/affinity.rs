//! Tests that services that share a volume are co-located on one node and can reach each other.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Project, eventually, web_compose, web_jaco};
use serde_json::{Value, json};

use super::Rig;
use crate::support::cluster::{Cluster, DOWN_AFTER, options};
use crate::support::workload::{apply, placement, wait_for_ingress};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a project with three `web` replicas that read the volume of a `db` service.
fn shop(name: &str) -> anyhow::Result<Project> {
    let db = "    volumes: ['data:/data:ro']\n  db:\n    image: jaco.test/web:1\n    pull_policy: never\n    \
         tmpfs: [/tmp]\n    volumes: [data:/data]\nvolumes:\n  data: {}\n";
    Project::new(&web_jaco(name, 3), &format!("{}{db}", web_compose(name)))
}

/// Each of two projects runs on a single host, and stays pending while that host is down.
pub(crate) fn services_with_one_volume_stay_together(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let host = cluster.host(leader);
    apply(host, &shop("one")?)?;
    apply(host, &shop("two")?)?;
    let (one, two) = (common_host(&cluster, leader, "one")?, common_host(&cluster, leader, "two")?);
    ensure!(one != two, "both run on host{one}");

    // The leader serves the commands below, so kill the host of a project that is not on the leader.
    let (name, victim) = if one == leader { ("two", two) } else { ("one", one) };
    let request = ["exec", &format!("{name}-web-0"), "wget", "-q", "-O", "/dev/null", "http://db:8080/"];
    cluster.host(victim).docker(&request).context("web asks db")?;
    let domain = format!("{name}.test");
    let route = host.jaco_json(&["get", "route", &domain])?;
    ensure!(route["routes"][0]["hosts"] == json!([format!("host{victim}")]), "{route}");
    wait_for_ingress(rig.lab(), cluster.host(victim), name, STEP_TIMEOUT)?;
    wait_for_ingress(rig.lab(), host, name, STEP_TIMEOUT)?;

    cluster.host(victim).kill()?;
    eventually(DOWN_AFTER + STEP_TIMEOUT, "every replica waits for its dead host", || {
        let status = host.jaco_json(&["status", name]).map_err(|error| format!("{error:#}"))?;
        let waits = |replica: &Value| replica["state"] == "pending" && replica["code"] == "node_down";
        let replicas = status["replicas"].as_array().cloned().unwrap_or_default();
        let is_unserved = status["routes"][0]["hosts"] == json!([]);
        if replicas.len() == 4 && replicas.iter().all(waits) && is_unserved { Ok(()) } else { Err(status.to_string()) }
    })?;
    cluster.host(victim).boot()?;
    cluster.host(victim).start_jacod(&options())?;
    wait_for_ingress(rig.lab(), cluster.host(victim), name, STEP_TIMEOUT)?;
    ensure!(common_host(&cluster, leader, name)? == victim, "it has moved");
    cluster.wait_ready(&[1, 2, 3])
}

/// Returns the host that runs all four replicas of a project.
fn common_host(cluster: &Cluster<'_>, observer: usize, name: &str) -> anyhow::Result<usize> {
    eventually(STEP_TIMEOUT, &format!("all of {name} runs on one host"), || {
        let placed = placement(cluster.host(observer), name).map_err(|error| format!("{error:#}"))?;
        let is_home = |number: &usize| placed.get(&format!("host{number}")).is_some_and(|ids| ids.len() == 4);
        (1..=3).find(is_home).ok_or_else(|| format!("{placed:?}"))
    })
}
