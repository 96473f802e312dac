//! Tests the loss of the leader under continuous writes, when it is killed, paused or stopped.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, announce, get, repeats};

use super::Rig;
use crate::support::cluster::{Cluster, options};
use crate::support::node::METRICS_ADDRESS;
use crate::support::writers::{Report, sleep_for, while_writing};

/// Writes must be accepted again within this time, if the first election succeeds.
const MAX_WRITE_GAP: Duration = Duration::from_secs(2);

/// The maximum election timeout. Raft resolves a split vote with random timeouts, so it can take any number of terms.
const SPLIT_VOTE_DELAY: Duration = Duration::from_millis(600);

/// How long clients keep writing after the leader is lost. They write for half as long before that.
const WRITE_PERIOD: Duration = Duration::from_secs(4);

/// Takes the leader down while clients write on the other hosts, and checks the gap between their writes. Returns the
/// old leader and the writers' report.
fn without_leader(
    cluster: &Cluster<'_>,
    stop_leader: impl FnOnce(&Host) -> anyhow::Result<()>,
) -> anyhow::Result<(usize, Report)> {
    let leader = cluster.leader(&[1, 2, 3])?;
    let others: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let first_term = term(cluster.host(leader))?;
    let (moment, report) = while_writing(&cluster.hosts(&others), || {
        sleep_for(WRITE_PERIOD / 2);
        let moment = Instant::now();
        stop_leader(cluster.host(leader))?;
        sleep_for(WRITE_PERIOD);
        Ok(moment)
    })?;
    report.check(&cluster.hosts(&others))?;
    let successor = cluster.leader(&others)?;
    let (gap, elections) = (report.gap_after(moment), term(cluster.host(successor))? - first_term);
    announce(&format!("{}; elections: {elections}", report.summary()));
    let max_gap = MAX_WRITE_GAP + SPLIT_VOTE_DELAY * elections.saturating_sub(1);
    ensure!(gap <= max_gap, "no write was accepted for {gap:.2?}");
    Ok((leader, report))
}

fn term(host: &Host) -> anyhow::Result<u32> {
    let metrics = host.inside(|| get(METRICS_ADDRESS, "localhost", "/metrics"))??.body;
    Ok(metrics.lines().find_map(|line| line.strip_prefix("jaco_raft_term ")).context("no Raft term")?.parse()?)
}

/// Kills the current leader with SIGKILL, several times.
pub(crate) fn writes_go_on_when_the_leader_is_killed(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    for _ in 0..repeats(2, 5) {
        let (leader, report) = without_leader(&cluster, |host| host.jacod().kill9())?;
        cluster.host(leader).start_jacod(&options())?;
        cluster.wait_ready(&[1, 2, 3])?;
        report.check(&cluster.hosts(&[1, 2, 3]))?;
    }
    Ok(())
}

/// A paused leader's connections stay open, and it still considers itself the leader when it resumes.
pub(crate) fn writes_go_on_when_the_leader_is_paused(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (leader, report) = without_leader(&cluster, |host| host.jacod().pause())?;
    let others: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let successor = cluster.leader(&others)?;
    cluster.host(leader).jacod().resume()?;
    cluster.wait_ready(&[1, 2, 3])?;
    ensure!(cluster.leader(&[1, 2, 3])? == successor, "the one that was paused deposed its successor");
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    Ok(())
}

/// A leader that systemd stops transfers leadership first, so the other nodes need not wait for an election timeout.
pub(crate) fn writes_go_on_when_the_leader_stops(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (leader, report) = without_leader(&cluster, |host| host.jacod().stop().map(|_| ()))?;
    let log = cluster.host(leader).jacod().log_tail(200);
    ensure!(log.contains("transferred leadership"), "it left the others to find out: {log}");
    cluster.host(leader).start_jacod(&options())?;
    cluster.wait_ready(&[1, 2, 3])?;
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    Ok(())
}
