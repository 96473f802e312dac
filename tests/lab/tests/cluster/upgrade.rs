//! Tests rolling upgrades of a cluster.
//!
//! The "next" version is always the current version with a higher feature level.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{JacodOptions, Project, announce, eventually};
use serde_json::Value;

use super::Rig;
use crate::support::cluster::{Cluster, check_error, cluster_status, expect_error, join, options};
use crate::support::releases::Release;
use crate::support::workload::{deploy, wait_for_ingress};
use crate::support::writers::{sleep_for, while_writing};

/// The maximum time for which the restart of one node may block writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(5);

const PREVIEW_PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../demo/hello");

fn level(status: &Value) -> u64 {
    status["feature_level"].as_u64().unwrap_or(1)
}

pub(crate) fn members_are_upgraded_one_after_the_other(rig: &mut Rig) -> anyhow::Result<()> {
    upgrade_members(rig, &options())
}

pub(crate) fn members_are_upgraded_from_the_last_release(rig: &mut Rig) -> anyhow::Result<()> {
    let binary = Release::last()?.build()?.join("jacod").display().to_string();
    upgrade_members(rig, &JacodOptions::default().set("node_down_after", "5s").binary(&binary))
}

/// Upgrades the nodes under writes. The cluster's feature level rises only after the last node is upgraded. From then
/// on, a node with the old version cannot join, and a downgraded node exits.
fn upgrade_members(rig: &Rig, old: &JacodOptions) -> anyhow::Result<()> {
    let cluster = Cluster::form_with(rig.lab(), 3, old)?;
    let before = level(&cluster_status(cluster.host(1))?);
    let next = options().argument("--feature-level").argument(&(before + 1).to_string());
    let leader = cluster.leader(&[1, 2, 3])?;
    let order = [leader % 3 + 1, (leader + 1) % 3 + 1, leader];
    let ((), report) = while_writing(&cluster.hosts(&[1, 2, 3]), || {
        for (done, number) in order.into_iter().enumerate() {
            sleep_for(Duration::from_secs(1));
            let host = cluster.host(number);
            host.jacod().stop()?;
            host.start_jacod(&next)?;
            cluster.wait_ready(&[1, 2, 3])?;
            if done < 2 {
                let status = cluster_status(host)?;
                ensure!(level(&status) == before, "raised while a member cannot: {status}");
            }
        }
        wait_for_feature_level(&cluster, before + 1)
    })?;
    announce(&format!("upgraded from level {before} to {}: {}", before + 1, report.summary()));
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    let gap = report.longest_gap();
    ensure!(gap <= MAX_WRITE_GAP, "no write was accepted for {gap:.2?}");
    let events = cluster.host(1).jaco_json(&["audit", "--type", "feature_level_raised"])?;
    ensure!(events.as_array().is_some_and(|events| events.len() == 1), "{events}");

    let joiner = rig.lab().host(4);
    joiner.start_jacod(old)?;
    let token = cluster.token(1, &[])?;
    check_error(&join(joiner, cluster.host(1), &token)?, 7, &["version_incompatible"])?;
    joiner.jacod().stop()?;
    joiner.start_jacod(&next)?;
    join(joiner, cluster.host(1), &token)?.ok().context("with the same token, and the new version")?;
    cluster.wait_ready(&[1, 2, 3, 4])?;
    // A downgraded node logs the reason and exits. It works again after another upgrade.
    joiner.jacod().stop()?;
    joiner.spawn_jacod(old)?;
    eventually(Duration::from_secs(30), "the old version stops by itself", || {
        if joiner.jacod().is_running() { Err("it runs".to_owned()) } else { Ok(()) }
    })?;
    let log = joiner.jacod().log_tail(20);
    ensure!(log.contains("install a newer jacod"), "it does not say why: {log}");
    joiner.start_jacod(&next)?;
    cluster.wait_ready(&[1, 2, 3, 4])
}

/// In a cluster that predates the mesh, the subnets of all nodes share one block. They are replaced while their
/// containers keep running.
pub(crate) fn a_cluster_from_before_the_mesh_gets_it(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = Cluster::form_with(rig.lab(), 3, &options().argument("--feature-level").argument("2"))?;
    let hosts = cluster.hosts(&[1, 2, 3]);
    deploy(cluster.host(1), "old", 2)?;
    let containers = || hosts.iter().map(|host| host.docker(&["ps", "--quiet"])).collect::<anyhow::Result<Vec<_>>>();
    let before = containers()?;
    let replicated = Project::new(
        "{deployment: shop, volumes: {db: {copies: 2, size: 1g}}}",
        "{services: {db: {image: jaco.test/web:1, pull_policy: never, volumes: ['db:/data']}}, volumes: {db: {}}}",
    )?;
    for host in &hosts {
        // Commands that store newer records are unavailable until the last node is upgraded.
        let init = ["backup", "init", "/var/lib/backups", "--node", "host1", "--recovery-key-file", "/etc/hostname"];
        expect_error(cluster.host(1), &init, 7, &["version_incompatible"])?;
        expect_error(cluster.host(1), &["apply", &replicated.jaco()], 7, &["version_incompatible"])?;
        expect_error(cluster.host(1), &["alert", "silence"], 7, &["version_incompatible"])?;
        expect_error(cluster.host(1), &["floating-ip", "add", "192.0.2.100"], 7, &["version_incompatible"])?;
        expect_error(cluster.host(1), &["dns", "add", "example.org"], 7, &["version_incompatible"])?;
        expect_error(cluster.host(1), &["node", "reboot", "--all", "--yes"], 7, &["version_incompatible"])?;
        expect_error(cluster.host(1), &["cluster", "set", "dashboard_domain=jaco.lan"], 7, &["version_incompatible"])?;
        expect_error(
            cluster.host(1),
            &["token", "issue", "--name", "ci", "--previews-of", "old"],
            7,
            &["version_incompatible"],
        )?;
        expect_error(
            cluster.host(1),
            &["apply", PREVIEW_PROJECT, "-p", "old", "--preview", "pr-1"],
            7,
            &["version_incompatible"],
        )?;
        host.jacod().stop()?;
        host.start_jacod(&options())?;
        cluster.wait_ready(&[1, 2, 3])?;
    }
    eventually(Duration::from_secs(30), "both nodes have a block, and their replicas reach each other", || {
        let query = |arguments: &[&str]| cluster.host(1).jaco_json(arguments).map_err(|error| format!("{error:#}"));
        let (list, tried) =
            (query(&["network", "list"])?, query(&["explain", "connection", "old-web-0", "old-web-1"])?);
        if list["used_blocks"] == 2 && tried["result"] == "answered" { Ok(()) } else { Err(format!("{list} {tried}")) }
    })?;
    cluster.host(2).jaco_json(&["alert", "silence"])?;
    cluster.host(2).jaco_json(&["cluster", "set", "dashboard_domain=jaco.lan", "dashboard_tls=off"])?;
    cluster.host(2).jaco_json(&["ui", "--link"])?;
    hosts.iter().try_for_each(|host| wait_for_ingress(rig.lab(), host, "old", Duration::from_secs(20)))?;
    ensure!(containers()? == before, "containers were replaced");
    Ok(())
}

fn wait_for_feature_level(cluster: &Cluster<'_>, wanted: u64) -> anyhow::Result<()> {
    for number in 1..=3 {
        eventually(Duration::from_secs(20), &format!("host{number} says feature level {wanted}"), || {
            let status = cluster_status(cluster.host(number)).map_err(|error| format!("{error:#}"))?;
            if level(&status) == wanted { Ok(()) } else { Err(status.to_string()) }
        })?;
    }
    Ok(())
}
