//! Derives a node's desired firewall, WireGuard mesh, routes and DNS names from the cluster state. Does no I/O.

mod names;
mod ports;
#[cfg(test)]
mod tests;
mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use jaco_state::View;
use jaco_types::ranges::{is_strict_subnet, overlap};
use jaco_types::{
    AddressBlock, ClusterMeta, MeshPeer, NetworkScope, Node, NodeId, NodeStatus, ReplicatedVolume, Stored, Subnet,
};

use crate::addresses::is_member;
use crate::dns::table::NameTable;
use crate::firewall::{Bridge, Policy, WorkerAccess};
use crate::helper::ContainerRoutes;
use crate::local::{ContainerInstance, LocalContainer, LocalState};
use crate::mesh::config::{MTU, MeshConfig, Peer};
use crate::mesh::key;
pub(crate) use zones::Zones;

/// The desired network configuration of one node.
pub(crate) struct DesiredNetwork {
    pub(crate) policy: Policy,
    /// `None` while the node has no peer.
    pub(crate) mesh: Option<MeshConfig>,
    /// Ranges that must never follow the default route.
    pub(crate) unreachable: Vec<IpNet>,
    pub(crate) names: NameTable,
    /// The routes of each running container that has multiple networks.
    pub(crate) container_routes: BTreeMap<ContainerInstance, ContainerRoutes>,
}

/// `zones` caches work between calls, and does not affect the result.
pub(crate) fn render(
    view: &View,
    cluster: &ClusterMeta,
    node: NodeId,
    dns_port: u16,
    local: &LocalState,
    zones: &mut Zones,
) -> DesiredNetwork {
    let input = Input::read(view, cluster, node, local);
    let bridges = input.scopes.iter().map(|(scope, subnets)| {
        let remote_subnets = subnets.remote.iter().map(Ipv4Net::network).collect();
        let remote_ipv6_subnets =
            subnets.local.ipv6.map(|_| subnets.remote_ipv6.values().map(Ipv6Net::network).collect());
        let (comment, internal) = (scope.to_string(), subnets.local.internal);
        let workers = subnets.workers.clone();
        (scope.bridge_name(), Bridge { comment, internal, remote_subnets, remote_ipv6_subnets, workers })
    });
    let policy = Policy {
        resets_untracked: false,
        cluster_ranges: input.cluster_ranges(),
        ipv6_ranges: input.ipv6_ranges(),
        mesh: cluster.mesh_cidr,
        dns_port,
        bridges: bridges.collect(),
        ports: ports::kernel_ports(&input),
        masked_gateways: ports::masked_gateways(&input),
        unmasked_containers: ports::unmasked_containers(&input),
        sandboxes: crate::sandboxes::policy(view),
        workers: input.workers(),
    };
    let routes = local
        .containers()
        .filter_map(|container| Some((container.instance.clone()?, input.container_routes(container)?)));
    let ipv4_ranges = cluster.ranges().chain(input.fixed.keys().copied());
    DesiredNetwork {
        mesh: input.mesh(),
        unreachable: ipv4_ranges.map(IpNet::V4).chain(policy.ipv6_ranges.iter().copied().map(IpNet::V6)).collect(),
        names: names::render(&input, &policy.cluster_ranges, zones),
        container_routes: routes.collect(),
        policy,
    }
}

/// The subnets of a network that has a bridge on this node.
struct ScopeSubnets<'a> {
    local: &'a Subnet,
    remote: Vec<Ipv4Net>,
    remote_ipv6: BTreeMap<NodeId, Ipv6Net>,
    /// The mesh addresses of the workers that have a remote subnet.
    workers: BTreeSet<Ipv4Addr>,
}

impl ScopeSubnets<'_> {
    fn routes(&self) -> ContainerRoutes {
        let gateway = self.local.gateway();
        let mut routes = vec![(gateway.into(), self.remote.iter().copied().map(IpNet::V4).collect())];
        let remote_ipv6 = self.remote_ipv6.values().copied().map(IpNet::V6);
        routes.extend(self.local.ipv6.map(|range| (range.address(gateway).into(), remote_ipv6.collect())));
        routes
    }

    fn contains(&self, address: Ipv4Addr) -> bool {
        self.local.cidr.contains(&address) || self.remote.iter().any(|subnet| subnet.contains(&address))
    }
}

