//! Builds the nftables table `inet jaco` from a policy. Does no I/O. `docs/reference/isolation.md` explains the rules.
//!
//! The rules do not depend on the networks, which are elements of hash sets, so the per-packet cost is the same for any
//! number of networks.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::RangeInclusive;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use jaco_types::{Ipv6Range, Protocol, rule};

use super::expressions::Action::{
    Accept, Count, Dnat, DnatToAddress, DnatToPort, Drop, Jump, KeepSource, Masquerade, ResetTcp, Snat,
};
use super::expressions::Address::{Destination, Source};
use super::expressions::Interface::{AnyBridge, AnyJaco, Loopback, Mesh, Sandboxes};
use super::expressions::Match::*;
use super::expressions::Side::{In, Out};
use super::expressions::{Rule, interface_key, rule};
use super::sandboxes::{self, SandboxPolicy};
use crate::netlink::octets;

/// All address ranges of the cluster.
const CLUSTER_RANGES: &str = "inside";
/// Each bridge on this node, paired with each subnet of its network on other nodes.
const SCOPE: &str = "scope";
/// Each bridge on this node, paired with the mesh address of each worker that has a subnet of its network.
const WORKERS_IN_SCOPE: &str = "workers_in_scope";
/// Each bridge on this node, paired with itself.
const SAME_BRIDGE: &str = "same_bridge";
/// The bridges of internal networks.
const INTERNAL: &str = "internal";
/// The bridges of networks with IPv6.
const DUAL_STACK: &str = "dual_stack";

/// The mesh addresses of the workers, and of those among them that do not serve the ingress.
const WORKERS: &str = "workers";
const WITHOUT_INGRESS: &str = "without_ingress";

/// The chains that count packets before and after the host's other firewalls, with their priorities. The first chain of
/// each pair counts new connections through the WireGuard mesh, and the second counts DNS queries.
pub(super) const COUNTING_CHAINS: [([&str; 2], i32); 2] =
    [(["before_others", "queries_before_others"], -9), (["behind_others", "queries_behind_others"], 10_000)];

/// Tailscale's UDP port, which is blocked inside the mesh. Tailscale advertises the addresses of all interfaces as
/// endpoints, so if the mesh runs over Tailscale, each tunnel would be routed through the other.
pub(crate) const TAILSCALE_PORT: u16 = 41641;

/// The inputs from which the table is built.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// All address ranges of the cluster: `ipam_pool`, `mesh_cidr` and the static subnets from compose files. Sorted
    /// and without overlaps.
    pub cluster_ranges: Vec<Ipv4Net>,
    /// The IPv6 ranges of this node's networks, sorted and without overlaps. If empty, the table has no IPv6 rules.
    pub ipv6_ranges: Vec<Ipv6Net>,
    /// The range of the nodes' mesh addresses.
    pub mesh: Ipv4Net,
    /// The port on which the resolver listens.
    pub dns_port: u16,
    /// This node's bridges, by name.
    pub bridges: BTreeMap<String, Bridge>,
    /// Published ports that the kernel forwards to replicas on this node.
    pub ports: Vec<KernelPort>,
    /// The gateways of the networks with published ports, each with the source address that replaces it. Otherwise, the
    /// clients of the proxy would appear to come from the container's own network.
    pub masked_gateways: BTreeMap<Ipv4Addr, Ipv4Addr>,
    /// The containers that still see such a gateway.
    pub unmasked_containers: BTreeSet<Ipv4Addr>,
    /// What sandboxes may reach.
    pub sandboxes: SandboxPolicy,
    /// Whether connections from the mesh that have no conntrack entry are reset. This is set only shortly after a boot,
    /// when such a connection's container is gone and nothing else would notify the client. Later, the connection may
    /// just have been idle for longer than the conntrack timeout.
    pub resets_untracked: bool,
    /// The workers among this node's peers, by mesh address.
    pub workers: BTreeMap<Ipv4Addr, WorkerAccess>,
}

