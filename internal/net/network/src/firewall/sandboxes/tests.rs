//! Tests the sandbox rules with real packets, sent from a sandbox namespace through its node's namespace to one that
//! has all other addresses.

use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use super::*;
use crate::firewall::{Firewall, Policy};
use crate::interfaces::sandbox_bridge;
use crate::testing::Namespace;

const OWN: &str = "10.242.0.2";
const NEIGHBOR: &str = "10.242.0.3";
const GATEWAY: &str = "10.242.0.1";
const PUBLIC: &str = "203.0.113.9";
const OTHER_NODE: &str = "203.0.113.2";

struct Scene {
    sandbox: Namespace,
    node: Namespace,
    world: Namespace,
    firewall: Firewall,
    policy: Policy,
}

impl Scene {
    /// The sandbox is on the bridge for `egress`, and the firewall policy contains `known`.
    fn new(test: &str, egress: &Egress, known: &[&Egress]) -> Option<Scene> {
        let (sandbox, node, world) = (Namespace::new(test)?, Namespace::new(test)?, Namespace::new(test)?);
        let bridge = sandbox_bridge(egress.key());
        node.shell(&format!(
            "echo 1 >/proc/sys/net/ipv4/ip_forward
            ip link add {bridge} up type veth peer name eth0 netns {}; ip address add {GATEWAY}/22 dev {bridge}
            ip link add out up type veth peer name eth0 netns {}; ip address add 192.0.2.1/24 dev out",
            sandbox.path(),
            world.path()
        ));
        sandbox.shell(&format!(
            "ip link set eth0 up; for own in {OWN} {NEIGHBOR}; do ip address add $own/22 dev eth0; done
            ip route add default via {GATEWAY}"
        ));
        world.shell("ip link set eth0 up; ip address add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1");
        node.shell("ip route add default via 192.0.2.2");
        let sandboxes = SandboxPolicy {
            egresses: known.iter().copied().cloned().collect(),
            nodes: [OTHER_NODE.parse().unwrap()].into(),
            limits_connections: true,
        };
        let inside = vec!["10.244.0.0/16".parse().unwrap()];
        let policy = Policy {
            cluster_ranges: inside,
            mesh: "10.243.0.0/16".parse().unwrap(),
            dns_port: 653,
            sandboxes,
            ..Policy::default()
        };
        let mut firewall = node.inside(Firewall::open).unwrap();
        firewall.apply(policy.clone()).unwrap();
        Some(Scene { sandbox, node, world, firewall, policy })
    }

    /// Returns the addresses that the sandbox can connect to. The `world` namespace has every address that the node
    /// does not.
    fn reached<'a>(&self, addresses: &[&'a str]) -> Vec<&'a str> {
        let listen = |namespace: &Namespace, port| namespace.inside(|| TcpListener::bind(("0.0.0.0", port))).unwrap();
        let _listeners = [listen(&self.world, 80), listen(&self.node, 80), listen(&self.node, 653)];
        let targets = Vec::from_iter(addresses.iter().map(|address| address.parse::<SocketAddr>().unwrap()));
        for target in targets.iter().filter(|target| target.ip().to_string() != GATEWAY) {
            self.world.shell(&format!("ip address add {}/32 dev lo", target.ip()));
        }
        let connects =
            |target| self.sandbox.inside(|| TcpStream::connect_timeout(target, Duration::from_secs(2))).is_ok();
        std::thread::scope(|scope| {
            let attempts = Vec::from_iter(targets.iter().map(|target| scope.spawn(move || connects(target))));
            let results = attempts.into_iter().map(|attempt| attempt.join().unwrap());
            addresses
                .iter()
                .zip(results)
                .filter(|(_, has_connected)| *has_connected)
                .map(|(address, _)| *address)
                .collect()
        })
    }

    /// Sends a packet to each of these ports, and returns the node's number of conntrack entries for this source.
    fn entries_after_flood(&self, source: &str, ports: impl Iterator<Item = u16>) -> usize {
        let socket = self.sandbox.inside(|| UdpSocket::bind((source, 9))).unwrap();
        for port in ports {
            socket.send_to(b"?", (PUBLIC, port)).unwrap();
        }
        // A slow kernel leaves the last packets in its backlog for ksoftirqd. A packet to the socket itself queues up
        // behind them.
        socket.send_to(b"?", (source, 9)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        socket.recv(&mut [0]).unwrap();
        let entries = self.node.inside(|| std::fs::read_to_string("/proc/thread-self/net/nf_conntrack")).unwrap();
        entries.matches(&format!("src={source} dst={PUBLIC} sport=9 ")).count()
    }
}

