//! Tests a clone created from a node's disk snapshot, and a node restored from that snapshot.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Host, Project, eventually};

use super::Rig;
use crate::support::cluster::{cluster_status, expect_error, options, wait_for_condition};
use crate::support::hosts::shell;
use crate::support::workload::{apply, containers, placement, send_request, wait_for_ingress};

const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// Replaces the data directory of a host whose daemon is stopped.
fn copy_data(from: &std::path::Path, to: &std::path::Path) -> anyhow::Result<()> {
    let script = r#"mkdir -p "$2"; find "$2" -mindepth 1 -delete; cp -a "$1/." "$2""#;
    let status = std::process::Command::new("sh").args(["-ec", script, "sh"]).arg(from).arg(to).status()?;
    ensure!(status.success(), "{} was not copied", from.display());
    Ok(())
}

fn start_from(host: &Host, snapshot: &std::path::Path) -> anyhow::Result<()> {
    copy_data(snapshot, &host.path("/var/lib/jaco")?)?;
    host.spawn_jacod(&options()).map(drop)
}

/// Starts a database on host2, and returns a copy of that host's data directory.
fn deploy_and_snapshot(first: &Host, original: &Host) -> anyhow::Result<tempfile::TempDir> {
    // The cases share their hosts, and the volume outlives its cluster.
    original.docker(&["volume", "rm", "--force", "jaco_shop_data"])?;
    let jaco = "{deployment: shop, services: [{name: db, placement: hosts, hosts: [host2]}], \
                routes: [{domain: shop.test, service: db, port: 8080, tls: 'off'}]}";
    let compose = "{services: {db: {image: 'jaco.test/web:1', pull_policy: never, tmpfs: [/tmp], volumes: ['data:/data']}}, \
                   volumes: {data: {}}}";
    apply(first, &Project::new(jaco, compose)?)?;
    let snapshot = tempfile::tempdir()?;
    original.jacod().stop()?;
    copy_data(&original.path("/var/lib/jaco")?, snapshot.path())?;
    original.start_jacod(&options())?;
    Ok(snapshot)
}

fn restore_and_wait_for_the_database(first: &Host, original: &Host, snapshot: &std::path::Path) -> anyhow::Result<()> {
    // The node's container keeps running, like one that started before any other node responded.
    original.jacod().kill9()?;
    start_from(original, snapshot)?;
    wait_for_condition(first, 2, "data_waits", true)?;
    eventually(STEP_TIMEOUT, "the database waits", || {
        let status = first.jaco_json(&["status", "shop"]).map_err(|error| format!("{error:#}"))?;
        if status["replicas"][0]["code"] == "data_missing" { Ok(()) } else { Err(status.to_string()) }
    })?;
    ensure!(containers(original, "shop")?.is_empty(), "the database runs: {}", cluster_status(first)?);
    Ok(())
}

fn accept_data(manager: &Host) -> anyhow::Result<()> {
    manager.jaco(&["node", "accept-data", "host2"])?.ok().context("the data is accepted")?;
    eventually(STEP_TIMEOUT, "the database runs", || match placement(manager, "shop") {
        Ok(placed) if placed.contains_key("host2") => Ok(()),
        other => Err(format!("{other:?}")),
    })
}

/// The clone starts no containers, receives no traffic, and joins as a new node. The restored node catches up, and its
/// database waits for an operator.
pub(crate) fn a_node_is_cloned_and_restored_from_a_snapshot(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (first, original, clone) = (cluster.host(1), cluster.host(2), cluster.host(4));
    let snapshot = deploy_and_snapshot(first, original)?;
    cluster.wait_ready(&[1, 2, 3])?;
    wait_for_ingress(cluster.lab, first, "shop", STEP_TIMEOUT)?;

    start_from(clone, snapshot.path())?;
    wait_for_condition(first, 2, "copy", true)?;
    expect_error(clone, &["cluster", "status"], 7, &["node_is_copy"])?;
    ensure!(clone.docker(&["ps", "--all", "--quiet"])?.trim().is_empty(), "the copy has made a container");
    // With the node's key on a second interface, the mesh would send traffic to whichever machine sent last.
    ensure!(!shell(clone, "ls /sys/class/net")?.contains("jaco0"), "the copy has joined the mesh");
    ensure!(shell(original, "ls /sys/class/net")?.contains("jaco0"), "the node has left the mesh");
    for _ in 0..20 {
        let reply = send_request(cluster.lab, first, "shop")?;
        ensure!(reply.status == 200, "a request has not reached the node: {reply:?}");
    }
    expect_error(original, &["node", "reset"], 7, &["conflict"])?;
    clone.jaco(&["node", "reset"])?.ok()?;
    cluster.add(4, 1)?;
    cluster.wait_ready(&[1, 2, 3, 4])?;

    restore_and_wait_for_the_database(first, original, snapshot.path())?;
    let incomplete = expect_error(first, &["backup", "--dir", "/var/lib/sets"], 1, &["copy_failed"])?.to_string();
    ensure!(incomplete.contains("missing shop/data on host2: host2 was restored from a snapshot"), "{incomplete}");
    accept_data(cluster.host(3))?;
    cluster.wait_ready(&[1, 2, 3, 4])
}

pub(crate) fn a_worker_is_cloned_and_restored_from_a_snapshot(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(2)?;
    let (first, original, clone) = (cluster.host(1), cluster.host(2), cluster.host(4));
    first.jaco(&["node", "demote", "host2"])?.ok()?;
    let snapshot = deploy_and_snapshot(first, original)?;
    wait_for_ingress(cluster.lab, first, "shop", STEP_TIMEOUT)?;

    start_from(clone, snapshot.path())?;
    eventually(STEP_TIMEOUT, "the clone is rejected", || {
        expect_error(clone, &["cluster", "status"], 7, &["node_is_copy"]).map_err(|error| format!("{error:#}"))
    })?;
    ensure!(clone.docker(&["ps", "--all", "--quiet"])?.trim().is_empty(), "the clone has made a container");
    ensure!(!shell(clone, "ls /sys/class/net")?.contains("jaco0"), "the clone has joined the mesh");
    ensure!(send_request(cluster.lab, first, "shop")?.status == 200, "a request has not reached the worker");
    clone.jaco(&["node", "reset"])?.ok()?;

    restore_and_wait_for_the_database(first, original, snapshot.path())?;
    accept_data(first)
}
