//! Measures the CPU time of an idle cluster of three real daemons, compared with the Docker daemons of three idle Swarm
//! managers.
//!
//! The baseline is three members that run only the state store and the sessions, on the same network as the daemons.
//! They send the same heartbeats and leases.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::Host;

use crate::cluster::{Cluster, MEMBERS, Ours};
use crate::hosts::start_lab;
use crate::idle::wait;
use crate::process::{context_switches, cpu_seconds, with_children};
use crate::report::{FailedRound, Report, Row, Threshold};
use crate::rounds::{MANY_ROUNDS, Series};
use crate::swarm::test_cluster::{Side, TestCluster};
use crate::{Settings, engine_api, progress};

const TITLE: &str = "(i) idle daemons";
const WINDOW: Duration = Duration::from_secs(5);
/// Lets earlier work finish first: joins, and the threads and connections that stay open for up to 20 s after their
/// last use.
const SETTLE_DELAY: Duration = Duration::from_secs(22);
const OURS: &str = "jaco";
const PEER: &str = "Swarm's dockerd";
const BASELINE: &str = "JACO's store and sessions alone";
const NOTE: &str = "three lab hosts without replicas, in 5 s windows; a follower is the mean of both; jacod \
                    alone, while Swarm includes the whole idle dockerd; context switches of a thread that exits \
                    within a window are not counted";

/// The counters of a process.
struct Counters {
    read_at: Instant,
    seconds: f64,
    switches: BTreeMap<OsString, u64>,
}

/// The resource usage of a process in one window.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Usage {
    /// CPU usage, in percent of one core.
    cpu: f64,
    /// Context switches per second.
    switches: f64,
}

/// The resource usage of a cluster in one window.
#[derive(Debug, Clone, Copy)]
struct Window {
    leader: Usage,
    follower: Usage,
}

/// The windows of one cluster. A cluster that failed to start has none.
struct Observation {
    cluster: Option<Watched>,
    series: Series<Window>,
}

/// The PIDs of a cluster's measured processes, leader first.
#[derive(Clone, Copy, PartialEq)]
struct Watched([u32; MEMBERS]);

pub(super) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let Some(lab) = start_lab(TITLE, MEMBERS, report)? else { return Ok(()) };
    let jaco = TestCluster::form(Side::Jaco, lab)?;
    let swarm = TestCluster::start(Side::Swarm);
    let store = Ours::start_in(jaco.lab()).and_then(|store| store.lease().map(|()| store));
    let ours = Watched::of_site(Side::Jaco, &jaco)?;
    let mut all = [
        Observation { cluster: Some(ours), series: Series { name: OURS, rounds: Vec::new() } },
        Observation::of_other(report, PEER, &swarm, |site| Watched::of_site(Side::Swarm, site)),
        Observation::of_other(report, BASELINE, &store, Watched::of_members),
    ];
    wait(SETTLE_DELAY);
    for round in 1..=settings.pairs(MANY_ROUNDS, 2) {
        let before = all.each_ref().map(|observation| observation.cluster.as_ref().map(Watched::counters));
        wait(WINDOW);
        for (Observation { cluster, series }, before) in all.iter_mut().zip(before) {
            let candidate = series.name;
            let window = cluster.zip(before).map(|(cluster, before)| cluster.window_since(before));
            let window = window.transpose().unwrap_or_else(|error| {
                let (what, reason) = (TITLE.to_owned(), format!("{error:#}"));
                report.fail_round(FailedRound { what, round, candidate, is_ours: candidate == OURS, reason });
                None
            });
            progress(&format!("  window {round}, {candidate}: {window:.2?}"));
            series.rounds.push(window);
        }
    }
    add_figures(report, all.each_ref().map(|observation| &observation.series));
    ensure!(Watched::of_site(Side::Jaco, &jaco)? == ours, "the idle cluster changed its leader");
    let [.., baseline] = all;
    if let (Ok(store), Some(before)) = (&store, baseline.cluster) {
        ensure!(Watched::of_members(store)? == before, "the idle baseline changed its leader");
        store.lease()?;
    }
    Ok(())
}

