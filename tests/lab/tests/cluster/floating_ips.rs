//! Tests that floating IPs stay on one healthy node. Host 4 is the client, because the switch has no IPv6 address.

use std::net::IpAddr;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Host, JacodOptions, Traffic, announce, eventually, pause, try_get};

use super::Rig;
use crate::support::cluster::{Cluster, cluster_status, expect_error};
use crate::support::workload::{deploy, wait_for_ingress, wait_for_spread};

const NODES: [usize; 3] = [1, 2, 3];
const CLIENT: usize = 4;
/// The maximum time from the holder's power failure to the next response.
const MAX_OUTAGE: Duration = Duration::from_secs(5);
/// Longer than the lifetime of an address that is not renewed.
const QUORUM_LOSS: Duration = Duration::from_secs(8);
/// Timeout for steps without a specific limit.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// Blocks the API and Raft, but not ARP, neighbor discovery or the mesh.
const BLOCK_RAFT: &str = "echo 'table inet no_quorum { chain input { type filter hook input priority -10; \
                          iifname eth0 tcp dport 7000-7001 drop; }; }' | nft --file -";
const UNBLOCK_RAFT: &str = "nft add table inet no_quorum; nft delete table inet no_quorum";

struct Scene<'a> {
    cluster: Cluster<'a>,
    options: JacodOptions,
    addresses: [IpAddr; 2],
}

/// An IPv4 and an IPv6 address survive planned moves, a lost quorum, a partition, a killed daemon and a power failure.
pub(crate) fn floating_ips_stay_on_one_healthy_node(rig: &mut Rig) -> anyhow::Result<()> {
    let hosts = &rig.lab().hosts()[..CLIENT];
    let ipv6 = |host: &Host| format!("fd00::{}/64 dev eth0", host.number());
    for host in hosts {
        let enable = "sysctl -w net.ipv6.conf.eth0.disable_ipv6=0";
        shell(host, &format!("{enable}; ip address replace {} nodad", ipv6(host)))?;
    }
    let result = run(rig);
    // The rig does not undo these changes for the next case.
    for host in hosts.iter().filter(|host| host.is_running()) {
        shell(host, &format!("{UNBLOCK_RAFT}; ip address delete {}", ipv6(host)))?;
    }
    result
}

fn shell(host: &Host, script: &str) -> anyhow::Result<String> {
    host.run(&["sh", "-ec", script])?.ok()
}

fn run(rig: &Rig) -> anyhow::Result<()> {
    // The replicas stay where they are, so that only the addresses move.
    let options = JacodOptions::default().set("node_down_after", "60s").set("default_monitor", "1s");
    let cluster = Cluster::form_with(rig.lab(), NODES.len(), &options)?;
    deploy(cluster.host(1), "web", 3)?;
    wait_for_spread(cluster.host(1), "web", 3, &NODES, STEP_TIMEOUT)?;
    for host in cluster.hosts(&NODES) {
        wait_for_ingress(rig.lab(), host, "web", STEP_TIMEOUT)?;
    }
    let [a, b, c, _] = cluster.host(1).address().octets();
    let scene = Scene { cluster, options, addresses: [[a, b, c, 100].into(), "fd00::100".parse()?] };
    scene.add().context("adding the addresses")?;
    for node in [2, 3, 1] {
        scene.under_load(|| scene.move_to(node)).with_context(|| format!("a planned move to host{node}"))?;
    }
    scene.lose_quorum(1).context("a lost quorum")?;
    scene.partition(2).context("a partition")?;
    scene.kill_daemon(3).context("a killed daemon")?;
    scene.cut_power_of_leader().context("a power failure")
}

