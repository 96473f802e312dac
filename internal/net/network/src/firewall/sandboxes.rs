//! Builds the firewall rules for packets from sandboxes. Does no I/O.
//!
//! Each egress policy has its own bridge, so no rule is specific to one sandbox. All traffic from a bridge that is not
//! in the `SandboxPolicy` is dropped.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use jaco_types::{Egress, Protocol};

use super::expressions::Action::{Accept, DnatToPort, Drop};
use super::expressions::Address::Destination;
use super::expressions::Interface::{self, AnyJaco, Sandboxes, SandboxesWith};
use super::expressions::Match::{
    FirstPacket, InRange, InSet, Is, SourceConnectionsOver, SourceRateOver, ToPort, ToThisHost, Translated,
};
use super::expressions::Side::{In, Out};
use super::expressions::{Rule, rule};

/// The set of addresses that no egress policy can allow.
pub(super) const BLOCKED: &str = "closed_to_sandboxes";
/// The set of private ranges. They are blocked unless an egress policy explicitly allows a range within them.
pub(super) const PRIVATE: &str = "private";

const CONNECTIONS_METER: &str = "sandbox_connections";
const RATE_METER: &str = "sandbox_rates";
/// The sets in which the kernel keeps per-sandbox counters.
pub(super) const METERS: [&str; 2] = [CONNECTIONS_METER, RATE_METER];

/// Maximum number of open connections per sandbox. The node has one conntrack table, often with 65,536 entries, and
/// accepts no new connections at all while it is full.
const MAX_CONNECTIONS: i32 = 2000;
/// Maximum rate of new connections per sandbox. A closed connection no longer counts as open, but keeps its conntrack
/// entry for two minutes.
const MAX_NEW_PER_SECOND: u64 = 50;
const MAX_NEW_BURST: i32 = 2500;

const fn range(a: u8, b: u8, c: u8, d: u8, prefix: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), prefix)
}

/// The private ranges, the carrier-grade NAT range, and the benchmarking range, which some VPNs use.
pub(super) const PRIVATE_RANGES: [Ipv4Net; 5] = [
    range(10, 0, 0, 0, 8),
    range(100, 64, 0, 0, 10),
    range(172, 16, 0, 0, 12),
    range(192, 168, 0, 0, 16),
    range(198, 18, 0, 0, 15),
];

/// Local, link-local, multicast and reserved addresses, and the cloud metadata endpoints of Alibaba, Azure and Oracle.
const SPECIAL_RANGES: [Ipv4Net; 7] = [
    range(0, 0, 0, 0, 8),
    range(100, 100, 100, 200, 32),
    range(127, 0, 0, 0, 8),
    range(168, 63, 129, 16, 32),
    range(169, 254, 0, 0, 16),
    range(192, 0, 0, 0, 24),
    range(224, 0, 0, 0, 3),
];

/// The inputs from which the sandbox rules are built.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SandboxPolicy {
    /// The egress policies of all sandbox templates in the stored revisions.
    pub egresses: BTreeSet<Egress>,
    /// The addresses of all nodes.
    pub nodes: BTreeSet<Ipv4Addr>,
    /// Whether per-sandbox connection limits apply.
    pub limits_connections: bool,
}

impl SandboxPolicy {
    /// Returns the ranges that are always blocked, sorted and without overlaps. `cluster_ranges` are the cluster's
    /// container address ranges.
    pub(super) fn blocked_ranges(&self, cluster_ranges: &[Ipv4Net]) -> Vec<Ipv4Net> {
        let nodes = self.nodes.iter().copied().map(Ipv4Net::from);
        // Merge the ranges here, because `ipnet`'s aggregation would fail on the last IPv4 address, which the special
        // ranges include.
        let mut all = Vec::from_iter(nodes.chain(cluster_ranges.iter().copied()).chain(SPECIAL_RANGES));
        all.sort_by_key(|range| (range.network(), range.prefix_len()));
        all.dedup_by(|later, earlier| earlier.contains(&*later));
        all
    }

    /// Returns the bridges that may query the resolver, once per protocol. DNS queries can exfiltrate data, so only
    /// bridges with internet access qualify.
    fn dns_bridges(&self) -> impl Iterator<Item = (Interface, Protocol)> {
        let bridges = self.egresses.iter().filter(|egress| egress.internet).map(|egress| SandboxesWith(egress.key()));
        bridges.flat_map(|bridge| [(bridge, Protocol::Udp), (bridge, Protocol::Tcp)])
    }

    /// Returns the rules that redirect DNS queries to the resolver's port.
    pub(super) fn destination_nat(&self, dns_port: u16) -> Vec<Rule> {
        let to_resolver = |(bridge, protocol)| {
            rule(&[Is(In, bridge), ToPort(protocol, 53), ToThisHost], DnatToPort(dns_port), "the resolver of sandboxes")
        };
        self.dns_bridges().map(to_resolver).collect()
    }

    /// Returns the rules for packets to the node itself, other than responses.
    pub(super) fn input(&self, dns_port: u16) -> Vec<Rule> {
        let to_resolver =
            |(bridge, protocol)| rule(&[Is(In, bridge), ToPort(protocol, dns_port)], Accept, "the resolver");
        self.dns_bridges()
            .map(to_resolver)
            .chain([rule(&[Is(In, Sandboxes)], Drop, "from a sandbox to the host")])
            .collect()
    }

    /// Returns the rules for forwarded packets.
    pub(super) fn forward(&self) -> Vec<Rule> {
        let allow_ranges = |is_private: bool| {
            self.egresses.iter().flat_map(move |egress| {
                let ranges = egress.ranges.iter();
                let ranges =
                    ranges.filter(move |range| PRIVATE_RANGES.iter().any(|all| all.contains(*range)) == is_private);
                let from = Is(In, SandboxesWith(egress.key()));
                ranges.map(move |range| rule(&[from, InRange(Destination, *range)], Accept, "a range of its egress"))
            })
        };
        let mut rules = vec![
            rule(&[Is(Out, AnyJaco)], Drop, "to a sandbox, a deployment or the mesh"),
            rule(&[InSet(Destination, BLOCKED)], Drop, "to the cluster, or to a special address"),
            rule(&[Translated], Drop, "to a port that the engine publishes"),
        ];
        rules.extend(allow_ranges(true));
        rules.push(rule(&[InSet(Destination, PRIVATE)], Drop, "to a private address"));
        rules.extend(allow_ranges(false));
        let with_internet = self.egresses.iter().filter(|egress| egress.internet);
        rules.extend(with_internet.map(|egress| rule(&[Is(In, SandboxesWith(egress.key()))], Accept, "the internet")));
        rules.push(rule(&[], Drop, "beyond its egress"));
        rules
    }
}

/// Returns the rules that prevent a sandbox from filling the node's conntrack table.
pub(super) fn limits() -> Vec<Rule> {
    let is_too_fast = SourceRateOver { set: RATE_METER, per_second: MAX_NEW_PER_SECOND, burst: MAX_NEW_BURST };
    let has_too_many = SourceConnectionsOver { set: CONNECTIONS_METER, connections: MAX_CONNECTIONS };
    vec![
        rule(&[Is(In, Sandboxes), FirstPacket, is_too_fast], Drop, "a sandbox opens connections too fast"),
        rule(&[Is(In, Sandboxes), FirstPacket, has_too_many], Drop, "a sandbox has too many connections"),
    ]
}

#[cfg(test)]
mod tests;
