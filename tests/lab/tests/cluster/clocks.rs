//! Tests a node whose wall clock jumps.

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use jaco_lab::{Capability, announce, need};
use serde_json::Value;

use super::Rig;
use crate::support::cluster::{Cluster, options, wait_for_condition};
use crate::support::hosts::{project, within};
use crate::support::workload::{apply, deploy, placement};
use crate::support::writers::{sleep_for, while_writing};

/// The maximum time for which a clock jump may block writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(2);

/// A follower's clock, and then the leader's, jumps by 40 minutes and back, in both directions. The `clock_skew`
/// condition is set and cleared, no replica is rescheduled, no node is marked down, and cluster time advances normally.
pub(crate) fn a_clock_jump_reschedules_no_replica(rig: &mut Rig) -> anyhow::Result<()> {
    need(&[Capability::Faketime])?;
    let cluster = Cluster::form_with(rig.lab(), 3, &options().with_own_clock())?;
    let witness = cluster.host(1);
    deploy(witness, "web", 3)?;
    let before = placement(witness, "web")?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let follower = leader % 3 + 1;
    let (took, report) = while_writing(&cluster.hosts(&[1, 2, 3]), || {
        let mut took = Vec::new();
        // Clocks are compared with the leader's, so a jump of the leader's clock is reported as skew on the followers.
        for (jumping, reported, seconds) in [
            (follower, follower, 40 * 60),
            (follower, follower, -40 * 60),
            (leader, follower, 40 * 60),
            (leader, follower, -40 * 60),
        ] {
            cluster.host(jumping).shift_clock(seconds)?;
            took.push(wait_for_condition(witness, reported, "clock_skew", true)?);
            sleep_for(Duration::from_secs(1));
            cluster.host(jumping).shift_clock(0)?;
            took.push(wait_for_condition(witness, reported, "clock_skew", false)?);
        }
        Ok(took)
    })?;
    announce(&format!("jumps were told after {took:.2?}; {}", report.summary()));
    ensure!(cluster.leader(&[1, 2, 3])? == leader, "another one leads");
    ensure!(placement(witness, "web")? == before, "replicas moved");
    cluster.wait_ready(&[1, 2, 3])?;
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    let gap = report.longest_gap();
    ensure!(gap <= MAX_WRITE_GAP, "no write was accepted for {gap:.2?}");
    check_timestamps(&witness.jaco_json(&["audit", "--since", "2h"])?)
}

/// The job is due at 09:00 in Tokyo, which is midnight UTC. The daemon's clock starts at noon, and is then set to just
/// before the due time.
pub(crate) fn a_job_runs_when_the_clock_reaches_its_time(rig: &mut Rig) -> anyhow::Result<()> {
    const DAY: i64 = 86_400;
    need(&[Capability::Faketime])?;
    let cluster = Cluster::form_with(rig.lab(), 1, &options().with_own_clock())?;
    let host = cluster.host(1);
    let now = || anyhow::Ok(i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())?);
    let due = (now()? / DAY + 2) * DAY;
    host.shift_clock(due - DAY / 2 - now()?)?;
    let jobs = "jobs: [{name: tick, service: web, schedule: '0 9 * * *', time_zone: Asia/Tokyo, history: 1, \
                command: [cat, /www/index.html]}]";
    apply(host, &project("daily", jobs, "services: {web: {$}}")?)?;
    let runs = || host.jaco(&["job", "list", "daily/tick"])?.ok();
    ensure!(!runs()?.contains("SUCCEEDED"), "it has run before its time: {}", runs()?);

    host.shift_clock(due - 2 - now()?)?;
    // The scheduler sleeps on a clock that is not shifted. A change wakes it, and it then waits out the remaining
    // seconds by itself.
    host.jaco(&["node", "label", "host1", "woken=yes"])?.ok()?;
    within(40, "the job has run", || {
        let runs = runs()?;
        ensure!(runs.lines().any(|run| run.contains("SUCCEEDED") && run.contains("schedule")), "{runs}");
        Ok(())
    })?;
    let output = host.jaco(&["job", "logs", "daily/tick"])?.ok()?;
    ensure!(output.contains("hello from jaco"), "{output}");
    Ok(())
}

/// Checks that audit log timestamps never go backward and never jump.
fn check_timestamps(events: &Value) -> anyhow::Result<()> {
    let mut stamps = Vec::new();
    for event in events.as_array().context("no events")? {
        let text = event["ts"].as_str().context("an event without a time")?;
        let index = event["raft_index"].as_u64().context("an event without an index")?;
        stamps.push((index, seconds(text).with_context(|| format!("a time like {text:?}"))?));
    }
    stamps.sort_by_key(|(index, _)| *index);
    ensure!(stamps.len() > 10, "only {} events", stamps.len());
    for pair in stamps.windows(2) {
        let step = (pair[1].1 - pair[0].1).rem_euclid(86_400);
        ensure!(step < 60, "{step} s between log indexes {} and {}: the cluster's time jumped", pair[0].0, pair[1].0);
    }
    Ok(())
}

/// Returns the second of the day for an RFC 3339 timestamp in UTC.
fn seconds(text: &str) -> Option<i64> {
    let time = text.split_once('T')?.1;
    let mut parts = time.split([':', '.', 'Z']).map(|part| part.parse::<i64>().ok());
    Some(parts.next()?? * 3600 + parts.next()?? * 60 + parts.next()??)
}
