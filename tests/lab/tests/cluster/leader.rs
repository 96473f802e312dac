//! Tests the loss of the leader under continuous writes, when it is killed, paused or stopped.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Host, announce, repeats};

use super::Rig;
use crate::support::cluster::{Cluster, options};
use crate::support::writers::{Report, sleep_for, while_writing};

/// Writes must be accepted again within this time.
const MAX_WRITE_GAP: Duration = Duration::from_secs(2);

/// How long clients keep writing after the leader is lost. They write for half as long before that.
const WRITE_PERIOD: Duration = Duration::from_secs(4);

/// Takes the leader down while clients write on the other hosts. Returns the old leader, the writers' report, and the
/// longest subsequent gap between writes.
fn without_leader(
    cluster: &Cluster<'_>,
    stop_leader: impl FnOnce(&Host) -> anyhow::Result<()>,
) -> anyhow::Result<(usize, Report, Duration)> {
    let leader = cluster.leader(&[1, 2, 3])?;
    let others: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let (moment, report) = while_writing(&cluster.hosts(&others), || {
        sleep_for(WRITE_PERIOD / 2);
        let moment = Instant::now();
        stop_leader(cluster.host(leader))?;
        sleep_for(WRITE_PERIOD);
        Ok(moment)
    })?;
    let gap = report.gap_after(moment);
    report.check(&cluster.hosts(&others))?;
    ensure!(cluster.leader(&others)? != leader);
    Ok((leader, report, gap))
}

fn print_gaps(what: &str, gaps: &[Duration]) {
    let mut sorted = gaps.to_vec();
    sorted.sort_unstable();
    let median = sorted.get(sorted.len() / 2).copied().unwrap_or_default();
    announce(&format!("leader {what}: no write for {gaps:.2?}, median {median:.2?} (bar {MAX_WRITE_GAP:?})"));
}

/// Kills the current leader with SIGKILL, several times.
pub(crate) fn writes_go_on_when_the_leader_is_killed(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let mut gaps = Vec::new();
    for round in 1..=repeats(2, 5) {
        let (leader, report, gap) = without_leader(&cluster, |host| host.jacod().kill9())?;
        announce(&format!("kill {round}: {}", report.summary()));
        cluster.host(leader).start_jacod(&options())?;
        cluster.wait_ready(&[1, 2, 3])?;
        report.check(&cluster.hosts(&[1, 2, 3]))?;
        gaps.push(gap);
    }
    print_gaps("killed", &gaps);
    ensure!(gaps.iter().all(|gap| *gap <= MAX_WRITE_GAP), "no write was accepted for {gaps:.2?}");
    Ok(())
}

/// A paused leader's connections stay open, and it still considers itself the leader when it resumes.
pub(crate) fn writes_go_on_when_the_leader_is_paused(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (leader, report, gap) = without_leader(&cluster, |host| host.jacod().pause())?;
    announce(&report.summary());
    let others: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let successor = cluster.leader(&others)?;
    cluster.host(leader).jacod().resume()?;
    cluster.wait_ready(&[1, 2, 3])?;
    ensure!(cluster.leader(&[1, 2, 3])? == successor, "the one that was paused deposed its successor");
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    print_gaps("paused", &[gap]);
    ensure!(gap <= MAX_WRITE_GAP, "no write was accepted for {gap:.2?}");
    Ok(())
}

/// A leader that systemd stops transfers leadership first, so the other nodes need not wait for an election timeout.
pub(crate) fn writes_go_on_when_the_leader_stops(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (leader, report, gap) = without_leader(&cluster, |host| host.jacod().stop().map(|_| ()))?;
    announce(&report.summary());
    let log = cluster.host(leader).jacod().log_tail(200);
    ensure!(log.contains("transferred leadership"), "it left the others to find out: {log}");
    cluster.host(leader).start_jacod(&options())?;
    cluster.wait_ready(&[1, 2, 3])?;
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    print_gaps("stopped", &[gap]);
    ensure!(gap <= MAX_WRITE_GAP, "no write was accepted for {gap:.2?}");
    Ok(())
}
