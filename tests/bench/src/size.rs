//! (z) Measures how the leader's load and command latencies scale with the cluster size.
//!
//! Each size is a lab of real daemons with fake Docker daemons that run nothing. In `z:managers`, every node is a
//! manager, and `BENCH_NODES=5,50` sets the sizes. For the other measurements, see [`workers`].

mod engine;
mod fake_docker;
mod figures;
mod simulated;
mod test_cluster;
mod workers;
mod workload;

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, JacodOptions, LockError, need};

use crate::clock::timed;
use crate::idle::wait;
use crate::process::{cpu_seconds, memory, with_children};
use crate::report::Report;
use crate::stats::median;
use crate::{Settings, progress};
use figures::{Measured, Quantity};
use test_cluster::{TestCluster, retry_jaco, start_daemons};
use workload::{REPLICAS_PER_NODE, SMALL};

/// The measurements that can run individually.
pub(crate) const MEASUREMENTS: &[&str] = &["managers", "real-workers", "simulated-workers"];
/// The daemon samples its containers once per window.
const WINDOW: Duration = Duration::from_secs(10);
/// The work for a change continues briefly after the command exits.
const AFTER_CHANGE_DELAY: Duration = Duration::from_millis(500);

/// The CPU time that the daemons used during some work, in seconds.
struct CpuUsage {
    /// The duration of the work.
    length: f64,
    leader: f64,
    followers: Vec<f64>,
}

pub(crate) fn run(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    if let Err(error) = need(&[]) {
        report.skip("(z) cluster size", format!("{error:#}"));
        return Ok(());
    }
    if settings.wants("managers") {
        measure_managers(settings, report)?;
    }
    workers::run(settings, report)
}

fn measure_managers(settings: &Settings, report: &mut Report) -> anyhow::Result<()> {
    let default = if settings.quick { "3,6" } else { "5,50" };
    let sizes = parse_sizes(&std::env::var("BENCH_NODES").unwrap_or_else(|_| default.to_owned()))?;
    let mut all = Vec::new();
    for nodes in sizes {
        let (title, mut measured) = (format!("(z) a cluster of {nodes} nodes"), Measured::new(nodes));
        progress(&format!("  {nodes} nodes"));
        let outcome = TestCluster::boot(nodes).and_then(|site| {
            measure(settings, &site, &mut measured).inspect_err(|error| {
                progress(&format!("  FAILED: {error:#}"));
                site.print_diagnostics();
            })
        });
        match outcome {
            Ok(()) => {}
            Err(error) if error.is::<LockError>() => report.skip(title, "another lab is up on this machine"),
            Err(error) => report.fail(title, format!("{error:#}")),
        }
        all.push(measured);
    }
    figures::rows(&all).into_iter().for_each(|row| report.add(row));
    Ok(())
}

/// Parses a comma-separated list of node counts, and sorts it in ascending order.
fn parse_sizes(text: &str) -> anyhow::Result<Vec<usize>> {
    let read = |word: &str| word.trim().parse::<usize>().ok().filter(|nodes| (2..=64).contains(nodes));
    let sizes: Option<Vec<usize>> = text.split(',').map(read).collect();
    let mut sizes = sizes.context("BENCH_NODES must be numbers from 2 to 64, such as 5,50")?;
    sizes.sort_unstable();
    Ok(sizes)
}

fn measure(settings: &Settings, site: &TestCluster, measured: &mut Measured) -> anyhow::Result<()> {
    // A daemon that is waiting for a shared CPU must not lose its replicas.
    let options = JacodOptions::default().set("node_down_after", "2m");
    start_daemons(site.hosts(), &options).context("starting the daemons")?;
    progress("  the daemons are running");
    let forming = site.form(site.hosts().len()).context("forming the cluster")?;
    progress(&format!("  formed in {forming:.1} s"));
    measured.add(Quantity::Forming, forming);
    start_replicas(settings, site, measured).context("starting the replicas")?;
    stay_idle(settings, site, measured).context("while idle")?;
    let follower = site.follower()?;
    change(settings, site, follower, measured).context("changing a replica")?;
    time_commands(settings, follower, measured).context("querying the status")
}

fn start_replicas(settings: &Settings, site: &TestCluster, measured: &mut Measured) -> anyhow::Result<()> {
    // Let earlier work finish first: the daemon's idle threads exit after ten seconds.
    let settling = settings.seconds(12.0, 2.0);
    // Read all daemons, because any node may be the leader afterwards.
    let memories = || read_daemons(site, |pid| with_children(pid, |pid| Ok(memory(pid)?.anonymous)));
    let (projects, replicas) = (workload::large(measured.nodes)?, measured.nodes * REPLICAS_PER_NODE);
    wait(settling);
    let before = memories()?;
    let (first_leader, follower) = (site.leader()?, site.follower()?);
    let begun = Instant::now();
    for project in &projects {
        retry_jaco(follower, &["apply", &project.jaco()])?;
    }
    site.wait_for_replicas(follower, replicas)?;
    let starting = begun.elapsed().as_secs_f64();
    progress(&format!("  {replicas} replicas run after {starting:.1} s"));
    measured.add(Quantity::Starting, starting);
    wait(settling);
    let (after, leader) = (memories()?, site.leader()?);
    if leader.number() != first_leader.number() {
        progress(&format!("  {} became the leader during the starts", leader.name()));
    }
    measured.add(Quantity::MemoryOfDaemons, after.iter().sum());
    let (before, after) = (before[leader.number() - 1], after[leader.number() - 1]);
    measured.add(Quantity::MemoryBefore, before);
    measured.add(Quantity::MemoryAfter, after);
    measured.add(Quantity::MemoryPerReplica, (after - before) * 1024.0 / replicas as f64);
    Ok(())
}

