//! Tests recovery from permanent quorum loss, and data key rotation.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{announce, eventually};

use super::Rig;
use crate::support::cluster::{check_error, check_ownership, cluster_status, erase, expect_error, join, options};
use crate::support::workload::{apply, deploy, idle_project, wait_for_spread};
use crate::support::writers::{sleep_for, while_writing};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Two of three nodes are permanently lost. The third keeps all its state and becomes the only voter of a new
/// incarnation. A lost node that does return is rejected until its state is erased and it rejoins.
pub(crate) fn the_only_survivor_recovers_the_cluster(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let left = cluster.host(1);
    deploy(left, "web", 3)?;
    wait_for_spread(left, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    for number in [2, 3] {
        cluster.host(number).kill()?;
    }
    cluster.host(3).wipe_disk()?;
    let recover = ["cluster", "recover", "--old-nodes-are-off", "--yes"];
    expect_error(left, &recover, 7, &["conflict"]).context("while the daemon runs")?;
    left.jacod().stop()?;
    let unsure = expect_error(left, &["cluster", "recover"], 2, &["usage"]).context("without --yes")?;
    let text = unsure["message"].as_str().unwrap_or_default();
    ensure!(text.contains("lost") && text.contains("--yes"), "no clear warning: {unsure}");

    let begin = Instant::now();
    let response = left.jaco(&recover)?;
    ensure!(response.is_success() && response.stderr.contains("only cluster member"), "no clear warning: {response:?}");
    check_ownership(left)?;
    left.start_jacod(&options())?;
    cluster.wait_ready(&[1])?;
    apply(left, &idle_project("after")?)?;
    announce(&format!("the survivor writes {:.2?} after it was told to recover", begin.elapsed()));
    let status = cluster_status(left)?;
    ensure!(status["cluster_id"] == cluster.init_output["cluster_id"], "{status}");
    let events = left.jaco_json(&["audit", "--type", "cluster_recovered"])?;
    ensure!(events.as_array().is_some_and(|events| events.len() == 1), "{events}");
    wait_for_spread(left, "web", 3, &[1], STEP_TIMEOUT)?;

    // A node of the old incarnation has no quorum, and cannot join until its state is erased.
    let old = cluster.host(2);
    for number in [2, 3] {
        cluster.host(number).boot()?;
    }
    old.start_jacod(&options())?;
    eventually(Duration::from_secs(20), "a node from before the recovery finds no majority", || {
        let status = cluster_status(old).map_err(|error| format!("{error:#}"))?;
        if status["quorum"] == false { Ok(()) } else { Err(status.to_string()) }
    })?;
    let token = cluster.token(1, &[])?;
    check_error(&join(old, left, &token)?, 7, &["cluster_already_initialized"])?;
    cluster.wait_ready(&[1])?;
    erase(old)?;
    // Host 3's images were on its lost disk.
    rig.lab().build_web_image()?;
    for number in [2, 3] {
        cluster.add(number, 1)?;
    }
    cluster.wait_ready(&[1, 2, 3])?;
    wait_for_spread(left, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    announce(&format!("three members again {:.2?} after it was told to recover", begin.elapsed()));
    cluster.host(3).jaco_json(&["get", "deployment", "after"]).map(|_| ())
}

/// Rotates the data key on each node in turn while all of them accept writes. New nodes can still join afterward.
pub(crate) fn the_data_key_is_rotated_under_writes(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (times, report) = while_writing(&cluster.hosts(&[1, 2, 3]), || {
        let (mut times, mut newest) = (Vec::new(), 1);
        for number in [1, 2, 3] {
            sleep_for(Duration::from_secs(1));
            let begin = Instant::now();
            let response = cluster.host(number).jaco_json(&["cluster", "rotate-key"])?;
            times.push(begin.elapsed());
            let epoch = response["epoch"].as_u64().with_context(|| response.to_string())?;
            ensure!(epoch > newest, "key {epoch} after {newest}");
            newest = epoch;
        }
        Ok(times)
    })?;
    announce(&format!("rotated within {times:.2?}; {}", report.summary()));
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    let gap = report.longest_gap();
    ensure!(gap <= Duration::from_secs(2), "no write was accepted for {gap:.2?}");
    let events = cluster.host(2).jaco_json(&["audit", "--type", "key_rotated"])?;
    ensure!(events.as_array().is_some_and(|events| events.len() == 3), "{events}");
    // The CA key is encrypted with the new data key. Host 4 receives a copy of the data key, so host 5 can join through
    // it.
    cluster.add(4, 2)?;
    cluster.add(5, 4)?;
    cluster.wait_ready(&[1, 2, 3, 4, 5])
}
