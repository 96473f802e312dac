//! Derives the DNS names that this node's containers can resolve. Does no I/O.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use ipnet::Ipv4Net;
use jaco_types::{
    AddressBlock, Deployment, DeploymentSpec, MeshPeer, NodeStatus, Reachability, ReplicaDesired, ReplicaObserved,
    ServiceSpec, Stored,
};

use super::{Input, Zones};
use crate::dns::table::{Client, NameTable};
use crate::local::{LocalContainer, ipv4, spec_of};

/// If this node recovered from being down within this window, a daemon that has just started still probes the
/// containers' connections.
const RECENT_RECOVERY_MS: u64 = 300_000;

pub(super) fn render(input: &Input<'_>, cluster_ranges: &[Ipv4Net], zones: &mut Zones) -> NameTable {
    let view = input.view;
    let specs: Vec<&DeploymentSpec> =
        view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name)).collect();
    zones.update(input, &specs);
    let containers = input.local.containers.as_ref().map(|all| all.iter().map(|found| found.id.clone()).collect());
    let mut table = NameTable { cluster_ranges: cluster_ranges.to_vec(), containers, ..NameTable::default() };
    table.recovered_at = recent_recovery(input);
    for peer in view.list::<MeshPeer>().filter(|peer| peer.node != input.node) {
        let version = view.version::<MeshPeer>(&peer.key()).unwrap_or_default();
        table.boots.extend(view.on_node::<AddressBlock>(peer.node).map(|block| (block.cidr, version)));
    }
    // Skip nodes that have not been pinged yet, because they may well be reachable.
    for status in view.list::<NodeStatus>().filter(|status| input.local.pings.contains_key(&status.id)) {
        let blocks = || view.on_node::<AddressBlock>(status.id).map(|block| block.cidr);
        let reachability = status.reachability(&input.local.pings);
        if reachability >= Reachability::Suspect {
            table.suspect_or_lost.extend(blocks());
        }
        if view.is_abandoned(status) {
            table.abandoned.extend(blocks());
        }
        if reachability == Reachability::Lost {
            table.lost.extend(blocks());
        }
    }
    // Treat this node's own containers as abandoned only if Docker is unresponsive. While Docker works, this node stops
    // its replaced containers itself.
    let local_status = view.get::<NodeStatus>(&input.node.to_string());
    if local_status.is_some_and(|status| status.is_evicted() && !status.conditions().can_run) {
        table.abandoned.extend(view.on_node::<AddressBlock>(input.node).map(|block| block.cidr));
    }
    for spec in &specs {
        table
            .all_services
            .extend(spec.services.keys().map(|service| format!("{service}.{}", spec.name).to_ascii_lowercase()));
    }
    for subnet in &input.local.sandbox_subnets {
        table.by_subnet.insert(subnet.network(), (*subnet, Arc::new(Client { is_sandbox: true, ..Client::default() })));
    }
    for (scope, zone) in zones.iter() {
        let client = Client {
            deployment: scope.owner().to_ascii_lowercase(),
            zones: vec![Arc::clone(zone)],
            ..Client::default()
        };
        table.by_subnet.insert(zone.subnet.network(), (zone.subnet, Arc::new(client)));
    }
    // Docker may be down when the daemon starts. The cluster state still lists the running containers.
    if input.local.containers.is_none() {
        let replicas = view.on_node::<ReplicaDesired>(input.node);
        for client in replicas.filter_map(|replica| stored_client(input, zones, cluster_ranges, replica)) {
            table.add_client(client, None);
        }
    }
    for container in input.local.containers() {
        table.add_client(container_client(input, zones, cluster_ranges, container), container.instance.clone());
    }
    table
}

fn recent_recovery(input: &Input<'_>) -> Option<u64> {
    let (view, now_ms) = (input.view, input.view.now_ms());
    // This check lets most passes skip the audit log.
    let outages = view.get::<NodeStatus>(&input.node.to_string())?.short_silences;
    let hostname = view.hostname(input.node).filter(|_| outages.has_recovered_within(RECENT_RECOVERY_MS, now_ms))?;
    let mut recent = view.audit().rev().take_while(|record| now_ms.abs_diff(record.time_ms) < RECENT_RECOVERY_MS);
    let recovery = recent.find(|record| {
        record.event == "node_recovered" && record.payload.get("hostname").is_some_and(|name| name == hostname.as_str())
    });
    recovery.map(|record| record.time_ms)
}