impl Scene<'_> {
    fn add(&self) -> anyhow::Result<()> {
        let host = self.cluster.host(2);
        for used in [self.cluster.host(CLIENT).address().to_string(), format!("fd00::{CLIENT}")] {
            expect_error(host, &["floating-ip", "add", &used], 7, &["name_conflict"])?;
        }
        for address in self.addresses {
            host.jaco_json(&["floating-ip", "add", &address.to_string()])?;
        }
        let status = host.jaco_json(&["status"])?;
        ensure!(status["floating_ips"].as_array().map(Vec::len) == Some(2), "{status}");
        self.wait_until_served(Instant::now()).map(drop)
    }

    /// Retries, because a node that has just returned is not yet a candidate.
    fn move_to(&self, node: usize) -> anyhow::Result<()> {
        let host = self.cluster.host(node);
        for address in self.addresses {
            eventually(STEP_TIMEOUT, &format!("{address} moves to host{node}"), || {
                let moved = host.jaco_json(&["floating-ip", "move", &address.to_string(), host.name()]);
                moved.map_err(|error| format!("{error:#}"))
            })?;
        }
        self.wait_for_owners("only the new holder has the addresses", |owners| owners == [node])
    }

    fn lose_quorum(&self, holder: usize) -> anyhow::Result<()> {
        let hosts = self.cluster.hosts(&NODES);
        self.under_load(|| {
            hosts.iter().try_for_each(|host| shell(host, BLOCK_RAFT).map(drop))?;
            let begin = Instant::now();
            while begin.elapsed() < QUORUM_LOSS {
                let owners = self.owners()?;
                ensure!(owners.iter().all(|owners| *owners == [holder]), "the addresses are on {owners:?}");
                pause();
            }
            let status = cluster_status(self.cluster.host(holder))?;
            ensure!(status["quorum"] == false, "there is still a quorum: {status}");
            Ok(())
        })?;
        hosts.iter().try_for_each(|host| shell(host, UNBLOCK_RAFT).map(drop))?;
        self.cluster.wait_ready(&NODES)
    }

    fn partition(&self, holder: usize) -> anyhow::Result<()> {
        let (network, host) = (self.cluster.lab.network(), self.cluster.host(holder));
        self.move_to(holder)?;
        network.isolate(host)?;
        self.wait_for_owners("both sides have the addresses", |owners| owners.len() == 2)?;
        network.plug_in(host)?;
        self.wait_for_failover("partition healed", holder)?;
        self.cluster.wait_ready(&NODES)
    }

    fn kill_daemon(&self, holder: usize) -> anyhow::Result<()> {
        self.move_to(holder)?;
        self.cluster.host(holder).jacod().kill9()?;
        self.wait_for_failover("jacod killed", holder)?;
        self.cluster.host(holder).start_jacod(&self.options)?;
        self.cluster.wait_ready(&NODES)?;
        self.wait_for_failover("jacod restarted", holder)
    }

    fn cut_power_of_leader(&self) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&NODES)?;
        self.move_to(leader)?;
        self.wait_until_served(Instant::now())?;
        let begin = Instant::now();
        self.cluster.host(leader).kill()?;
        let outages = self.wait_until_served(begin)?;
        announce(&format!("leader and holder lost power: IPv4, IPv6 served after {outages:.2?} (bar {MAX_OUTAGE:?})"));
        ensure!(outages.iter().all(|outage| *outage <= MAX_OUTAGE), "no response for {outages:.2?}");
        for address in self.addresses {
            self.cluster.host(leader % 3 + 1).jaco_json(&["floating-ip", "remove", &address.to_string()])?;
        }
        self.wait_for_owners("the removed addresses are released", <[usize]>::is_empty)
    }

    /// Fails if any request to either address fails during `work`.
    fn under_load(&self, work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let start = |address: IpAddr| Traffic::start(2, (address, 80).into(), "web.test", "/");
        let traffic = self.cluster.host(CLIENT).inside(|| self.addresses.map(start))?;
        let result = self.wait_until_served(Instant::now()).and_then(|_| work());
        let [ipv4, ipv6] = traffic.map(Traffic::stop_and_check);
        result.and(ipv4.context("IPv4")).and(ipv6.context("IPv6")).map(drop)
    }

    /// Returns the time from `begin` to each address's first response. The requests overlap, so that the result does
    /// not depend on when a client sends its SYN again.
    fn wait_until_served(&self, begin: Instant) -> anyhow::Result<[Duration; 2]> {
        let times = [OnceLock::<Duration>::new(), OnceLock::new()];
        let pending = || self.addresses.into_iter().zip(&times).filter(|(_, time)| time.get().is_none());
        self.cluster.host(CLIENT).inside(|| {
            std::thread::scope(|scope| {
                while pending().count() > 0 && begin.elapsed() < STEP_TIMEOUT {
                    for (address, time) in pending() {
                        scope.spawn(move || {
                            if try_get((address, 80).into(), "web.test", "/", 200).is_ok() {
                                time.get_or_init(|| begin.elapsed());
                            }
                        });
                    }
                    pause();
                }
            });
        })?;
        let [ipv4, ipv6] = times.map(OnceLock::into_inner);
        Ok([ipv4.context("no response over IPv4")?, ipv6.context("no response over IPv6")?])
    }

    fn wait_for_failover(&self, event: &str, old: usize) -> anyhow::Result<()> {
        let begin = Instant::now();
        self.wait_for_owners("one other node has each address", |owners| owners.len() == 1 && owners != [old])?;
        announce(&format!("{event}: each address is on one node after {:.2?}", begin.elapsed()));
        self.wait_until_served(begin).map(drop)
    }

    fn wait_for_owners(&self, what: &str, holds: impl Fn(&[usize]) -> bool) -> anyhow::Result<()> {
        eventually(STEP_TIMEOUT, what, || {
            let owners = self.owners().map_err(|error| format!("{error:#}"))?;
            if owners.iter().all(|owners| holds(owners)) { Ok(()) } else { Err(format!("they are on {owners:?}")) }
        })
    }

    /// Returns, for each address, the running hosts whose kernel has it.
    fn owners(&self) -> anyhow::Result<[Vec<usize>; 2]> {
        let mut owners = [Vec::new(), Vec::new()];
        for host in self.cluster.hosts(&NODES).into_iter().filter(|host| host.is_running()) {
            let listed = host.run(&["ip", "-oneline", "address", "show"])?.ok()?;
            for (address, owners) in self.addresses.iter().zip(&mut owners) {
                owners.extend(listed.contains(&format!(" {address}/")).then_some(host.number()));
            }
        }
        Ok(owners)
    }
}