fn egress(internet: bool, ranges: &[&str]) -> Egress {
    Egress { internet, ranges: ranges.iter().map(|range| range.parse().unwrap()).collect() }
}

#[test]
fn a_sandbox_reaches_its_egress_and_nothing_that_is_closed() {
    let all = [
        "203.0.113.9:80",
        "198.51.100.9:80",
        "192.168.77.9:80",
        "192.168.78.9:80",
        "100.64.0.9:80",
        "10.0.0.9:80",
        "169.254.7.7:80",
        "10.244.0.9:80",
        "203.0.113.2:80",
        "10.242.0.1:80",
        "10.242.0.1:53",
    ];
    let (open, everything) = (egress(true, &[]), egress(false, &["0.0.0.0/0"]));
    let listed = egress(false, &["10.0.0.0/8", "192.168.77.0/24", "203.0.113.0/24"]);
    let unknown = egress(true, &["10.0.0.0/8"]);
    let cases: [(&Egress, &[&str]); 5] = [
        (&open, &["203.0.113.9:80", "198.51.100.9:80", "10.242.0.1:53"]),
        (&listed, &["203.0.113.9:80", "192.168.77.9:80", "10.0.0.9:80"]),
        (&everything, &["203.0.113.9:80", "198.51.100.9:80"]),
        (&Egress::default(), &[]),
        (&unknown, &[]),
    ];
    let known = [&open, &listed, &everything];
    std::thread::scope(|scope| {
        for (egress, reached) in cases {
            scope.spawn(move || {
                let Some(scene) = Scene::new("a_sandbox_reaches_its_egress", egress, &known) else { return };
                assert_eq!(scene.reached(&all), reached, "{egress}");
            });
        }
    });
}

#[test]
fn sandbox_cannot_fill_the_conntrack_table() {
    let open = egress(true, &[]);
    let Some(mut scene) = Scene::new("sandbox_cannot_fill_the_conntrack_table", &open, &[&open]) else { return };
    // In an emulator, a flood takes about as long as the default conntrack timeout.
    scene.node.shell("echo 3600 >/proc/sys/net/netfilter/nf_conntrack_udp_timeout");
    // Resolve the neighbors first: a flow whose first packets wait for ARP could be lost.
    assert_eq!(scene.reached(&["203.0.113.9:80"]).len(), 1);
    let entries = scene.entries_after_flood(OWN, 1..=10_000);
    assert!((1900..=2000).contains(&entries), "{entries}");
    let one_busy_flow = std::iter::repeat_n(1, 10_000);
    assert_eq!(scene.entries_after_flood(NEIGHBOR, one_busy_flow.chain(2..=1000)), 1000);

    let rules = scene.node.shell("nft list chain inet jaco sandbox_limits");
    assert!(
        rules.lines().filter(|rule| rule.contains(" drop ") && !rule.contains("packets 0 ")).count() == 2,
        "{rules}"
    );
    assert!(!scene.firewall.has_drifted(), "what the kernel counts is no change by another program");

    scene.policy.sandboxes.nodes.insert("203.0.113.3".parse().unwrap());
    scene.firewall.apply(scene.policy.clone()).unwrap();
    let entries = scene.entries_after_flood(OWN, 10_001..=20_000);
    assert!(entries <= 2000 && !scene.firewall.has_drifted(), "{entries} after a change of the rules");
}