struct Input<'a> {
    view: &'a View,
    cluster: &'a ClusterMeta,
    node: NodeId,
    local: &'a LocalState,
    scopes: BTreeMap<&'a NetworkScope, ScopeSubnets<'a>>,
    /// The static subnets from compose files, each with the node that serves it.
    fixed: BTreeMap<Ipv4Net, NodeId>,
    /// The parts of the cluster's ranges that this host routes elsewhere.
    holes: Vec<Ipv4Net>,
}

impl<'a> Input<'a> {
    fn read(view: &'a View, cluster: &'a ClusterMeta, node: NodeId, local: &'a LocalState) -> Self {
        let is_fixed = |subnet: &&Subnet| !cluster.is_in_pool(subnet.cidr);
        let mut fixed = Vec::from_iter(view.list().filter(is_fixed).filter(|subnet| is_member(view, subnet.node)));
        let own = view.on_node::<Subnet>(node);
        let mut scopes: BTreeMap<_, _> = own
            .map(|own| {
                (
                    &own.scope,
                    ScopeSubnets {
                        local: own,
                        remote: Vec::new(),
                        remote_ipv6: BTreeMap::new(),
                        workers: BTreeSet::new(),
                    },
                )
            })
            .collect();
        let is_remote = |subnet: &&Subnet| subnet.node != node && !is_fixed(subnet) && is_member(view, subnet.node);
        for (network, scope) in &mut scopes {
            for subnet in view.subnets_of(network).filter(is_remote) {
                scope.remote.push(subnet.cidr);
                let worker = view.worker(subnet.node).and_then(|worker| view.on_node::<MeshPeer>(worker.id).next());
                scope.workers.extend(worker.map(|peer| peer.address));
                // The ranges differ until both nodes have followed a change of the network.
                let range = subnet.ipv6.filter(|_| subnet.ipv6 == scope.local.ipv6);
                scope.remote_ipv6.extend(range.map(|range| (subnet.node, range.subnet(subnet.cidr))));
            }
        }
        // The host's own networks take precedence over a static subnet.
        fixed.retain(|subnet| !local.host_routes.iter().any(|route| overlap(*route, subnet.cidr)));
        // Two nodes have the same static subnet while its services are rescheduled. The last one in this order receives
        // the traffic: a responsive node wins, and then the newer record.
        fixed.sort_by_cached_key(|subnet| (!is_unresponsive(view, subnet.node), view.version::<Subnet>(&subnet.key())));
        let fixed = fixed.into_iter().map(|subnet| (subnet.cidr, subnet.node)).collect();
        let is_hole = |route: &Ipv4Net| cluster.ranges().any(|range| is_strict_subnet(*route, range));
        let holes = local.host_routes.iter().copied().filter(is_hole).collect();
        Input { view, cluster, node, local, scopes, fixed, holes }
    }

    /// Returns the ranges that the firewall protects, excluding any of the host's networks inside the pool.
    fn cluster_ranges(&self) -> Vec<Ipv4Net> {
        let mut cluster_ranges = Vec::from_iter(self.cluster.ranges().flat_map(|range| without(range, &self.holes)));
        cluster_ranges.extend(self.fixed.keys());
        Ipv4Net::aggregate(&cluster_ranges)
    }

    /// Returns the IPv6 ranges in which this node's networks have subnets, on any node.
    fn ipv6_ranges(&self) -> Vec<Ipv6Net> {
        let mut ranges = Vec::new();
        for ScopeSubnets { local, .. } in self.scopes.values() {
            match local.ipv6.filter(|_| self.cluster.is_in_pool(local.cidr)) {
                Some(range) => ranges.extend(self.cluster.pools().map(|pool| range.subnet(pool))),
                None => ranges.extend(local.ipv6_cidr()),
            }
        }
        Ipv6Net::aggregate(&ranges)
    }

