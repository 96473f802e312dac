//! Tests that floating IPs and managed DNS records lead clients to a healthy node. Host 4 is the DNS server, and also the
//! client, because the switch has no IPv6 address.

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

/// The maximum time from a node's power failure to the removal of its DNS record.
const MAX_DNS_DELAY: Duration = Duration::from_secs(15);
const KNOT_CONFIG: &str = "server:\n  rundir: /run/dns\n  listen: 0.0.0.0@5300\n\
                           database:\n  storage: /run/dns\n\
                           key:\n  - id: jaco\n    algorithm: hmac-sha256\n    secret: c2VjcmV0\n\
                           acl:\n  - id: update\n    key: jaco\n    action: update\n\
                           zone:\n  - domain: example.org\n    file: /run/dns/zone\n    acl: update\n";
const ZONE: &str = "@ 60 SOA ns.invalid. admin.invalid. 1 60 60 60 60\n@ 60 NS ns.invalid.\n";

struct Scene<'a> {
    cluster: Cluster<'a>,
    options: JacodOptions,
    addresses: [IpAddr; 2],
}

/// An IPv4 and an IPv6 address survive planned moves, a lost quorum, a partition, a hung data plane, a killed daemon
/// and a power failure.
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
    scene.route_with_hook().context("an address with a hook")?;
    let _server = scene.manage_dns().context("adding a DNS name")?;
    scene.lose_quorum(1).context("a lost quorum")?;
    scene.partition(2).context("a partition")?;
    scene.hang_data_plane(1).context("a hung data plane")?;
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

    /// The client's route stands in for the provider.
    fn route_with_hook(&self) -> anyhow::Result<()> {
        let (address, client) = ("203.0.113.7", self.cluster.host(CLIENT));
        let install =
            r"printf '#!/bin/sh\necho $* >/run/jaco/assigned\n' | install -D /dev/stdin /etc/jaco/hooks/cloud";
        self.cluster.hosts(&NODES).iter().try_for_each(|host| shell(host, install).map(drop))?;
        let first = self.cluster.host(1);
        first.jaco_json(&["floating-ip", "add", address, "--hook", "cloud"])?;
        for host in self.cluster.hosts(&[2, 3]) {
            eventually(STEP_TIMEOUT, "the address moves", || {
                first.jaco_json(&["floating-ip", "move", address, host.name()]).map_err(|error| format!("{error:#}"))
            })?;
            let call = shell(host, "cat /run/jaco/assigned")?;
            ensure!(call.trim() == format!("assign {address} {}", host.name()), "the hook was called with {call}");
            shell(client, &format!("ip route replace {address} via {}", host.address()))?;
            let target = (address.parse::<IpAddr>()?, 80).into();
            client.inside(|| try_get(target, "web.test", "/", 200))?.map_err(anyhow::Error::msg)?;
        }
        shell(client, &format!("ip route delete {address}"))?;
        first.jaco_json(&["floating-ip", "remove", address]).map(drop)
    }

    fn manage_dns(&self) -> anyhow::Result<jaco_lab::Process> {
        let (server, node) = (self.cluster.host(CLIENT), self.cluster.host(2));
        let files = format!("printf %s '{KNOT_CONFIG}' >config; printf %s '{ZONE}' >zone");
        shell(server, &format!("rm -rf /run/dns; mkdir /run/dns; cd /run/dns; {files}"))?;
        let knot = server.spawn(&["knotd", "-c", "/run/dns/config"])?;
        shell(node, "echo jaco:c2VjcmV0 >/run/key")?;
        let endpoint = format!("{}:5300", server.address());
        eventually(STEP_TIMEOUT, "Knot accepts the key", || {
            let login = node.jaco_json(&["dns", "login", "example.org", "--rfc2136", &endpoint, "--file", "/run/key"]);
            login.map_err(|error| format!("{error:#}"))
        })?;
        node.jaco_json(&["dns", "add", "shop.example.org"])?;
        let published = self.published()?;
        ensure!(published == NODES, "the name has the addresses of {published:?}");
        Ok(knot)
    }

    /// Returns the nodes whose address the DNS server has for the managed name.
    fn published(&self) -> anyhow::Result<Vec<usize>> {
        let records = shell(self.cluster.host(CLIENT), "kdig @127.0.0.1 -p 5300 +tcp +short shop.example.org A")?;
        let is_listed =
            |node: &usize| records.lines().any(|line| line == self.cluster.host(*node).address().to_string());
        Ok(NODES.into_iter().filter(is_listed).collect())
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

    fn hang_data_plane(&self, holder: usize) -> anyhow::Result<()> {
        let host = self.cluster.host(holder);
        self.move_to(holder)?;
        shell(host, "pkill -STOP -x jaco-data-plane")?;
        self.wait_for_failover("data plane hung", holder)?;
        let problems = host.jaco_json(&["status"])?["problems"].to_string();
        ensure!(problems.contains("data_plane"), "{problems}");
        shell(host, "pkill -CONT -x jaco-data-plane").map(drop)
    }

    fn kill_daemon(&self, holder: usize) -> anyhow::Result<()> {
        self.move_to(holder)?;
        self.cluster.host(holder).jacod().kill9()?;
        self.wait_for_failover("jacod killed", holder)?;
        self.cluster.host(holder).start_jacod(&self.options)?;
        self.cluster.wait_ready(&NODES)?;
        self.wait_for_failover("jacod restarted", holder)?;
        self.move_to(holder)?;
        self.cluster.host(holder).jacod().stop()?;
        ensure!(
            self.owners()?.iter().all(|owners| owners.len() == 1 && *owners != [holder]),
            "a stop left an address behind"
        );
        self.cluster.host(holder).start_jacod(&self.options)?;
        self.cluster.wait_ready(&NODES)
    }

    fn cut_power_of_leader(&self) -> anyhow::Result<()> {
        let leader = self.cluster.leader(&NODES)?;
        self.move_to(leader)?;
        self.wait_until_served(Instant::now())?;
        // Adding the name again publishes every healthy node at once, whatever the earlier faults have removed.
        self.cluster.host(leader).jaco_json(&["dns", "add", "shop.example.org"])?;
        ensure!(self.published()?.contains(&leader), "the leader has no DNS record");
        let begin = Instant::now();
        self.cluster.host(leader).kill()?;
        let outages = self.wait_until_served(begin)?;
        announce(&format!("leader and holder lost power: IPv4, IPv6 served after {outages:.2?} (bar {MAX_OUTAGE:?})"));
        ensure!(outages.iter().all(|outage| *outage <= MAX_OUTAGE), "no response for {outages:.2?}");
        eventually(MAX_DNS_DELAY.saturating_sub(begin.elapsed()), "only the dead node's record is removed", || {
            let published = self.published().map_err(|error| format!("{error:#}"))?;
            if published.len() == 2 && !published.contains(&leader) { Ok(()) } else { Err(format!("{published:?}")) }
        })?;
        announce(&format!("its DNS record was removed after {:.2?} (bar {MAX_DNS_DELAY:?})", begin.elapsed()));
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
