//! Tests that the replicas of a failed host are rescheduled to other hosts.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{announce, eventually, repeats};

use super::Rig;
use crate::support::cluster::{Cluster, DOWN_AFTER, options};
use crate::support::workload::{answers, ask, containers, deploy, engines_agree, spread};
use crate::support::writers::while_writing;

/// Once a node is down, its replicas must be running elsewhere within this time.
const REPLACED: Duration = Duration::from_secs(5);

/// The maximum time for which the loss of a node may block writes.
const NO_WRITE: Duration = Duration::from_secs(5);

/// Timeout for steps without a specific limit.
const LONG: Duration = Duration::from_secs(60);

/// A killed host is reported as unreachable and then as down, and its replicas are rescheduled. When it returns, the
/// replicas are rebalanced.
pub(crate) fn replicas_of_a_killed_host_run_elsewhere(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let followers: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let (victim, witness) = (followers[0], followers[1]);
    deploy(cluster.host(witness), "web", 6)?;
    spread(cluster.host(witness), "web", 6, &[1, 2, 3], LONG)?;
    for number in 1..=3 {
        served(rig, &cluster, number)?;
    }
    let took = kill_and_see(&cluster, victim, witness, 6)?;
    announce(&format!("host killed: unreachable, down, replaced after {took:.2?} (bar {:?})", DOWN_AFTER + REPLACED));

    let mut left: Vec<usize> = vec![leader, witness];
    left.sort_unstable();
    for number in &left {
        answers(rig.lab(), cluster.host(*number), "web", Duration::from_secs(10))?;
    }
    let begin = Instant::now();
    revive(&cluster, victim)?;
    cluster.node_becomes(witness, victim, &["ready"], LONG)?;
    let ready = begin.elapsed();
    // Containers that were replaced elsewhere are removed before the node becomes ready.
    let own = containers(cluster.host(victim), "web")?;
    let placed = crate::support::workload::placement(cluster.host(witness), "web")?;
    let wanted = placed.get(cluster.host(victim).name()).cloned().unwrap_or_default();
    for name in own.iter().filter(|name| !wanted.contains(name)) {
        // The replica may be getting rescheduled to that host right now.
        let replica = cluster.host(witness).jaco_json(&["get", "replica", name])?;
        ensure!(replica["host"] == cluster.host(victim).name(), "ready, and still runs {name}: {replica}");
    }
    spread(cluster.host(witness), "web", 6, &[1, 2, 3], LONG)?;
    announce(&format!("host booted: ready after {ready:.2?}, level after {:.2?}", begin.elapsed()));
    engines_agree(cluster.host(witness), &cluster.hosts(&[1, 2, 3]), "web", LONG)?;
    cluster.settled(&[1, 2, 3])
}

/// Checks that a host's ingress serves every request, although most replicas are on other hosts.
fn served(rig: &Rig, cluster: &Cluster<'_>, number: usize) -> anyhow::Result<()> {
    const REQUESTS: usize = 30;
    let host = cluster.host(number);
    answers(rig.lab(), host, "web", Duration::from_secs(10))?;
    let statuses = (0..REQUESTS).map(|_| ask(rig.lab(), host, "web").map(|reply| reply.status));
    let statuses = statuses.collect::<anyhow::Result<Vec<u16>>>()?;
    let good = statuses.iter().filter(|status| **status == 200).count();
    ensure!(good == REQUESTS, "{} answered {good} of {REQUESTS} requests well: {statuses:?}", host.name());
    Ok(())
}

