//! Tests network partitions between hosts, both symmetric and one-way.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{announce, eventually};

use super::Rig;
use crate::support::cluster::{Cluster, DOWN_AFTER, expect_error};
use crate::support::workload::{
    apply, containers, deploy, idle_project, send_request, wait_for_containers, wait_for_ingress, wait_for_spread,
};
use crate::support::writers::{sleep_for, while_writing};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// The error codes for a write on a node without a quorum.
const NO_QUORUM_CODES: &[&str] = &["quorum_lost", "no_leader"];

fn others(number: usize) -> Vec<usize> {
    (1..=3).filter(|host| *host != number).collect()
}

/// The leader is partitioned from the other nodes. It serves reads and rejects writes, and its containers and ingress
/// keep running. The others elect a new leader and reschedule its replicas. When the partition heals, it stops the
/// containers that were replaced.
pub(crate) fn a_partitioned_leader_serves_reads_and_rejects_writes(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let alone = cluster.leader(&[1, 2, 3])?;
    let majority = others(alone);
    let (lost, witness) = (cluster.host(alone), cluster.host(majority[0]));
    deploy(lost, "web", 3)?;
    wait_for_spread(lost, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    wait_for_ingress(rig.lab(), lost, "web", Duration::from_secs(10))?;
    let before = containers(lost, "web")?;
    ensure!(before.len() == 1, "{before:?}");

    let begin = Instant::now();
    rig.lab().network().partition(&[lost], &cluster.hosts(&majority))?;
    let successor = cluster.leader(&majority)?;
    apply(witness, &idle_project("after")?)?;
    announce(&format!("the majority writes {:.2?} after the cut", begin.elapsed()));
    wait_for_spread(witness, "web", 3, &majority, DOWN_AFTER * 2 + Duration::from_secs(10))?;

    check_minority(rig, &cluster, alone, &before)?;
    rig.lab().network().heal()?;
    let healed = Instant::now();
    cluster.wait_ready(&[1, 2, 3])?;
    ensure!(cluster.leader(&[1, 2, 3])? == successor, "the returning node deposed a healthy leader");
    wait_for_spread(witness, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    wait_for_containers(witness, &cluster.hosts(&[1, 2, 3]), "web", STEP_TIMEOUT)?;
    announce(&format!("whole and level {:.2?} after the cut was mended", healed.elapsed()));
    lost.jaco_json(&["get", "deployment", "after"]).map(|_| ())
}

fn check_minority(rig: &Rig, cluster: &Cluster<'_>, alone: usize, before: &[String]) -> anyhow::Result<()> {
    let lost = cluster.host(alone);
    // Reads return the last known state, and are marked as stale.
    let read = lost.jaco_within(Duration::from_secs(20), &["-o", "json", "status", "web"])?;
    ensure!(read.is_success() && read.stdout.contains("web-web-0"), "{read:?}");
    ensure!(read.stderr.contains("stale"), "a read without a majority is not marked: {read:?}");
    let status = lost.jaco_json(&["cluster", "status"])?;
    ensure!(status["quorum"] == false, "{status}");
    let after = lost.jaco_json(&["get", "deployments"])?;
    ensure!(!after.to_string().contains("after"), "the cut-off node knows what the others wrote: {after}");

    let begin = Instant::now();
    let project = idle_project("refused")?;
    expect_error(lost, &["apply", &project.jaco(), "--timeout", "30s"], 6, NO_QUORUM_CODES)?;
    let apply_took = begin.elapsed();
    ensure!(apply_took < Duration::from_secs(3), "refused only after {apply_took:?}");
    expect_error(lost, &["delete", "web", "--timeout", "30s"], 6, NO_QUORUM_CODES)?;
    ensure!(containers(lost, "web")? == before, "the cut-off node changed its containers");
    let reply = send_request(rig.lab(), lost, "web")?;
    ensure!(reply.status == 200, "{reply:?}");
    announce(&format!("the minority refused a write after {apply_took:.2?}"));
    Ok(())
}

/// A follower is partitioned long enough to request an election. When it returns, the leader is unchanged, and writes
/// were never interrupted.
pub(crate) fn a_returning_follower_does_not_depose_the_leader(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let followers = others(leader);
    let (absent, present) = (followers[0], followers[1]);
    let writers = cluster.hosts(&[leader, present]);
    let ((), report) = while_writing(&writers, || {
        rig.lab().network().isolate(cluster.host(absent))?;
        sleep_for(Duration::from_secs(8));
        rig.lab().network().heal()?;
        cluster.wait_ready(&[1, 2, 3])?;
        sleep_for(Duration::from_secs(3));
        Ok(())
    })?;
    announce(&report.summary());
    ensure!(cluster.leader(&[1, 2, 3])? == leader, "another one leads");
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    let gap = report.longest_gap();
    ensure!(gap <= Duration::from_secs(2), "a follower's absence stopped writes for {gap:.2?}");
    Ok(())
}

/// Traffic is dropped in one direction: from the leader to one follower, from a follower to the leader, or from the
/// leader to both followers. Writes resume within seconds, and no acknowledged write is lost.
pub(crate) fn a_one_way_partition_blocks_writes_only_briefly(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let network = rig.lab().network();
    for (what, max_gap_seconds) in [("leader to a follower", 5), ("a follower to the leader", 5), ("leader to both", 8)]
    {
        let leader = cluster.leader(&[1, 2, 3])?;
        let followers = others(leader);
        let (one, two) = (cluster.host(followers[0]), cluster.host(followers[1]));
        let leader_host = cluster.host(leader);
        let (reached, report) = while_writing(&[two, leader_host], || {
            sleep_for(Duration::from_secs(1));
            match what {
                "leader to a follower" => network.cut_one_way(leader_host, one)?,
                "a follower to the leader" => network.cut_one_way(one, leader_host)?,
                _ => {
                    network.cut_one_way(leader_host, one)?;
                    network.cut_one_way(leader_host, two)?;
                }
            }
            sleep_for(Duration::from_secs(8));
            eventually(Duration::from_secs(10), "somebody takes a write", || {
                let project = idle_project("probe").map_err(|error| format!("{error:#}"))?;
                let arguments = ["apply", &project.jaco(), "--timeout", "5s"];
                let output =
                    two.jaco_within(Duration::from_secs(8), &arguments).map_err(|error| format!("{error:#}"))?;
                if output.is_success() { Ok(()) } else { Err(output.stderr) }
            })?;
            let reached = Instant::now();
            network.heal()?;
            cluster.wait_ready(&[1, 2, 3])?;
            Ok(reached)
        })?;
        ensure!(report.count() > 0 && reached.elapsed() < STEP_TIMEOUT);
        announce(&format!("cut from {what}: {}", report.summary()));
        report.check(&cluster.hosts(&[1, 2, 3]))?;
        let gap = report.longest_gap();
        ensure!(gap <= Duration::from_secs(max_gap_seconds), "cut from {what}: no write was accepted for {gap:.2?}");
    }
    Ok(())
}
