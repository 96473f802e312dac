//! Measures the firewall's cost per packet and per change, with one network and with a thousand.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use jaco_lab::Host;
use jaco_network::{Bridge, Firewall, Policy};

use super::{duration, shell};
use crate::Settings;
use crate::report::{Report, Row, Threshold};
use crate::rounds::{Candidate, alternate};

/// Sets up two namespaces behind interfaces that are named like a bridge and like the mesh interface.
const WIRING: &str = "iptables -w -P FORWARD ACCEPT
    wire() {
        ip netns add $1; ip link add $1 up type veth peer eth0 netns $1; ip address add $2.1/26 dev $1
        ip -n $1 link set eth0 up; ip -n $1 address add $2.2/26 dev eth0; ip -n $1 route add default via $2.1
    }
    wire jaco-0 10.244.255; wire jaco0 10.244.0";

pub(super) fn measure(settings: &Settings, report: &mut Report, host: &Host) -> anyhow::Result<()> {
    shell(host, WIRING)?;
    let mut firewall = host.inside(Firewall::open)??;
    let sender = host.inside_container("/run/netns/jaco-0", || UdpSocket::bind("0.0.0.0:0"))??;
    let receiver = host.inside_container("/run/netns/jaco0", || UdpSocket::bind("10.244.0.2:0"))??;
    receiver.set_read_timeout(Some(Duration::from_secs(3)))?;
    sender.connect(receiver.local_addr()?)?;
    let sizes = [Candidate::ours("1,000 networks", 1000_u32), Candidate::ours("1 network", 1)];
    // A sample takes a fraction of a second, so this uses more rounds than usual.
    let [many, one] = alternate(report, "(l) firewall", settings.pairs(21, 3), &sizes, |networks| {
        const PACKETS: u32 = 30_000;
        firewall.apply(policy(*networks)?)?;
        let begun = Instant::now();
        for _ in 0..PACKETS {
            sender.send(&[0])?;
            receiver.recv(&mut [0])?;
        }
        Ok(f64::from(PACKETS) / begun.elapsed().as_secs_f64())
    });
    let row = Row::new('l', "forwarded with 1,000 networks", "packets/s", many.plain());
    report.add(row.versus(one.name, one.plain()).threshold(Threshold::RatioAtLeast(0.95)));

    let smaller = policy(1000)?;
    let mut larger = smaller.clone();
    larger.bridges.entry("jaco-0".to_owned()).or_default().remote_subnets.insert(Ipv4Addr::new(10, 244, 254, 0));
    firewall.apply(smaller.clone())?;
    let mut changes = Vec::new();
    for policy in [&larger, &smaller].into_iter().cycle().take(100) {
        let (policy, begun) = (policy.clone(), Instant::now());
        firewall.apply(policy)?;
        changes.push(begun.elapsed());
    }
    report.add(duration("one changed element among 1,000 networks", &changes, 0.5, 1.0));
    Ok(())
}

fn policy(networks: u32) -> anyhow::Result<Policy> {
    let bridge = |number| {
        let subnet = Ipv4Addr::from(Ipv4Addr::new(10, 244, 0, 0).to_bits() + number * 64);
        (format!("jaco-{number}"), Bridge { remote_subnets: [subnet].into(), ..Bridge::default() })
    };
    let bridges = (0..networks).map(bridge).collect();
    Ok(Policy {
        workers: Default::default(),
        resets_untracked: false,
        sandboxes: Default::default(),
        cluster_ranges: vec!["10.244.0.0/16".parse()?],
        ipv6_ranges: Vec::new(),
        mesh: "10.99.0.0/24".parse()?,
        dns_port: 653,
        bridges,
        ports: Vec::new(),
        masked_gateways: Default::default(),
        unmasked_containers: Default::default(),
    })
}
