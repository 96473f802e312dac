//! Tests that a backup taken on any node can be restored as a cluster on another machine.

use std::time::Duration;

use anyhow::{Context, ensure};
use jaco_lab::{Host, Project};

use super::Rig;
use crate::support::cluster::{Cluster, check_ownership, cluster_status, erase, expect_error, join, options};
use crate::support::hosts::{project, shell, within};
use crate::support::workload::{apply, deploy, idle_project, wait_for_spread};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The backup is taken on a follower and restored on a fresh host. Then another fresh host joins.
pub(crate) fn a_backup_becomes_a_new_cluster(rig: &mut Rig) -> anyhow::Result<()> {
    let lab = rig.lab();
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let follower = cluster.host(leader % 3 + 1);
    deploy(follower, "web", 2)?;
    apply(follower, &idle_project("kept")?)?;
    apply(follower, &with_mount("rows", "/var/lib/rows:/data")?)?;
    let archive = tempfile::tempdir()?;
    let path = archive.path().join("backup.tar.gz");
    let path = path.display().to_string();
    let written = follower.jaco_json(&["backup", "--file", &path])?;
    ensure!(written["cluster_id"] == cluster.init_output["cluster_id"], "{written}");
    let mode = std::os::unix::fs::MetadataExt::mode(&std::fs::metadata(&path)?) & 0o777;
    ensure!(mode == 0o600, "a backup with mode {mode:o}");
    // This deployment is created after the backup, so the restore loses it.
    apply(follower, &idle_project("late")?)?;
    for number in 1..=3 {
        erase(lab.host(number))?;
    }
    restore(rig, &cluster, archive.path(), &path)
}

fn restore(rig: &Rig, cluster: &Cluster<'_>, dir: &std::path::Path, archive: &str) -> anyhow::Result<()> {
    let fresh = rig.lab().host(4);
    let key = dir.join("recovery");
    std::fs::write(&key, cluster.init_output["recovery_key"].as_str().context("no recovery key")?)?;
    let key = key.display().to_string();
    let arguments =
        ["restore", "--input", archive, "--name", "host4", "--recovery-key-file", &key, "--old-nodes-are-off"];
    let restored = fresh.jaco_json(&arguments)?;
    ensure!(
        restored["cluster_id"] == cluster.init_output["cluster_id"] && restored["hostname"] == "host4",
        "{restored}"
    );
    expect_error(fresh, &arguments, 7, &["restore_not_empty"])?;
    shell(fresh, "mkdir -p /var/lib/rows; echo brought >/var/lib/rows/row")?;
    fresh.start_jacod(&options())?;
    check_ownership(fresh)?;
    cluster.wait_ready(&[4])?;
    let status = cluster_status(fresh)?;
    ensure!(status["cluster_id"] == cluster.init_output["cluster_id"], "{status}");
    fresh.jaco_json(&["get", "deployment", "kept"])?;
    expect_error(fresh, &["get", "deployment", "late"], 4, &["deployment_not_found"])?;
    wait_for_spread(fresh, "web", 2, &[4], STEP_TIMEOUT)?;
    check_host_path_requires_volume_use(fresh)?;

    let joiner = rig.lab().host(5);
    joiner.start_jacod(&options())?;
    let token = cluster.token(4, &[])?;
    join(joiner, fresh, &token)?.ok()?;
    cluster.wait_ready(&[4, 5])?;
    check_first_apply_uses_restored_volume(fresh)?;
    wait_for_spread(fresh, "web", 2, &[4, 5], STEP_TIMEOUT).map(|_| ())
}

fn with_mount(name: &str, mount: &str) -> anyhow::Result<Project> {
    let volumes = if mount.starts_with('/') { "" } else { "volumes: {data: {}}\n" };
    project(name, "", &format!("services:\n  db: {{$, init: true, tmpfs: [/tmp], volumes: ['{mount}']}}\n{volumes}"))
}

fn wait_for_row(host: &Host, deployment: &str) -> anyhow::Result<()> {
    within(60, "the replica runs on the data that was brought", || {
        let row = host.jaco(&["exec", &format!("{deployment}/db"), "--", "cat", "/data/row"])?.ok()?;
        ensure!(row.trim() == "brought", "{row}");
        Ok(())
    })
}

fn check_host_path_requires_volume_use(host: &Host) -> anyhow::Result<()> {
    within(60, "the replica waits for its path", || {
        let status = host.jaco_json(&["status", "rows"])?;
        ensure!(status["deployments"][0]["status_details"]["reason"] == "data_missing", "{status}");
        Ok(())
    })?;
    host.jaco_json(&["volume", "use", "/var/lib/rows", "--node", host.name()])?;
    wait_for_row(host, "rows")
}

fn check_first_apply_uses_restored_volume(host: &Host) -> anyhow::Result<()> {
    shell(host, "tar -C /var/lib/rows -cf /var/lib/rows.tar .")?;
    expect_error(
        host,
        &["volume", "restore", "rows/data", "/var/lib/rows.tar", "--node", "host5"],
        4,
        &["volume_not_found"],
    )?;
    host.jaco_json(&["volume", "restore", "early/data", "/var/lib/rows.tar", "--node", "host5"])?;
    apply(host, &with_mount("early", "data:/data:ro")?)?;
    wait_for_row(host, "early")
}
