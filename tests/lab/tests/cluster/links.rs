//! Tests lossy and slow links, and a node that changes its address.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::ensure;
use jaco_lab::{Capability, Host, JacodOptions, announce, eventually, need};

use super::Rig;
use crate::support::cluster::{Cluster, cluster_status, nodes, options};
use crate::support::workload::{apply, idle_project};
use crate::support::writers::{sleep_for, while_writing};

/// The percentage of frames dropped at each end of a link.
const LOSS_PERCENT: u8 = 3;

/// How long the links stay degraded.
const FAULT_PERIOD: Duration = Duration::from_secs(10);

/// The maximum time for which degraded links may block writes.
const MAX_WRITE_GAP: Duration = Duration::from_secs(5);

/// All links drop frames. No acknowledged write is lost, and no node is marked down.
pub(crate) fn writes_go_on_over_lossy_links(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    check_degraded_links(&cluster, &format!("{LOSS_PERCENT} % lost at each end"), || {
        cluster.hosts(&[1, 2, 3]).iter().try_for_each(|host| rig.lab().network().loss(host, LOSS_PERCENT))
    })
}

/// All links delay frames. No acknowledged write is lost, and no node is marked down.
pub(crate) fn writes_go_on_over_slow_links(rig: &mut Rig) -> anyhow::Result<()> {
    need(&[Capability::Netem])?;
    let cluster = rig.cluster(3)?;
    let delay = Duration::from_millis(20);
    check_degraded_links(&cluster, "20 ms at each end", || {
        cluster.hosts(&[1, 2, 3]).iter().try_for_each(|host| rig.lab().network().delay(host, delay))
    })
}

fn check_degraded_links(
    cluster: &Cluster<'_>,
    what: &str,
    degrade: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let before = cluster.leader(&[1, 2, 3])?;
    let downs = count_downs(cluster)?;
    let (after, report) = while_writing(&cluster.hosts(&[1, 2, 3]), || {
        degrade()?;
        sleep_for(FAULT_PERIOD);
        cluster.leader(&[1, 2, 3])
    })?;
    announce(&format!("{what}: led by host{before}, then host{after}; {}", report.summary()));
    ensure!(count_downs(cluster)? == downs, "{what}: a node was called down");
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    let gap = report.longest_gap();
    ensure!(gap <= MAX_WRITE_GAP, "{what}: no write was accepted for {gap:.2?}");
    Ok(())
}

fn count_downs(cluster: &Cluster<'_>) -> anyhow::Result<usize> {
    let events = cluster.host(1).jaco_json(&["audit", "--type", "node_down"])?;
    Ok(events.as_array().map_or(0, Vec::len))
}

/// A node restarts at a new address, and all other nodes find it there. It then counts toward the quorum when the
/// leader is killed, and new nodes can join through it.
pub(crate) fn a_node_moves_to_another_address(rig: &mut Rig) -> anyhow::Result<()> {
    let cluster = rig.cluster(3)?;
    let leader = cluster.leader(&[1, 2, 3])?;
    let (moving, third) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let ((), report) = while_writing(&cluster.hosts(&[leader, third]), || {
        sleep_for(Duration::from_secs(1));
        let begin = Instant::now();
        let address = change_address(cluster.host(moving), &options())?;
        for number in 1..=3 {
            wait_for_address(cluster.host(number), moving, address)?;
        }
        cluster.wait_ready(&[1, 2, 3])?;
        announce(&format!("found at its new address {:.2?} after it was stopped", begin.elapsed()));
        Ok(())
    })?;
    announce(&report.summary());
    report.check(&cluster.hosts(&[1, 2, 3]))?;
    let gap = report.longest_gap();
    ensure!(gap <= MAX_WRITE_GAP, "no write was accepted for {gap:.2?}");

    // Without the leader, the quorum depends on the readdressed node.
    let begin = Instant::now();
    cluster.host(leader).jacod().kill9()?;
    apply(cluster.host(moving), &idle_project("moved")?)?;
    announce(&format!("without the old leader it serves a write after {:.2?}", begin.elapsed()));
    cluster.host(leader).start_jacod(&options())?;
    cluster.wait_ready(&[1, 2, 3])?;
    // A new node joins through the readdressed node, at its new address.
    let joiner = rig.lab().host(4);
    joiner.start_jacod(&options())?;
    let peer = format!("{}:7000", other_address(cluster.host(moving)));
    let token = cluster.token(moving, &[])?;
    joiner.jaco(&["node", "join", "--no-systemd-enable", "--peer", &peer, "--token", &token])?.ok()?;
    cluster.wait_ready(&[1, 2, 3, 4])
}

/// Returns an unused address in the switch's subnet.
fn other_address(host: &Host) -> Ipv4Addr {
    let [a, b, c, d] = host.address().octets();
    Ipv4Addr::new(a, b, c, d + 100)
}

/// Restarts a host's daemon, bound to a different address.
pub(crate) fn change_address(host: &Host, options: &JacodOptions) -> anyhow::Result<Ipv4Addr> {
    let address = other_address(host);
    host.jacod().stop()?;
    host.run(&["ip", "address", "add", &format!("{address}/24"), "dev", "eth0"])?.ok()?;
    let [listen, cluster] = [7000, 7001].map(|port| format!("{address}:{port}"));
    host.start_jacod(&options.clone().set("listen_addr", &listen).set("cluster_addr", &cluster))?;
    Ok(address)
}

/// Waits until a host knows a node's new address.
pub(crate) fn wait_for_address(observer: &Host, moved: usize, address: Ipv4Addr) -> anyhow::Result<()> {
    let (name, wanted) = (format!("host{moved}"), address.to_string());
    eventually(Duration::from_secs(20), &format!("{} knows {name} at {address}", observer.name()), || {
        let status = cluster_status(observer).map_err(|error| format!("{error:#}"))?;
        let is_known =
            nodes(&status).iter().any(|node| node["hostname"] == name.as_str() && node["address"] == wanted.as_str());
        if is_known { Ok(()) } else { Err(status.to_string()) }
    })
}
