//! Tests quorum loss, and the loss of one node's disk.

use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::announce;

use super::Rig;
use crate::support::cluster::{cluster_status, expect_error, join, options};
use crate::support::hosts::shell;
use crate::support::workload::{
    apply, containers, deploy, idle_project, wait_for_containers, wait_for_ingress, wait_for_spread,
};

const STEP_TIMEOUT: Duration = Duration::from_secs(60);

/// Two of three hosts are killed. The third host's containers keep running, and the cluster recovers when the others
/// return.
pub(crate) fn the_cluster_recovers_when_the_quorum_returns(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let left = cluster.host(1);
    deploy(left, "web", 3)?;
    wait_for_spread(left, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    let before = containers(left, "web")?;
    for number in [2, 3] {
        cluster.host(number).kill()?;
    }
    let project = idle_project("refused")?;
    expect_error(left, &["apply", &project.jaco(), "--timeout", "30s"], 6, &["quorum_lost", "no_leader"])?;
    let status = cluster_status(left)?;
    ensure!(status["quorum"] == false, "{status}");
    // A daemon that starts without a quorum keeps its containers running.
    left.jacod().kill9()?;
    left.start_jacod(&options())?;
    wait_for_ingress(rig.lab(), left, "web", Duration::from_secs(10))?;
    ensure!(containers(left, "web")? == before, "{before:?} ran, now {:?}", containers(left, "web")?);

    let begin = Instant::now();
    rig.lab().each(|host| {
        if host.is_running() {
            return Ok(());
        }
        host.boot()?;
        host.start_jacod(&options()).map(|_| ())
    })?;
    cluster.wait_ready(&[1, 2, 3])?;
    apply(left, &idle_project("accepted")?)?;
    announce(&format!("whole and writing {:.2?} after the majority was booted", begin.elapsed()));
    expect_error(left, &["get", "deployment", "refused"], 4, &["deployment_not_found"])?;
    wait_for_spread(left, "web", 3, &[1, 2, 3], STEP_TIMEOUT)?;
    wait_for_containers(left, &cluster.hosts(&[1, 2, 3]), "web", STEP_TIMEOUT)
}

/// All nodes restart at new addresses, and a single command on one of them reconnects the cluster.
pub(crate) fn a_cluster_with_new_addresses_comes_back_by_one_command(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let moved = |number: usize| {
        format!(
            "{}.{}",
            cluster.host(number).address().to_string().rsplit_once('.').unwrap_or_default().0,
            100 + number
        )
    };
    for host in cluster.hosts(&[1, 2, 3]) {
        host.jacod().kill9()?;
    }
    for host in cluster.hosts(&[1, 2, 3]) {
        let address = moved(host.number());
        shell(host, &format!("ip address add {address}/24 dev eth0"))?;
        host.spawn_jacod(&options().set("cluster_addr", &format!("{address}:7001")))?;
    }
    for host in cluster.hosts(&[1, 2, 3]) {
        host.jacod().wait_until_up(STEP_TIMEOUT)?;
    }
    let nobody = cluster.host(2).address().to_string();
    expect_error(cluster.host(3), &["cluster", "readdress", &nobody], 6, &["unreachable"])?;
    let response = cluster.host(3).jaco_json(&["cluster", "readdress", &moved(2), &moved(3), &moved(1)])?;
    ensure!(response["found"]["host1"] == format!("{}:7001", moved(1)), "{response}");
    cluster.wait_ready(&[1, 2, 3])?;
    apply(cluster.host(1), &idle_project("accepted")?).map(drop)
}

/// A host loses its disk, is force-removed, and rejoins as a new node under its old name.
pub(crate) fn a_node_that_lost_its_disk_is_replaced(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let (first, lost) = (cluster.host(1), cluster.host(3));
    deploy(first, "web", 3)?;
    lost.kill()?;
    lost.wipe_disk()?;
    lost.boot()?;
    lost.start_jacod(&options())?;
    // The name stays in use until the old record is removed.
    let token = cluster.token(1, &[])?;
    crate::support::cluster::check_error(&join(lost, first, &token)?, 7, &["node_already_member"])?;
    cluster.wait_for_node(1, 3, &["down"], Duration::from_secs(20))?;
    first.jaco(&["node", "remove", "host3", "--force"])?.ok()?;
    // The host's images were on the lost disk.
    rig.lab().build_web_image()?;
    let begin = Instant::now();
    join(lost, first, &token)?.ok()?;
    cluster.wait_ready(&[1, 2, 3])?;
    announce(&format!("replaced after {:.2?}", begin.elapsed()));
    wait_for_spread(first, "web", 3, &[1, 2, 3], STEP_TIMEOUT).map(|_| ())
}