fn add_figures(report: &mut Report, [ours, theirs, baseline]: [&Series<Window>; 3]) {
    let mut add = |role: &str, usage: fn(&Window) -> Usage, max: f64| {
        let row = |what: &str, unit: &'static str, number: fn(Usage) -> f64| {
            let measure = |series: &Series<Window>| series.measure(|window| number(usage(window)));
            let name = format!("idle cluster of 3 daemons, {what} of {role}");
            Row::new('i', &name, unit, measure(ours))
                .versus(theirs.name, measure(theirs))
                .baseline(baseline.name, measure(baseline))
                .note(NOTE)
        };
        report.add(row("CPU", "% of a core", |usage| usage.cpu).threshold(Threshold::AtMost(max)));
        report.add(row("context switches", "/s", |usage| usage.switches));
    };
    add("the leader", |window| window.leader, 0.4);
    add("a follower", |window| window.follower, 0.3);
}

impl Observation {
    /// Creates the observation for the peer or the baseline. If its cluster failed to start, that is only reported.
    fn of_other<C>(
        report: &mut Report,
        name: &'static str,
        started: &anyhow::Result<C>,
        watch: impl FnOnce(&C) -> anyhow::Result<Watched>,
    ) -> Observation {
        let watched = started.as_ref().map_err(|error| anyhow::anyhow!("{error:#}")).and_then(watch);
        let cluster = watched.inspect_err(|error| report.skip(format!("(i) {name}"), format!("{error:#}"))).ok();
        Observation { cluster, series: Series { name, rounds: Vec::new() } }
    }
}

impl Watched {
    fn of_site(side: Side, site: &TestCluster) -> anyhow::Result<Watched> {
        let lab = site.lab();
        let leader = side.leader(lab)?;
        let pid = |after_leader: usize| {
            let host = lab.host((leader.number() - 1 + after_leader) % 3 + 1);
            match side {
                Side::Jaco => host.jacod().pid(),
                Side::Swarm => engine_pid(host),
            }
        };
        Ok(Watched([pid(0)?, pid(1)?, pid(2)?]))
    }

    fn of_members(members: &Ours) -> anyhow::Result<Watched> {
        let [one, two, three] = *members.processes() else { anyhow::bail!("a member exited") };
        let mut pids = [one.id(), two.id(), three.id()];
        pids.rotate_left(members.leader()?);
        Ok(Watched(pids))
    }

    fn counters(&self) -> anyhow::Result<[Counters; 3]> {
        let [leader, one, other] = self.0.map(Counters::of);
        Ok([leader?, one?, other?])
    }

    fn window_since(&self, before: anyhow::Result<[Counters; 3]>) -> anyhow::Result<Window> {
        let (before, after) = (before?, self.counters()?);
        let [leader, one, other] = [0, 1, 2].map(|position: usize| after[position].since(&before[position]));
        let follower =
            Usage { cpu: f64::midpoint(one.cpu, other.cpu), switches: f64::midpoint(one.switches, other.switches) };
        Ok(Window { leader, follower })
    }
}

impl Counters {
    fn of(pid: u32) -> anyhow::Result<Counters> {
        Ok(Counters {
            read_at: Instant::now(),
            seconds: with_children(pid, cpu_seconds)?,
            switches: context_switches(pid)?,
        })
    }

    fn since(&self, before: &Counters) -> Usage {
        let length = self.read_at.duration_since(before.read_at).as_secs_f64();
        let mut switches: u64 = 0;
        for (thread, count) in &self.switches {
            switches += count.saturating_sub(before.switches.get(thread).copied().unwrap_or(0));
        }
        Usage { cpu: (self.seconds - before.seconds) / length * 100.0, switches: switches as f64 / length }
    }
}

/// Returns the PID of a host's Docker daemon as seen from the machine. Its PID file contains the PID within the host's
/// namespace.
fn engine_pid(host: &Host) -> anyhow::Result<u32> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let stream = runtime.block_on(tokio::net::UnixStream::connect(engine_api::socket(host)?))?;
    Ok(u32::try_from(stream.peer_cred()?.pid().context("the Docker socket has no peer PID")?)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_and_exited_threads_do_not_distort_the_usage() {
        let begun = Instant::now();
        let counters = |after: u64, seconds: f64, switches: [(&str, u64); 2]| Counters {
            read_at: begun + Duration::from_secs(after),
            seconds,
            switches: switches.into_iter().map(|(thread, count)| (OsString::from(thread), count)).collect(),
        };
        let (before, after) = (counters(0, 1.0, [("1", 100), ("2", 900)]), counters(4, 1.5, [("1", 130), ("3", 10)]));
        assert_eq!(after.since(&before), Usage { cpu: 12.5, switches: 10.0 });
    }
}
