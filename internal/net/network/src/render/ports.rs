//! Derives the NAT rules for published ports. `docs/reference/published-ports.md` describes their effect.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;

use jaco_types::{
    Forwarding, JoinedNetwork, MeshPeer, Node, PortRoute, ReplicaDesired, ReplicaObserved, Route, is_ingress_port,
};

use super::Input;
use crate::firewall::{KernelPort, TAILSCALE_PORT};
use crate::local::{ipv4, ipv6_address, spec_of};

/// There is one rule per port and replica. Any further ports are left to the proxy.
pub(super) const MAX_PORT_RULES: usize = 1024;

pub(super) fn kernel_ports(input: &Input<'_>) -> Vec<KernelPort> {
    let mut routes = Vec::from_iter(input.view.list::<PortRoute>().filter(|port| is_direct(input, port)));
    // The limit must not close a port that the proxy does not serve.
    routes.sort_by_key(|port| port.binding.forwarding != Forwarding::DirectOnly);
    let mut ports = Vec::new();
    for (route, is_ipv6) in routes.into_iter().flat_map(|route| [(route, false), (route, true)]) {
        let targets = Vec::from_iter(local_targets(input, route, is_ipv6));
        let is_bound = |own: &IpAddr| !own.is_loopback() && own.is_ipv6() == is_ipv6;
        let bound = route.binding.addresses.iter().copied().filter(is_bound).map(Some);
        // In the older modes, `keep_client_address` applies only to IPv4.
        let serves_ipv6 = input.local.serves_ipv6.unwrap_or(input.cluster.serves_ipv6);
        let is_served = !is_ipv6 || (serves_ipv6 && route.binding.forwarding != Forwarding::Proxy);
        let everywhere = (route.binding.addresses.is_empty() && is_served).then_some(None);
        for address in bound.chain(everywhere).filter(|_| !targets.is_empty()) {
            ports.extend(free_ranges(input, route).into_iter().map(|ports| {
                let same_port = route.binding.last_port.map(|_| *ports.start());
                let target = |target: &SocketAddr| SocketAddr::new(target.ip(), same_port.unwrap_or(target.port()));
                let targets = targets.iter().map(target).collect();
                KernelPort { protocol: route.protocol, address, ports, targets }
            }));
        }
    }
    let mut rules = 0;
    let within_limit = |port: &KernelPort| {
        rules += port.targets.len();
        rules <= MAX_PORT_RULES
    };
    ports.into_iter().take_while(within_limit).collect()
}

fn is_direct(input: &Input<'_>, port: &PortRoute) -> bool {
    let view = input.view;
    // A rule would steal the traffic of another process that uses the port, or that of the routes.
    let is_taken = input.local.unavailable_ports.contains_key(&(port.protocol, port.host_port));
    let is_ingress = is_ingress_port(port.protocol, port.host_port);
    match port.binding.forwarding {
        Forwarding::Proxy => {
            let older = view.active_spec(&port.deployment).filter(|spec| !spec.is_compose_up);
            let service = older.and_then(|spec| spec.services.get(&port.service));
            service.is_some_and(|service| service.keep_client_address) && !is_taken && !is_ingress
        }
        Forwarding::Direct if is_ingress => view.count::<Route>() == 0 && view.dashboard_domain().is_none(),
        Forwarding::Direct | Forwarding::DirectOnly => !is_taken || port.binding.last_port.is_some(),
    }
}

