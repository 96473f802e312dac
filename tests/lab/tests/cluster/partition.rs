//! Tests network partitions between hosts, both symmetric and one-way.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{announce, eventually};

use super::Rig;
use crate::support::cluster::{Cluster, DOWN_AFTER, refused};
use crate::support::workload::{answers, apply, ask, containers, deploy, engines_agree, idle_project, spread};
use crate::support::writers::{time_passes, while_writing};

const LONG: Duration = Duration::from_secs(60);

/// The error codes for a write on a node without a quorum.
const NO_MAJORITY: &[&str] = &["quorum_lost", "no_leader"];

fn others(number: usize) -> Vec<usize> {
    (1..=3).filter(|host| *host != number).collect()
}

/// The leader is partitioned from the other nodes. It serves reads and rejects writes, and its containers and ingress
/// keep running. The others elect a new leader and reschedule its replicas. When the partition heals, it stops the
/// containers that were replaced.
pub(crate) fn a_cut_off_leader_serves_reads_and_refuses_writes(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let alone = cluster.leader(&[1, 2, 3])?;
    let majority = others(alone);
    let (lost, witness) = (cluster.host(alone), cluster.host(majority[0]));
    deploy(lost, "web", 3)?;
    spread(lost, "web", 3, &[1, 2, 3], LONG)?;
    answers(rig.lab(), lost, "web", Duration::from_secs(10))?;
    let before = containers(lost, "web")?;
    ensure!(before.len() == 1, "{before:?}");

    let begin = Instant::now();
    rig.lab().network().partition(&[lost], &cluster.hosts(&majority))?;
    let successor = cluster.leader(&majority)?;
    apply(witness, &idle_project("after")?)?;
    announce(&format!("the majority writes {:.2?} after the cut", begin.elapsed()));
    spread(witness, "web", 3, &majority, DOWN_AFTER * 2 + Duration::from_secs(10))?;

    minority(rig, &cluster, alone, &before)?;
    rig.lab().network().heal()?;
    let healed = Instant::now();
    cluster.settled(&[1, 2, 3])?;
    ensure!(cluster.leader(&[1, 2, 3])? == successor, "the returning node deposed a healthy leader");
    spread(witness, "web", 3, &[1, 2, 3], LONG)?;
    engines_agree(witness, &cluster.hosts(&[1, 2, 3]), "web", LONG)?;
    announce(&format!("whole and level {:.2?} after the cut was mended", healed.elapsed()));
    lost.jaco_json(&["get", "deployment", "after"]).map(|_| ())
}

fn minority(rig: &Rig, cluster: &Cluster<'_>, alone: usize, before: &[String]) -> anyhow::Result<()> {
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
    refused(lost, &["apply", &project.jaco(), "--timeout", "30s"], 6, NO_MAJORITY)?;
    let apply_took = begin.elapsed();
    ensure!(apply_took < Duration::from_secs(3), "refused only after {apply_took:?}");
    refused(lost, &["delete", "web", "--timeout", "30s"], 6, NO_MAJORITY)?;
    ensure!(containers(lost, "web")? == before, "the cut-off node changed its containers");
    let reply = ask(rig.lab(), lost, "web")?;
    ensure!(reply.status == 200, "{reply:?}");
    announce(&format!("the minority refused a write after {apply_took:.2?}"));
    Ok(())
}

/// A follower is partitioned long enough to request an election. When it returns, the leader is unchanged, and writes
/// were never interrupted.
pub(crate) fn a_returning_follower_deposes_nobody(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let followers = others(leader);
    let (absent, present) = (followers[0], followers[1]);
    let writers = cluster.hosts(&[leader, present]);
    let ((), report) = while_writing(&writers, || {
        rig.lab().network().isolate(cluster.host(absent))?;
        time_passes(Duration::from_secs(8));
        rig.lab().network().heal()?;
        cluster.settled(&[1, 2, 3])?;
        time_passes(Duration::from_secs(3));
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
pub(crate) fn a_cut_one_way_stops_nothing_for_long(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let network = rig.lab().network();
    for (what, bar) in [("leader to a follower", 5), ("a follower to the leader", 5), ("leader to both", 8)] {
        let leader = cluster.leader(&[1, 2, 3])?;
        let followers = others(leader);
        let (one, two) = (cluster.host(followers[0]), cluster.host(followers[1]));
        let led = cluster.host(leader);
        let (reached, report) = while_writing(&[two, led], || {
            time_passes(Duration::from_secs(1));
            match what {
                "leader to a follower" => network.cut_one_way(led, one)?,
                "a follower to the leader" => network.cut_one_way(one, led)?,
                _ => {
                    network.cut_one_way(led, one)?;
                    network.cut_one_way(led, two)?;
                }
            }
            time_passes(Duration::from_secs(8));
            eventually(Duration::from_secs(10), "somebody takes a write", || {
                let project = idle_project("probe").map_err(|error| format!("{error:#}"))?;
                let arguments = ["apply", &project.jaco(), "--timeout", "5s"];
                let answer =
                    two.jaco_within(Duration::from_secs(8), &arguments).map_err(|error| format!("{error:#}"))?;
                if answer.is_success() { Ok(()) } else { Err(answer.stderr) }
            })?;
            let reached = Instant::now();
            network.heal()?;
            cluster.settled(&[1, 2, 3])?;
            Ok(reached)
        })?;
        ensure!(report.count() > 0 && reached.elapsed() < LONG);
        announce(&format!("cut from {what}: {}", report.summary()));
        report.check(&cluster.hosts(&[1, 2, 3]))?;
        let gap = report.longest_gap();
        ensure!(gap <= Duration::from_secs(bar), "cut from {what}: no write was accepted for {gap:.2?}");
    }
    Ok(())
}