/// Builds the client for a replica from the cluster state. Returns `None` if its spec or observed state is missing.
fn stored_client(
    input: &Input<'_>,
    zones: &Zones,
    cluster_ranges: &[Ipv4Net],
    replica: &ReplicaDesired,
) -> Option<Client> {
    let (spec, service) = spec_of(input.view, replica)?;
    let observed = input.view.get::<ReplicaObserved>(replica.id.as_str())?;
    Some(Client {
        container: observed.container_id.clone().unwrap_or_default(),
        service: replica.service.as_str().to_ascii_lowercase(),
        replica: replica.id.to_string(),
        addresses: observed.endpoints.iter().filter_map(|endpoint| ipv4(endpoint.address)).collect(),
        ..client(input, zones, cluster_ranges, spec, service)
    })
}

fn container_client(
    input: &Input<'_>,
    zones: &Zones,
    cluster_ranges: &[Ipv4Net],
    container: &LocalContainer,
) -> Client {
    // Without a spec, the container has no addresses here, so it resolves the names of the bridge that its query
    // arrives on.
    let Some((spec, service)) = container.spec(input.view) else { return Client::default() };
    // Ignore addresses outside the network's subnet: a stopped container may still list an address whose subnet was
    // reassigned to another network.
    let with_gateway = spec.networks_of(service).into_iter().filter_map(|network| {
        let address = (*container.addresses.get(&network.scope.engine_name())?)?;
        let subnet = input.scopes.get(&network.scope)?.local;
        subnet.cidr.contains(&address).then(|| (address, subnet.gateway()))
    });
    let with_gateway: Vec<(Ipv4Addr, Ipv4Addr)> = with_gateway.collect();
    let is_routed = container.instance.as_ref().is_some_and(|instance| input.local.routes_attempted.contains(instance));
    Client {
        container: container.id.clone(),
        service: container.service.to_ascii_lowercase(),
        replica: container.replica.clone(),
        addresses: with_gateway.iter().map(|(address, _)| *address).collect(),
        resolver_route: with_gateway.first().copied(),
        waits_for_routes: container.addresses.len() > 1 && !is_routed,
        ..client(input, zones, cluster_ranges, spec, service)
    }
}

fn client(
    input: &Input<'_>,
    zones: &Zones,
    cluster_ranges: &[Ipv4Net],
    spec: &DeploymentSpec,
    service: &ServiceSpec,
) -> Client {
    let networks = spec.networks_of(service);
    let scopes = || networks.iter().filter_map(|network| input.scopes.get(&network.scope));
    let has_egress = scopes().any(|subnets| !subnets.local.internal);
    // Allow only `dns` servers that the container itself may reach. The daemon queries them from the host, which can
    // reach more.
    let may_reach = |address: Ipv4Addr| {
        if cluster_ranges.iter().any(|range| range.contains(&address)) {
            return scopes().any(|subnets| subnets.contains(address) && subnets.local.gateway() != address);
        }
        has_egress && !address.is_loopback() && !address.is_unspecified()
    };
    let configured_servers =
        service.container.dns.iter().filter_map(|text| text.parse::<IpAddr>().ok()).filter_map(ipv4);
    let links = service.container.links.iter();
    Client {
        deployment: spec.name.as_str().to_ascii_lowercase(),
        zones: networks.iter().filter_map(|network| zones.get(&network.scope).cloned()).collect(),
        links: links
            .map(|(service, alias)| (alias.to_ascii_lowercase(), service.as_str().to_ascii_lowercase()))
            .collect(),
        upstreams: configured_servers
            .filter(|address| may_reach(*address))
            .map(|address| SocketAddr::from((address, 53)))
            .take(3)
            .collect(),
        search: service.container.dns_search.clone(),
        ..Client::default()
    }
}