/// What a worker may reach from its mesh address.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkerAccess {
    /// Whether it may reach the containers of every network.
    pub serves_ingress: bool,
    /// The TCP ports of this host: those of the volumes that both nodes replicate.
    pub ports: BTreeSet<u16>,
}

/// A bridge on this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Bridge {
    /// The name of its network, for operators who read the table.
    pub comment: String,
    /// Whether its containers can reach only their own network.
    pub internal: bool,
    /// The first address of each of its network's subnets on other nodes.
    pub remote_subnets: BTreeSet<Ipv4Addr>,
    /// The same for IPv6; `None` if the network has only IPv4.
    pub remote_ipv6_subnets: Option<BTreeSet<Ipv6Addr>>,
    /// The mesh addresses of the workers that have those subnets.
    pub workers: BTreeSet<Ipv4Addr>,
}

/// A published port, or a range of them, that the kernel forwards.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelPort {
    /// The transport protocol.
    pub protocol: Protocol,
    /// The node's address, or `None` for all in the family of the targets.
    pub address: Option<IpAddr>,
    /// The ports on the node.
    pub ports: RangeInclusive<u16>,
    /// The replicas on this node. With several ports, each keeps its number.
    pub targets: Vec<SocketAddr>,
}

pub(super) struct Table {
    pub(super) sets: Vec<Set>,
    pub(super) chains: Vec<Chain>,
}

pub(super) struct Set {
    pub(super) name: &'static str,
    pub(super) kind: SetKind,
    /// The elements with their comments.
    pub(super) elements: BTreeMap<Element, String>,
}

/// The difference between two tables with the same rules. Each set holds only the elements that change.
pub(super) struct ElementChanges {
    pub(super) removed: Vec<Set>,
    pub(super) added: Vec<Set>,
}