/// Kills a host. Returns how long it took until the host was unreachable, until it was down, and until its replicas
/// were replaced.
fn kill_and_see(
    cluster: &Cluster<'_>,
    victim: usize,
    witness: usize,
    replicas: usize,
) -> anyhow::Result<[Duration; 3]> {
    let begin = Instant::now();
    cluster.host(victim).kill()?;
    cluster.node_becomes(witness, victim, &["unreachable"], DOWN_AFTER + Duration::from_secs(2))?;
    let unreachable = begin.elapsed();
    cluster.node_becomes(witness, victim, &["down"], DOWN_AFTER + REPLACED)?;
    let down = begin.elapsed();
    ensure!(unreachable >= Duration::from_secs(2), "unreachable after {unreachable:?}: too hasty");
    ensure!(down >= DOWN_AFTER.saturating_sub(Duration::from_secs(1)), "down after {down:?}: too hasty");
    let left: Vec<usize> = (1..=3).filter(|number| *number != victim).collect();
    let bar = (DOWN_AFTER + REPLACED).saturating_sub(begin.elapsed());
    spread(cluster.host(witness), "web", replicas, &left, bar)?;
    Ok([unreachable, down, begin.elapsed()])
}

fn revive(cluster: &Cluster<'_>, number: usize) -> anyhow::Result<()> {
    cluster.host(number).boot()?;
    cluster.host(number).start_jacod(&options()).map(|_| ())
}

/// Kills the leader and then a follower while clients write on all hosts. The soak run also kills the third host. The
/// replicas are rescheduled, no acknowledged write is lost, and all nodes are ready again afterward.
pub(crate) fn hosts_are_killed_in_turn(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let all = cluster.hosts(&[1, 2, 3]);
    deploy(cluster.host(1), "web", 3)?;
    let (times, report) = while_writing(&all, || {
        let (mut times, mut left) = (Vec::new(), vec![1, 2, 3]);
        for round in 0..repeats(2, 3) {
            let leader = cluster.leader(&[1, 2, 3])?;
            let position = left.iter().position(|host| (*host == leader) == (round == 0)).unwrap_or(0);
            times.push(kill_and_revive(&cluster, left.remove(position))?);
        }
        Ok(times)
    })?;
    announce(&format!("killed (whether it led, time until replaced): {times:.2?}"));
    announce(&report.summary());
    report.check(&all)?;
    let gap = report.longest_gap();
    ensure!(gap <= NO_WRITE, "no write was accepted for {gap:.2?}");
    engines_agree(cluster.host(1), &all, "web", LONG)
}

fn kill_and_revive(cluster: &Cluster<'_>, victim: usize) -> anyhow::Result<(bool, Duration)> {
    let witness = victim % 3 + 1;
    let left: Vec<usize> = (1..=3).filter(|number| *number != victim).collect();
    let led = cluster.leader(&[1, 2, 3])? == victim;
    let begin = Instant::now();
    cluster.host(victim).kill()?;
    // A new leader waits a full period before it marks a node as down.
    let grace = if led { Duration::from_secs(5) } else { Duration::ZERO };
    spread(cluster.host(witness), "web", 3, &left, DOWN_AFTER + REPLACED + grace)?;
    let replaced = begin.elapsed();
    revive(cluster, victim)?;
    cluster.settled(&[1, 2, 3])?;
    spread(cluster.host(witness), "web", 3, &[1, 2, 3], LONG)?;
    Ok((led, replaced))
}

/// A deletion lists the containers on a failed host and does not wait for them. They are removed when the host returns.
pub(crate) fn a_deletion_does_not_wait_for_a_dead_host(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    deploy(cluster.host(1), "web", 3)?;
    spread(cluster.host(1), "web", 3, &[1, 2, 3], LONG)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let victim = leader % 3 + 1;
    cluster.host(victim).kill()?;
    let output = cluster.host(leader).jaco(&["delete", "web", "--wait", "--timeout", "60s"])?;
    let text = format!("{}\n{}\n{}", output.status, output.stdout, output.stderr);
    ensure!(output.status == 0 && output.stderr.contains(&format!("is on host{victim}, which is down")), "{text}");
    revive(&cluster, victim)?;
    eventually(LONG, "the host that is back has removed its container", || {
        let left = containers(cluster.host(victim), "web").map_err(|error| format!("{error:#}"))?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
}