/// Returns the serving containers on this node, each with the container port of the revision that it runs.
fn local_targets<'a>(input: &'a Input<'_>, port: &'a PortRoute, is_ipv6: bool) -> impl Iterator<Item = SocketAddr> {
    let replicas = input.view.on_node::<ReplicaDesired>(input.node);
    replicas.filter(|replica| replica.deployment == port.deployment && replica.service == port.service).filter_map(
        move |replica| {
            let observed = input.view.get::<ReplicaObserved>(replica.id.as_str())?;
            let (container, endpoints) = observed.serving(replica).filter(|_| observed.node == input.node)?;
            let spec = input.view.spec(&port.deployment, observed.revision_of(replica, container));
            let service = spec.and_then(|spec| spec.services.get(&port.service));
            let mut published = service.into_iter().flat_map(|own| &own.ports);
            let own = published.find(|own| (own.protocol, own.host_port) == (port.protocol, port.host_port));
            let with_ipv6 = |network: JoinedNetwork| {
                let endpoint = endpoints.iter().find(|endpoint| endpoint.network == network.key)?;
                ipv6_address(input.view, input.node, &network, ipv4(endpoint.address)?)
            };
            let address = match is_ipv6 {
                true => spec?.networks_of(service?).into_iter().find_map(with_ipv6)?,
                false => ipv4(endpoints.first()?.address)?.into(),
            };
            Some(SocketAddr::new(address, own.map_or(port.target, |own| own.target)))
        },
    )
}

/// Returns a route's ports. A wide range leaves out those of the node itself and of other published ports.
fn free_ranges(input: &Input<'_>, route: &PortRoute) -> Vec<RangeInclusive<u16>> {
    let range = route.binding.range(route.host_port);
    if route.binding.last_port.is_none() {
        return vec![range];
    }
    let node = input.view.get::<Node>(&input.node.to_string());
    let listeners = node.into_iter().flat_map(|node| [&node.grpc_address, &node.cluster_address]);
    let is_single = |other: &&PortRoute| other.protocol == route.protocol && other.binding.last_port.is_none();
    let mut used = BTreeSet::from([TAILSCALE_PORT]);
    used.extend(listeners.filter_map(|address| Some(address.parse::<SocketAddr>().ok()?.port())));
    used.extend(input.view.on_node::<MeshPeer>(input.node).map(|peer| peer.port));
    used.extend(input.view.list::<PortRoute>().filter(is_single).map(|other| other.host_port));
    let (mut ranges, mut first) = (Vec::new(), Some(route.host_port));
    for port in used.range(range.clone()) {
        ranges.extend(first.map(|first| first..=port.saturating_sub(1)));
        first = port.checked_add(1);
    }
    ranges.extend(first.map(|first| first..=*range.end()));
    ranges.retain(|range| !range.is_empty());
    ranges
}

/// The rules follow from the desired replicas, so that they exist before the proxy can reach a container.
pub(super) fn masked_gateways(input: &Input<'_>) -> BTreeMap<Ipv4Addr, Ipv4Addr> {
    let own = input.view.on_node::<MeshPeer>(input.node).next();
    let source = own.map_or(input.cluster.mesh_cidr.network(), |peer| peer.address);
    let services = input.view.on_node::<ReplicaDesired>(input.node).filter_map(|replica| spec_of(input.view, replica));
    let publishing = services.filter(|(spec, service)| spec.is_compose_up && !service.ports.is_empty());
    let networks = publishing.flat_map(|(spec, service)| spec.networks_of(service));
    networks.filter_map(|network| Some((input.scopes.get(&network.scope)?.local.gateway(), source))).collect()
}

/// Returns the containers in older modes that share a network with a masked gateway. They may trust that gateway as
/// their proxy.
pub(super) fn unmasked_containers(input: &Input<'_>) -> BTreeSet<Ipv4Addr> {
    let masked = masked_gateways(input);
    let is_masked = |network: &JoinedNetwork| {
        input.scopes.get(&network.scope).is_some_and(|scope| masked.contains_key(&scope.local.gateway()))
    };
    let is_affected = |replica: &&ReplicaDesired| {
        spec_of(input.view, replica)
            .is_some_and(|(spec, service)| !spec.is_compose_up && spec.networks_of(service).iter().any(is_masked))
    };
    let replicas = input.view.on_node::<ReplicaDesired>(input.node).filter(is_affected);
    let observed = replicas.filter_map(|replica| input.view.get::<ReplicaObserved>(replica.id.as_str()));
    let endpoints = observed.flat_map(|observed| {
        observed.endpoints.iter().chain(observed.outgoing.iter().flat_map(|outgoing| &outgoing.endpoints))
    });
    endpoints.filter_map(|endpoint| ipv4(endpoint.address)).collect()
}