fn stay_idle(settings: &Settings, site: &TestCluster, measured: &mut Measured) -> anyhow::Result<()> {
    for _ in 0..settings.rounds(3, 1) {
        let idle = || {
            wait(WINDOW);
            Ok(())
        };
        let Some(used) = cpu_during(site, idle)? else { continue };
        let percent = |seconds: f64| seconds / used.length * 100.0;
        let (leader, follower) = (percent(used.leader), percent(median(&used.followers)));
        progress(&format!("  idle: the leader {leader:.2} % of a core, a follower {follower:.2} %"));
        measured.add(Quantity::IdleLeader, leader);
        measured.add(Quantity::IdleLeaderPerNode, leader / measured.nodes as f64);
        measured.add(Quantity::IdleFollower, follower);
        measured.add(Quantity::IdleDaemons, leader + percent(used.followers.iter().sum()));
    }
    Ok(())
}

/// The replica and the command run on a follower, so the leader's CPU time covers only its work as the leader.
fn change(settings: &Settings, site: &TestCluster, follower: &Host, measured: &mut Measured) -> anyhow::Result<()> {
    let idle_share = measured.mean(Quantity::IdleLeader).context("the leader changed in every idle window")? / 100.0;
    let apply = |value: usize| -> anyhow::Result<f64> {
        let project = workload::small(follower.name(), value)?;
        let span = timed(follower, &format!("jaco apply {} --wait --timeout 1m", project.jaco()))?;
        wait(AFTER_CHANGE_DELAY);
        Ok(span.seconds() * 1e3)
    };
    apply(0)?;
    for round in 1..=settings.pairs(9, 2) {
        let mut took = 0.0;
        let work = || {
            took = apply(round)?;
            Ok(())
        };
        let Some(used) = cpu_during(site, work)? else { continue };
        let leader = (used.leader - idle_share * used.length) * 1e3;
        progress(&format!("  change {round}: {took:.0} ms, and {leader:.1} ms of leader CPU time"));
        measured.add(Quantity::Apply, took);
        measured.add(Quantity::LeaderPerChange, leader);
    }
    ensure!(measured.mean(Quantity::Apply).is_some(), "the leader changed in every round");
    Ok(())
}

fn time_commands(settings: &Settings, follower: &Host, measured: &mut Measured) -> anyhow::Result<()> {
    let of_small = format!("jaco status {SMALL}");
    let commands = [
        (Quantity::StatusOfAll, "jaco status"),
        (Quantity::StatusOfSmall, of_small.as_str()),
        (Quantity::Client, "jaco --version"),
    ];
    for _ in 0..settings.pairs(9, 2) {
        for (quantity, command) in commands {
            measured.add(quantity, timed(follower, command)?.seconds() * 1e3);
        }
    }
    Ok(())
}

/// Runs `work`, and returns the CPU time that the daemons used meanwhile; `None` if the leader changed.
fn cpu_during(site: &TestCluster, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<Option<CpuUsage>> {
    let leader = site.leader()?;
    let before = read_daemons(site, |pid| with_children(pid, cpu_seconds))?;
    let begun = Instant::now();
    work()?;
    let after = read_daemons(site, |pid| with_children(pid, cpu_seconds))?;
    let length = begun.elapsed().as_secs_f64();
    if site.leader()?.number() != leader.number() {
        progress(&format!("  round excluded: {} lost leadership", leader.name()));
        return Ok(None);
    }
    let mut followers: Vec<f64> = after.iter().zip(&before).map(|(after, before)| after - before).collect();
    let leader = followers.remove(leader.number() - 1);
    Ok(Some(CpuUsage { length, leader, followers }))
}

/// Reads a metric of each daemon's process, in host order.
fn read_daemons(site: &TestCluster, read: impl Fn(u32) -> anyhow::Result<f64>) -> anyhow::Result<Vec<f64>> {
    site.hosts().iter().map(|host| read(host.jacod().pid()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_sorted_and_must_fit_a_lab() {
        assert_eq!(parse_sizes("50, 5").unwrap(), [5, 50]);
        for text in ["", "1", "5,65", "5,many"] {
            assert!(parse_sizes(text).is_err(), "{text}");
        }
    }
}