impl Set {
    pub(super) fn is_meter(&self) -> bool {
        self.kind == SetKind::Meters
    }
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum SetKind {
    Ranges,
    Ipv6Ranges,
    Interfaces,
    InterfaceAndAddress,
    InterfaceAndIpv6Address,
    InterfacePairs,
    /// Populated by the kernel, with one state per address.
    Meters,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Element {
    pub(super) key: Vec<u8>,
    /// Whether the key is the first address after a range.
    pub(super) ends_range: bool,
}

pub(super) struct Chain {
    pub(super) name: &'static str,
    /// Type, hook and priority; `None` for a chain that rules jump to.
    pub(super) hook: Option<(&'static str, i32, i32)>,
    pub(super) rules: Vec<Rule>,
}

impl Chain {
    /// Creates a chain that runs just before Docker's chain on the same hook.
    pub(super) fn before_engine(
        name: &'static str,
        kind: &'static str,
        hook: i32,
        engine_priority: i32,
        rules: Vec<Rule>,
    ) -> Self {
        Chain { name, hook: Some((kind, hook, engine_priority - 10)), rules }
    }
}

impl Policy {
    pub(super) fn table(&self) -> Table {
        let base = Chain::before_engine;
        let mut chains = vec![
            base(
                "prerouting",
                "filter",
                libc::NF_INET_PRE_ROUTING,
                libc::NF_IP_PRI_RAW,
                self.dual_stack(self.prerouting()),
            ),
            base("input", "filter", libc::NF_INET_LOCAL_IN, libc::NF_IP_PRI_FILTER, self.dual_stack(self.input())),
            base("forward", "filter", libc::NF_INET_FORWARD, libc::NF_IP_PRI_FILTER, self.dual_stack(forward())),
            Chain { name: "to_inside", hook: None, rules: self.dual_stack(self.to_cluster()) },
            Chain { name: "from_sandbox", hook: None, rules: self.sandboxes.forward() },
            base("dstnat", "nat", libc::NF_INET_PRE_ROUTING, libc::NF_IP_PRI_NAT_DST, self.destination_nat()),
            Chain { name: "ports", hook: None, rules: self.ports.iter().flat_map(port_rules).collect() },
            base(
                "srcnat",
                "nat",
                libc::NF_INET_POST_ROUTING,
                libc::NF_IP_PRI_NAT_SRC,
                self.dual_stack(self.source_nat()),
            ),
        ];
        for ([mesh_chain, query_chain], priority) in COUNTING_CHAINS {
            let count = |matches: &[_]| rule(matches, Count, "shows whether another firewall drops it");
            let chain = |name, hook, rules| Chain { name, hook: Some(("filter", hook, priority)), rules };
            let connections = [In, Out].map(|side| count(&[FirstPacket, Is(side, Mesh)]));
            let queries = count(&[Is(In, AnyBridge), ToPort(Protocol::Udp, self.dns_port)]);
            chains.push(chain(mesh_chain, libc::NF_INET_FORWARD, connections.into()));
            chains.push(chain(query_chain, libc::NF_INET_LOCAL_IN, vec![queries]));
        }
        let mut sets = bridge_sets(&self.bridges);
        sets.push(ranges(CLUSTER_RANGES, &self.cluster_ranges));
        sets.push(Set { kind: SetKind::Ipv6Ranges, ..ranges("inside6", &self.ipv6_ranges) });
        sets.push(ranges(sandboxes::BLOCKED, &self.sandboxes.blocked_ranges(&self.cluster_ranges)));
        sets.push(ranges(sandboxes::PRIVATE, &sandboxes::PRIVATE_RANGES));
        if !self.workers.is_empty() {
            let addresses = |includes_ingress: bool| {
                let workers = self.workers.iter().filter(|(_, access)| includes_ingress || !access.serves_ingress);
                Vec::from_iter(workers.map(|(address, _)| Ipv4Net::from(*address)))
            };
            sets.extend([ranges(WORKERS, &addresses(true)), ranges(WITHOUT_INGRESS, &addresses(false))]);
        }
        if self.sandboxes.limits_connections {
            // At this priority, a packet has its conntrack entry, which is added to the kernel's table only if the
            // packet is accepted.
            chains.push(base(
                "sandbox_limits",
                "filter",
                libc::NF_INET_PRE_ROUTING,
                libc::NF_IP_PRI_MANGLE,
                sandboxes::limits(),
            ));
            sets.extend(sandboxes::METERS.map(|name| Set { name, kind: SetKind::Meters, elements: BTreeMap::new() }));
        }
        Table { sets, chains }
    }

    /// Returns the set elements to remove and add, or `None` if the two policies' tables also differ in other ways.
    pub(super) fn changed_elements(&self, previous: &Policy) -> Option<ElementChanges> {
        let without_bridges = |policy: &Policy| Policy { bridges: BTreeMap::new(), ..policy.clone() };
        if without_bridges(self) != without_bridges(previous) {
            return None;
        }
        let only_in = |a: &Policy, b: &Policy| {
            bridge_sets(a.bridges.iter().filter(|(name, bridge)| b.bridges.get(*name) != Some(bridge)))
        };
        let mut removed = only_in(previous, self);
        let mut added = only_in(self, previous);
        // An element that a changed bridge keeps is neither removed nor added.
        for (removed, added) in removed.iter_mut().zip(&mut added) {
            removed.elements.retain(|element, _| added.elements.remove(element).is_none());
        }
        Some(ElementChanges { removed, added })
    }

    /// Follows each rule about the cluster's ranges or subnets with its IPv6 counterpart, so that both families are
    /// isolated alike.
    fn dual_stack(&self, rules: Vec<Rule>) -> Vec<Rule> {
        let with_counterpart = |rule: Rule| {
            let has_addresses = rule.matches.iter().any(|own| matches!(own, InSet(_, CLUSTER_RANGES) | SubnetIn(..)));
            let ipv6 = (has_addresses && !self.ipv6_ranges.is_empty()).then(|| rule.for_ipv6(Ipv6Range::DEFAULT));
            [rule].into_iter().chain(ipv6)
        };
        rules.into_iter().flat_map(with_counterpart).collect()
    }

    fn prerouting(&self) -> Vec<Rule> {
        let ipv4_only: &[_] = match self.ipv6_ranges.is_empty() {
            true => &[Is(In, AnyJaco), Ipv6],
            false => &[Is(In, AnyBridge), Ipv6, InterfaceNotIn(DUAL_STACK)],
        };
        vec![
            rule(ipv4_only, Drop, "a network without IPv6"),
            rule(&[Is(In, AnyBridge), NoReversePath], Drop, "a source that a container has forged"),
            rule(
                &[IsNot(In, AnyJaco), IsNot(In, Loopback), InSet(Source, CLUSTER_RANGES)],
                Drop,
                "an inside source from outside",
            ),
        ]
    }

    fn input(&self) -> Vec<Rule> {
        let mut rules = vec![
            rule(&[Is(In, Loopback)], Accept, "the host itself"),
            rule(
                &[IsNot(In, AnyJaco), InSet(Destination, CLUSTER_RANGES)],
                Drop,
                "a gateway or mesh address, from outside",
            ),
            // This must precede the rule for established connections: both Tailscale peers send at once, so one of the
            // two packets counts as established.
            rule(&[Is(In, Mesh), InRange(Source, self.mesh), ToPort(Protocol::Udp, TAILSCALE_PORT)], Drop, "Tailscale"),
            rule(&[Established], Accept, "answers to the host"),
            rule(&[Is(In, AnyBridge), InRange(Destination, self.mesh)], Drop, "from a container to a mesh address"),
        ];
        rules.extend(self.input_from_workers());
        rules.push(rule(&[Is(In, Mesh), InRange(Source, self.mesh)], Accept, "another node"));
        rules.push(rule(&[Is(In, Mesh)], Drop, "a container of another node"));
        rules.extend(self.sandboxes.input(self.dns_port));
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            rules.push(rule(&[Is(In, AnyBridge), ToPort(protocol, self.dns_port)], Accept, "the resolver"));
            rules.push(rule(&[ToPort(protocol, self.dns_port)], Drop, "the resolver, from outside"));
        }
        rules.push(rule(&[InterfaceIn(DUAL_STACK), NeighborDiscovery], Accept, "finds the IPv6 gateway"));
        rules.push(rule(&[InterfaceIn(INTERNAL)], Drop, "from an internal network to the host"));
        rules
    }

    /// Keeps workers away from this host's sandboxes and from other nodes' replicated volumes. TCP is reset, because a
    /// reset is how a node that ignores pings shows that it is reachable.
    fn input_from_workers(&self) -> Vec<Rule> {
        let mut rules = Vec::new();
        for (address, access) in &self.workers {
            let to_port = |port: &u16| [Is(In, Mesh), InRange(Source, (*address).into()), ToPort(Protocol::Tcp, *port)];
            rules.extend(access.ports.iter().map(|port| rule(&to_port(port), Accept, "a replicated volume")));
        }
        if !self.workers.is_empty() {
            let from_worker = |protocol| [Is(In, Mesh), InSet(Source, WORKERS), protocol];
            rules.push(rule(&from_worker(Tcp), ResetTcp, "from a worker"));
            rules.push(rule(&from_worker(ToPorts(Protocol::Udp, 1, u16::MAX)), Drop, "from a worker"));
        }
        rules
    }

    /// Returns the rules for packets to the cluster's ranges. They check every packet between containers; otherwise, an
    /// old connection would stay open after its subnet is reassigned to another network.
    fn to_cluster(&self) -> Vec<Rule> {
        let reset_untracked =
            rule(&[FirstPacket, Is(In, Mesh), Tcp, WithoutSyn], ResetTcp, "a connection from before the boot");
        let mut rules = Vec::from_iter(self.resets_untracked.then_some(reset_untracked));
        if !self.workers.is_empty() {
            // Without "host unreachable", a connection to a stopped container hangs in its backoff for minutes.
            rules.push(rule(&[Is(In, Mesh), Icmp, OutputAndSourceIn(WORKERS_IN_SCOPE)], Accept, "a worker's errors"));
            rules.push(rule(&[Is(In, Mesh), InSet(Source, WITHOUT_INGRESS)], Drop, "a worker without the ingress"));
        }
        rules.extend([
            rule(&[IsNot(Out, AnyJaco)], Drop, "no tunnel: never in clear"),
            rule(&[Is(Out, Mesh), SubnetIn(In, Destination, SCOPE)], Accept, rule::OTHER_NODE),
            rule(&[Is(In, Mesh), SubnetIn(Out, Source, SCOPE)], Accept, "from the same scope on another node"),
            rule(
                &[Is(In, Mesh), Is(Out, AnyBridge), InRange(Source, self.mesh)],
                Accept,
                "the ingress of another node",
            ),
            rule(&[InRange(Destination, self.mesh), Established], Accept, "answers to another node"),
            rule(&[IsNot(In, AnyJaco), Established], Accept, "answers from outside"),
            rule(&[IsNot(In, AnyJaco), Is(Out, AnyBridge), Translated], Accept, "published ports"),
            rule(&[], Drop, rule::OTHER_NETWORK),
        ]);
        rules
    }

    fn source_nat(&self) -> Vec<Rule> {
        let mask = |(gateway, source): (&Ipv4Addr, &Ipv4Addr)| {
            rule(&[Is(Out, AnyBridge), InRange(Source, (*gateway).into())], Snat(*source), "the proxy is no neighbor")
        };
        let mut rules = vec![
            rule(&[Is(Out, Mesh), InSet(Source, CLUSTER_RANGES)], KeepSource, "keeps the engine from masquerading"),
            rule(
                &[IsNot(Out, AnyJaco), IsNot(Out, Loopback), InSet(Source, CLUSTER_RANGES)],
                Masquerade,
                "the way out",
            ),
        ];
        let unmask = |container: &Ipv4Addr| {
            rule(&[Is(Out, AnyBridge), InRange(Destination, (*container).into())], Accept, "sees the gateway")
        };
        rules.extend(self.unmasked_containers.iter().map(unmask));
        rules.extend(self.masked_gateways.iter().map(mask));
        rules
    }

    fn destination_nat(&self) -> Vec<Rule> {
        let to_resolver = |protocol| {
            let to_gateway = [Is(In, AnyBridge), ToPort(protocol, 53), InSet(Destination, CLUSTER_RANGES), ToThisHost];
            rule(&to_gateway, DnatToPort(self.dns_port), "the resolver at each gateway")
        };
        let ports = rule(&[IsNot(In, AnyJaco), ToThisHost], Jump("ports"), "containers use the listener");
        let sandbox_rules = self.sandboxes.destination_nat(self.dns_port);
        [to_resolver(Protocol::Udp), to_resolver(Protocol::Tcp)]
            .into_iter()
            .chain(sandbox_rules)
            .chain([ports])
            .collect()
    }
}

fn forward() -> Vec<Rule> {
    vec![
        rule(&[Is(In, Sandboxes)], Jump("from_sandbox"), "from a sandbox"),
        rule(&[Is(Out, Sandboxes), IsNot(In, AnyJaco), Established], Accept, "answers to a sandbox"),
        rule(&[InterfacePairIn(SAME_BRIDGE)], Accept, rule::SAME_NODE),
        rule(&[InSet(Destination, CLUSTER_RANGES)], Jump("to_inside"), "to an address of the cluster"),
        rule(&[Is(Out, AnyJaco)], Drop, "to a bridge that the cluster does not know"),
        rule(&[SubnetIn(In, Destination, SCOPE)], Drop, "a route of the host hides the subnet: never in clear"),
        rule(&[Is(In, Mesh)], Drop, "the mesh is no way out"),
        rule(&[InterfaceIn(INTERNAL), Established], Accept, "answers to published ports"),
        rule(&[InterfaceIn(INTERNAL)], Drop, "out of an internal network"),
    ]
}

/// Returns the DNAT rules for a port. Each rule takes its share of the connections that the preceding rules did not
/// match.
fn port_rules(port: &KernelPort) -> impl Iterator<Item = Rule> {
    port.targets.iter().enumerate().map(|(position, target)| {
        let remaining = i32::try_from(port.targets.len() - position).unwrap_or(1);
        let (ports, action) = match port.ports.clone().into_inner() {
            (first, last) if first == last => (ToPort(port.protocol, first), Dnat(*target)),
            (first, last) => (ToPorts(port.protocol, first, last), DnatToAddress(target.ip())),
        };
        let address = port.address.map(ToAddress);
        let matches = [ports].into_iter().chain(address).chain((remaining > 1).then_some(OneIn(remaining)));
        let ipv6 = target.is_ipv6().then_some(Ipv6Range::DEFAULT);
        Rule { matches: matches.collect(), action, comment: "keep_client_address", ipv6 }
    })
}

fn bridge_sets<'a>(bridges: impl IntoIterator<Item = (&'a String, &'a Bridge)>) -> Vec<Set> {
    let empty = |name, kind| Set { name, kind, elements: BTreeMap::new() };
    let mut scope = empty(SCOPE, SetKind::InterfaceAndAddress);
    let mut workers = empty(WORKERS_IN_SCOPE, SetKind::InterfaceAndAddress);
    let mut same_bridge = empty(SAME_BRIDGE, SetKind::InterfacePairs);
    let mut internal = empty(INTERNAL, SetKind::Interfaces);
    let mut ipv6_scope = empty("scope6", SetKind::InterfaceAndIpv6Address);
    let mut dual_stack = empty(DUAL_STACK, SetKind::Interfaces);
    for (name, bridge) in bridges {
        let name = interface_key(name);
        let element =
            |second: &[u8]| (Element { key: [&name[..], second].concat(), ends_range: false }, bridge.comment.clone());
        scope.elements.extend(bridge.remote_subnets.iter().map(|subnet| element(&subnet.octets())));
        workers.elements.extend(bridge.workers.iter().map(|address| element(&address.octets())));
        same_bridge.elements.extend([element(&name)]);
        internal.elements.extend(bridge.internal.then(|| element(&[])));
        if let Some(subnets) = &bridge.remote_ipv6_subnets {
            ipv6_scope.elements.extend(subnets.iter().map(|subnet| element(&subnet.octets())));
            dual_stack.elements.extend([element(&[])]);
        }
    }
    vec![scope, same_bridge, internal, ipv6_scope, dual_stack, workers]
}

fn ranges(name: &'static str, ranges: &[impl Into<IpNet> + Copy]) -> Set {
    let element = |address, ends_range| Element { key: octets(address), ends_range };
    let mut elements = BTreeMap::new();
    for range in ranges.iter().copied().map(Into::<IpNet>::into) {
        // Merge adjacent ranges.
        if elements.remove(&element(range.network(), true)).is_none() {
            elements.insert(element(range.network(), false), String::new());
        }
        let end = match range.broadcast() {
            IpAddr::V4(last) => last.to_bits().checked_add(1).map(|end| Ipv4Addr::from_bits(end).into()),
            IpAddr::V6(last) => last.to_bits().checked_add(1).map(|end| Ipv6Addr::from_bits(end).into()),
        };
        elements.extend(end.map(|end| (element(end, true), String::new())));
    }
    Set { name, kind: SetKind::Ranges, elements }
}
