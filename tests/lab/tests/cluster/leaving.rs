//! Tests draining, uncordoning and removing nodes.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, announce, eventually};

use super::Rig;
use crate::support::cluster::{Cluster, cluster_status, expect_error, join};
use crate::support::workload::{containers, deploy, placement, wait_for_containers, wait_for_ingress, wait_for_spread};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// A removed node must finish its cleanup within this time.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

/// A drained node runs no replicas, and none are scheduled on it until it is uncordoned.
pub(crate) fn a_node_is_drained_and_uncordoned(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (first, drained) = (cluster.host(1), cluster.host(3));
    deploy(first, "web", 3)?;
    wait_for_spread(first, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    wait_for_ingress(rig.lab(), first, "web", Duration::from_secs(10))?;
    let begin = Instant::now();
    first.jaco(&["node", "drain", "host3"])?.ok()?;
    announce(&format!("drained after {:.2?}", begin.elapsed()));
    // The command returns once no replica is assigned to the node, so the last container may still be stopping.
    eventually(Duration::from_secs(12), "the drained node runs nothing", || {
        let left = containers(drained, "web").map_err(|error| format!("{error:#}"))?;
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })?;
    announce(&format!("empty after {:.2?}", begin.elapsed()));
    let states = ["draining"];
    cluster.wait_for_node(2, 3, &states, Duration::from_secs(5))?;
    deploy(first, "more", 4)?;
    ensure!(!placement(first, "more")?.contains_key("host3"), "a drained node was given a replica");
    expect_error(first, &["node", "drain", "nobody"], 4, &["node_not_found"])?;
    cluster.host(2).jaco(&["node", "uncordon", "host3"])?.ok()?;
    cluster.wait_ready(&[1, 2, 3])?;
    wait_for_spread(first, "more", 4, &[1, 2, 3], STEP_TIMEOUT)?;
    wait_for_containers(first, &cluster.hosts(&[1, 2, 3]), "more", STEP_TIMEOUT)
}

/// A removed node cleans up by itself, and can rejoin as a new node.
pub(crate) fn a_node_leaves_and_joins_again(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (first, leaver) = (cluster.host(1), cluster.host(3));
    deploy(first, "web", 3)?;
    wait_for_spread(first, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    let response = first.jaco_json(&["node", "remove", "host3"])?;
    ensure!(
        response["hostname"] == "host3" && response["removed"] == true && response["forced"] == false,
        "{response}"
    );
    ensure!(response["migrated"].as_array().is_some_and(|all| all.len() == 1), "{response}");
    wait_for_cleanup(leaver)?;
    cluster.wait_ready(&[1, 2])?;
    wait_for_spread(first, "web", 3, &[1, 2], STEP_TIMEOUT)?;
    let audit = first.jaco(&["audit", "--type", "node_remove"])?.ok()?;
    ensure!(audit.contains("host3"), "no audit event: {audit}");
    expect_error(first, &["node", "remove", "host3"], 4, &["node_not_found"])?;

    let token = cluster.token(2, &[])?;
    join(leaver, cluster.host(2), &token)?.ok()?;
    cluster.wait_ready(&[1, 2, 3])?;
    wait_for_spread(first, "web", 3, &[1, 2, 3], STEP_TIMEOUT).map(|_| ())
}

/// Waits until a removed node has no cluster state, containers or networks left.
fn wait_for_cleanup(host: &Host) -> anyhow::Result<()> {
    let begin = Instant::now();
    eventually(CLEANUP_TIMEOUT, &format!("{} has cleaned up after its removal", host.name()), || {
        let status = cluster_status(host).map_err(|error| format!("{error:#}"))?;
        if status["initialized"] != false {
            return Err(status.to_string());
        }
        let left = |arguments: &[&str]| host.docker(arguments).map_err(|error| format!("{error:#}"));
        let containers = left(&["ps", "--all", "--quiet", "--filter", "label=jaco.cluster_id"])?;
        let networks = left(&["network", "ls", "--quiet", "--filter", "label=jaco.cluster_id"])?;
        if containers.is_empty() && networks.is_empty() {
            Ok(())
        } else {
            Err(format!("containers {containers:?}, networks {networks:?}"))
        }
    })?;
    announce(&format!("{} was clean {:.2?} after its removal", host.name(), begin.elapsed()));
    Ok(())
}

/// The leader transfers leadership and is removed. Then the same happens to the only voter of a two-node cluster.
pub(crate) fn the_leader_can_leave(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let left: Vec<usize> = (1..=3).filter(|number| *number != leader).collect();
    let name = format!("host{leader}");
    cluster.host(left[0]).jaco(&["node", "remove", &name])?.ok().with_context(|| format!("{name}, which leads"))?;
    wait_for_cleanup(cluster.host(leader))?;
    cluster.wait_ready(&left)?;
    // One of the two remaining nodes is the only voter. The other node is promoted before the voter is removed.
    let leader = cluster.leader(&left)?;
    let last: Vec<usize> = left.iter().copied().filter(|number| *number != leader).collect();
    let name = format!("host{leader}");
    cluster.host(last[0]).jaco(&["node", "remove", &name])?.ok().with_context(|| format!("{name}, the only voter"))?;
    cluster.wait_ready(&last)?;
    deploy(cluster.host(last[0]), "web", 1).map(|_| ())
}

/// The first log entries name only the first node. A new node that has only those entries must still accept entries
/// from the current leader, or it would never receive the rest.
pub(crate) fn a_node_joins_after_the_founder_has_left(rig: &mut Rig) -> anyhow::Result<()> {
    /// More entries than a leader sends in one batch.
    const ENTRIES: usize = 350;
    let cluster = rig.cluster(1)?;
    let founder = cluster.host(1);
    let script = format!("for number in $(seq {ENTRIES}); do jaco --quiet token issue --name writer-$number; done");
    founder.run(&["sh", "-ec", &script])?.ok()?;
    cluster.add(2, 1)?;
    cluster.wait_ready(&[1, 2])?;
    cluster.host(2).jaco(&["node", "remove", "host1"])?.ok()?;
    cluster.wait_ready(&[2])?;
    cluster.add(3, 2)?;
    cluster.wait_ready(&[2, 3])
}

/// The learner knows neither the new leader nor a node that could confirm it.
pub(crate) fn a_learner_catches_up_after_its_only_known_node_was_replaced(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(2)?;
    cluster.host(2).kill()?;
    cluster.wait_for_node(1, 2, &["down"], STEP_TIMEOUT)?;
    cluster.add(3, 1)?;
    cluster.wait_for_node(1, 3, &["ready"], STEP_TIMEOUT)?;
    cluster.host(3).jaco(&["node", "remove", "host1"])?.ok()?;
    revive(&cluster, 2)?;
    cluster.wait_ready(&[2, 3])
}

/// A dead node is removed with `--force`. When it returns, it learns that it was removed.
pub(crate) fn a_dead_node_is_removed_by_force(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let first = cluster.host(1);
    deploy(first, "web", 3)?;
    wait_for_spread(first, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    cluster.host(3).kill()?;
    cluster.wait_for_node(1, 3, &["down"], Duration::from_secs(20))?;
    let response = first.jaco_json(&["node", "remove", "host3", "--force"])?;
    ensure!(response["removed"] == true && response["forced"] == true, "{response}");
    cluster.wait_ready(&[1, 2])?;
    wait_for_spread(first, "web", 3, &[1, 2], STEP_TIMEOUT)?;
    // The booted node learns that it was removed, and cleans up.
    revive(&cluster, 3)?;
    wait_for_cleanup(cluster.host(3))?;
    let token = cluster.token(1, &[])?;
    join(cluster.host(3), first, &token)?.ok()?;
    cluster.wait_ready(&[1, 2, 3])
}

fn revive(cluster: &Cluster<'_>, number: usize) -> anyhow::Result<()> {
    cluster.host(number).boot()?;
    cluster.host(number).start_jacod(&crate::support::cluster::options()).map(|_| ())
}
