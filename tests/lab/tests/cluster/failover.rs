//! Tests that the replicas of a failed host are rescheduled to other hosts.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{announce, eventually, repeats};

use super::Rig;
use crate::support::cluster::{Cluster, DOWN_AFTER, options};
use crate::support::workload::{
    containers, deploy, send_request, wait_for_containers, wait_for_ingress, wait_for_spread,
};
use crate::support::writers::while_writing;

/// Once a node is down, its replicas must be running elsewhere within this time.
const RESCHEDULE_TIMEOUT: Duration = Duration::from_secs(5);

/// The maximum time for which the loss of a node may block writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(5);

/// Timeout for steps without a specific limit.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A killed host is reported as unreachable and then as down, and its replicas are rescheduled. When it returns, the
/// replicas are rebalanced.
pub(crate) fn replicas_of_a_killed_host_run_elsewhere(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let followers: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let (victim, witness) = (followers[0], followers[1]);
    deploy(cluster.host(witness), "web", 6)?;
    wait_for_spread(cluster.host(witness), "web", 6, &[1, 2, 3], STEP_TIMEOUT)?;
    for number in 1..=3 {
        check_ingress(rig, &cluster, number)?;
    }
    let took = kill_and_measure(&cluster, victim, witness, 6)?;
    announce(&format!(
        "host killed: unreachable, down, replaced after {took:.2?} (bar {:?})",
        DOWN_AFTER + RESCHEDULE_TIMEOUT
    ));

    let mut left: Vec<usize> = vec![leader, witness];
    left.sort_unstable();
    for number in &left {
        wait_for_ingress(rig.lab(), cluster.host(*number), "web", Duration::from_secs(10))?;
    }
    let begin = Instant::now();
    revive(&cluster, victim)?;
    cluster.wait_for_node(witness, victim, &["ready"], STEP_TIMEOUT)?;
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
    wait_for_spread(cluster.host(witness), "web", 6, &[1, 2, 3], STEP_TIMEOUT)?;
    announce(&format!("host booted: ready after {ready:.2?}, level after {:.2?}", begin.elapsed()));
    wait_for_containers(cluster.host(witness), &cluster.hosts(&[1, 2, 3]), "web", STEP_TIMEOUT)?;
    cluster.wait_ready(&[1, 2, 3])
}

/// Checks that a host's ingress serves every request, although most replicas are on other hosts.
fn check_ingress(rig: &Rig, cluster: &Cluster<'_>, number: usize) -> anyhow::Result<()> {
    const REQUESTS: usize = 30;
    let host = cluster.host(number);
    wait_for_ingress(rig.lab(), host, "web", Duration::from_secs(10))?;
    let statuses = (0..REQUESTS).map(|_| send_request(rig.lab(), host, "web").map(|reply| reply.status));
    let statuses = statuses.collect::<anyhow::Result<Vec<u16>>>()?;
    let good = statuses.iter().filter(|status| **status == 200).count();
    ensure!(good == REQUESTS, "{} answered {good} of {REQUESTS} requests well: {statuses:?}", host.name());
    Ok(())
}

/// Kills a host. Returns how long it took until the host was unreachable, until it was down, and until its replicas
/// were replaced.
fn kill_and_measure(
    cluster: &Cluster<'_>,
    victim: usize,
    witness: usize,
    replicas: usize,
) -> anyhow::Result<[Duration; 3]> {
    let begin = Instant::now();
    cluster.host(victim).kill()?;
    cluster.wait_for_node(witness, victim, &["unreachable"], DOWN_AFTER + Duration::from_secs(2))?;
    let unreachable = begin.elapsed();
    cluster.wait_for_node(witness, victim, &["down"], DOWN_AFTER + RESCHEDULE_TIMEOUT)?;
    let down = begin.elapsed();
    ensure!(unreachable >= Duration::from_secs(2), "unreachable after {unreachable:?}: too hasty");
    ensure!(down >= DOWN_AFTER.saturating_sub(Duration::from_secs(1)), "down after {down:?}: too hasty");
    let left: Vec<usize> = (1..=3).filter(|number| *number != victim).collect();
    let timeout = (DOWN_AFTER + RESCHEDULE_TIMEOUT).saturating_sub(begin.elapsed());
    wait_for_spread(cluster.host(witness), "web", replicas, &left, timeout)?;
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
    ensure!(gap <= MAX_WRITE_GAP, "no write was accepted for {gap:.2?}");
    wait_for_containers(cluster.host(1), &all, "web", STEP_TIMEOUT)
}

fn kill_and_revive(cluster: &Cluster<'_>, victim: usize) -> anyhow::Result<(bool, Duration)> {
    let witness = victim % 3 + 1;
    let left: Vec<usize> = (1..=3).filter(|number| *number != victim).collect();
    let was_leader = cluster.leader(&[1, 2, 3])? == victim;
    let begin = Instant::now();
    cluster.host(victim).kill()?;
    // A new leader waits a full period before it marks a node as down.
    let grace = if was_leader { Duration::from_secs(5) } else { Duration::ZERO };
    wait_for_spread(cluster.host(witness), "web", 3, &left, DOWN_AFTER + RESCHEDULE_TIMEOUT + grace)?;
    let replaced = begin.elapsed();
    revive(cluster, victim)?;
    cluster.wait_ready(&[1, 2, 3])?;
    wait_for_spread(cluster.host(witness), "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    Ok((was_leader, replaced))
}

/// A deletion lists the containers on a failed host and does not wait for them. They are removed when the host returns.
pub(crate) fn a_deletion_does_not_wait_for_a_dead_host(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    deploy(cluster.host(1), "web", 3)?;
    wait_for_spread(cluster.host(1), "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let victim = leader % 3 + 1;
    cluster.host(victim).kill()?;
    let output = cluster.host(leader).jaco(&["delete", "web", "--wait", "--timeout", "60s"])?;
    let text = format!("{}\n{}\n{}", output.status, output.stdout, output.stderr);
    ensure!(output.status == 0 && output.stderr.contains(&format!("is on host{victim}, which is down")), "{text}");
    revive(&cluster, victim)?;
    eventually(STEP_TIMEOUT, "the host that is back has removed its container", || {
        let left = containers(cluster.host(victim), "web").map_err(|error| format!("{error:#}"))?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
}