    fn workers(&self) -> BTreeMap<Ipv4Addr, WorkerAccess> {
        let access = |peer: &MeshPeer| {
            let worker = self.view.worker(peer.node)?;
            let shared =
                self.view.list::<ReplicatedVolume>().filter(|own| own.has_role(self.node) && own.has_role(worker.id));
            Some((
                peer.address,
                WorkerAccess {
                    serves_ingress: worker.has_ingress,
                    ports: shared.map(ReplicatedVolume::port).collect(),
                },
            ))
        };
        self.view.list::<MeshPeer>().filter(|peer| peer.node != self.node).filter_map(access).collect()
    }

    fn mesh(&self) -> Option<MeshConfig> {
        let local = self.view.on_node::<MeshPeer>(self.node).next()?;
        let peer_records = self.view.list::<MeshPeer>().filter(|peer| peer.node != self.node);
        let peers: Vec<Peer> = peer_records.filter_map(|peer| self.peer(peer)).collect();
        if peers.is_empty() {
            return None;
        }
        let has_ipv6 = peers.iter().any(|peer| peer.endpoint.is_ipv6());
        let listen = if has_ipv6 { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        Some(MeshConfig { address: local.address, listen, peers })
    }

    fn peer(&self, record: &MeshPeer) -> Option<Peer> {
        let node = record.node;
        let host: IpAddr = self.view.get::<Node>(&node.to_string())?.address.parse().ok()?;
        let mut ranges: BTreeSet<Ipv4Net> = self.view.on_node::<AddressBlock>(node).map(|block| block.cidr).collect();
        // Add the subnets too: one from an older JACO version may be outside the node's address blocks until its node
        // replaces it.
        let subnets = self.view.on_node::<Subnet>(node).map(|subnet| subnet.cidr);
        let is_in_no_block =
            |cidr: &Ipv4Net| self.cluster.is_in_pool(*cidr) && !ranges.contains(&AddressBlock::containing(*cidr));
        let extra_subnets: Vec<Ipv4Net> =
            subnets.filter(|cidr| is_in_no_block(cidr) || self.fixed.get(cidr) == Some(&node)).collect();
        ranges.extend(extra_subnets.into_iter().chain([record.address.into()]));
        // The host's own networks take precedence, even while the other node still has a subnet in one of them.
        ranges.retain(|range| !self.holes.iter().any(|hole| hole.contains(range)));
        let ipv6_ranges = self.scopes.values().filter_map(|scope| scope.remote_ipv6.get(&node));
        let mtu = self.local.mtus.get(&node).copied().unwrap_or(MTU);
        Some(Peer {
            node,
            key: key::decode(&record.public_key)?,
            endpoint: (host, record.port).into(),
            address: record.address,
            ranges: ranges.into_iter().map(IpNet::V4).chain(ipv6_ranges.copied().map(IpNet::V6)).collect(),
            mtu,
        })
    }

    /// Returns `None` for a container with one network, where the default route is enough.
    fn container_routes(&self, container: &LocalContainer) -> Option<ContainerRoutes> {
        if container.addresses.len() <= 1 {
            return None;
        }
        let (spec, service) = container.spec(self.view)?;
        let routes = spec.networks_of(service).into_iter().filter_map(|network| {
            let subnets = self.scopes.get(&network.scope)?;
            let address = (*container.addresses.get(&network.scope.engine_name())?)?;
            subnets.local.cidr.contains(&address).then(|| subnets.routes())
        });
        Some(routes.flatten().collect())
    }
}

fn is_unresponsive(view: &View, node: NodeId) -> bool {
    view.get::<NodeStatus>(&node.to_string()).is_some_and(NodeStatus::is_unresponsive)
}

/// Returns the parts of a range that are outside all holes.
fn without(range: Ipv4Net, holes: &[Ipv4Net]) -> Vec<Ipv4Net> {
    if holes.iter().any(|hole| hole.contains(&range)) {
        return Vec::new();
    }
    if !holes.iter().any(|hole| range.contains(hole)) {
        return vec![range];
    }
    range.subnets(range.prefix_len() + 1).into_iter().flatten().flat_map(|half| without(half, holes)).collect()
}
