//! Tests a node whose disk is full or stalled while clients write to the other nodes.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Capability, Fault, Victim, announce, eventually, need};

use super::Rig;
use crate::support::cluster::{Cluster, cluster_status, wait_for_condition};
use crate::support::writers::{sleep_for, while_writing};

/// The maximum time for which one node's full disk may block writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(5);

/// How long the disk stays full.
const DISK_FULL_PERIOD: Duration = Duration::from_secs(5);

/// Fills the leader's disk, and then a follower's. The leader transfers leadership, the follower waits, and both catch
/// up once disk space is freed.
pub(crate) fn writes_go_on_when_a_disk_is_full(rig: &mut Rig) -> anyhow::Result<()> {
    need(&[Capability::Ext4])?;
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    fill_up(&cluster, leader, "the leader's")?;
    let leader = cluster.leader(&[1, 2, 3])?;
    fill_up(&cluster, leader % 3 + 1, "a follower's")
}

/// None of the leader's writes returns, so it must detect the stalled disk without waiting for a write to complete.
pub(crate) fn writes_go_on_when_the_disk_of_the_leader_stalls(rig: &mut Rig) -> anyhow::Result<()> {
    need(&[Capability::Ext4])?;
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let others: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let witness = cluster.host(others[0]);
    let victim = Victim { lab: cluster.lab, host: cluster.host(leader), daemon: None, mesh_port: 0 };
    let ((), report) = while_writing(&cluster.hosts(&others), || {
        victim.inject(Fault::DiskStalled, Instant::now())?;
        let successor = wait_for_condition(witness, leader, "disk_stalled", true).and_then(|_| cluster.leader(&others));
        victim.repair(Fault::DiskStalled)?;
        ensure!(successor? != leader, "the one whose disk is stalled leads");
        wait_for_condition(witness, leader, "disk_stalled", false)?;
        wait_for_catch_up(&cluster, witness.number(), leader)
    })?;
    announce(&report.summary());
    report.check(&cluster.hosts(&[1, 2, 3]))
}

fn fill_up(cluster: &Cluster<'_>, full: usize, whose: &str) -> anyhow::Result<()> {
    let others: Vec<usize> = (1..=3).filter(|number| *number != full).collect();
    let witness = cluster.host(others[0]);
    let ((reported, caught_up), report) = while_writing(&cluster.hosts(&others), || {
        sleep_for(Duration::from_secs(1));
        let begin = Instant::now();
        cluster.host(full).fill_disk(0)?;
        let reported = wait_for_condition(witness, full, "disk_full", true)?;
        ensure!(cluster.leader(&others)? != full, "the one whose disk is full leads");
        sleep_for(DISK_FULL_PERIOD.saturating_sub(begin.elapsed()));
        ensure!(cluster.host(full).jacod().is_running(), "the daemon ended when its disk was full");
        cluster.host(full).free_disk()?;
        let freed = Instant::now();
        wait_for_condition(witness, full, "disk_full", false)?;
        wait_for_catch_up(cluster, witness.number(), full)?;
        Ok((reported, freed.elapsed()))
    })?;
    announce(&format!(
        "{whose} disk was full: told after {reported:.2?}, level {caught_up:.2?} after there was room; {}",
        report.summary()
    ));
    cluster.wait_ready(&[1, 2, 3])?;
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    let gap = report.longest_gap();
    ensure!(gap <= MAX_WRITE_GAP, "{whose} disk was full: no write was accepted for {gap:.2?}");
    Ok(())
}

/// Waits until host `behind` has applied everything that host `ahead` has applied so far.
fn wait_for_catch_up(cluster: &Cluster<'_>, ahead: usize, behind: usize) -> anyhow::Result<()> {
    let index = |number: usize| anyhow::Ok(cluster_status(cluster.host(number))?["raft_index"].as_u64().unwrap_or(0));
    let wanted = index(ahead)?;
    eventually(Duration::from_secs(20), &format!("host{behind} has applied index {wanted}"), || {
        let has = index(behind).map_err(|error| format!("{error:#}"))?;
        if has >= wanted { Ok(()) } else { Err(format!("it is at {has}")) }
    })
}
