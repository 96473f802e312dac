//! Derives the names that the containers of this node can resolve. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use ipnet::Ipv4Net;
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, JoinedNetwork, NodeState, NodeStatus, Protocol, ReplicaDesired,
    ReplicaObserved, Scope, ServiceName, ServiceSpec,
};

use super::{Input, ScopeSubnets};
use crate::dns::table::{Client, Distance, NameTable, Replica, Service, Zone};
use crate::local::{LocalContainer, ipv4, spec_of};

/// Maximum number of ports of a service in its SRV records.
const MAX_PORTS: usize = 16;

type Zones<'a> = BTreeMap<&'a Scope, Arc<Zone>>;

pub(super) fn render(input: &Input<'_>, inside: &[Ipv4Net]) -> NameTable {
    let view = input.view;
    let specs: Vec<&DeploymentSpec> =
        view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name)).collect();
    let zones = zones(input, &specs);
    let containers = input.local.containers.as_ref().map(|all| all.iter().map(|found| found.id.clone()).collect());
    let mut table = NameTable { inside: inside.to_vec(), containers, ..NameTable::default() };
    for spec in &specs {
        table
            .all_services
            .extend(spec.services.keys().map(|service| format!("{service}.{}", spec.name).to_ascii_lowercase()));
    }
    for subnet in &input.local.sandbox_subnets {
        table.by_subnet.insert(subnet.network(), (*subnet, Arc::new(Client { is_sandbox: true, ..Client::default() })));
    }
    for (scope, zone) in &zones {
        let client = Client {
            deployment: scope.owner().to_ascii_lowercase(),
            zones: vec![Arc::clone(zone)],
            ..Client::default()
        };
        table.by_subnet.insert(zone.subnet.network(), (zone.subnet, Arc::new(client)));
    }
    // The engine may be away when the daemon starts. The store still knows the running containers.
    if input.local.containers.is_none() {
        let replicas = view.on_node::<ReplicaDesired>(input.node);
        for client in replicas.filter_map(|replica| stored_client(input, &zones, inside, replica)) {
            table.add_client(client, None);
        }
    }
    for container in input.local.containers() {
        table.add_client(container_client(input, &zones, inside, container), container.run.clone());
    }
    table
}

/// The zone of each scope that has a bridge here.
fn zones<'a>(input: &Input<'a>, specs: &[&'a DeploymentSpec]) -> Zones<'a> {
    let mut replicas: BTreeMap<(&DeploymentName, &ServiceName), Vec<&ReplicaDesired>> = BTreeMap::new();
    for replica in input.view.list::<ReplicaDesired>() {
        replicas.entry((&replica.deployment, &replica.service)).or_default().push(replica);
    }
    let mut zones: BTreeMap<&Scope, Zone> = input
        .scopes
        .iter()
        .map(|(scope, subnets)| (*scope, Zone::new(subnets.own.cidr, subnets.own.internal)))
        .collect();
    for (spec, (name, service)) in
        specs.iter().flat_map(|spec| spec.services.iter().map(move |service| (*spec, service)))
    {
        let replicas = replicas.get(&(&spec.name, name)).map(Vec::as_slice).unwrap_or_default();
        for network in networks_in_use(input, spec, service, replicas) {
            let Some((zone, subnets)) = zones.get_mut(&network.scope).zip(input.scopes.get(&network.scope)) else {
                continue;
            };
            let entry = Service {
                name: name.as_str().to_ascii_lowercase(),
                deployment: spec.name.as_str().to_ascii_lowercase(),
                ports: ports(spec, name, service),
                replicas: replicas.iter().map(|desired| replica(input, subnets, desired)).collect(),
            };
            let container = &service.container;
            zone.add(
                entry,
                network.attachment.aliases.iter().chain(&container.container_name).chain(&container.hostname),
            );
        }
    }
    zones.into_iter().map(|(scope, zone)| (scope, Arc::new(zone))).collect()
}

/// The networks of a service, and those that its replicas of older revisions still have during a rollout.
fn networks_in_use(
    input: &Input<'_>,
    spec: &DeploymentSpec,
    service: &ServiceSpec,
    replicas: &[&ReplicaDesired],
) -> Vec<JoinedNetwork> {
    let revisions: BTreeMap<u64, &ReplicaDesired> =
        replicas.iter().map(|replica| (replica.revision, *replica)).collect();
    let specs = revisions.into_values().filter_map(|replica| spec_of(input.view, replica)).chain([(spec, service)]);
    let networks = specs.flat_map(|(spec, service)| spec.networks_of(service));
    networks.map(|network| (network.scope.clone(), network)).collect::<BTreeMap<_, _>>().into_values().collect()
}

fn replica(input: &Input<'_>, subnets: &ScopeSubnets<'_>, desired: &ReplicaDesired) -> Replica {
    let observed = input.view.get::<ReplicaObserved>(desired.id.as_str());
    let locate = |observed: &ReplicaObserved, endpoints: &[jaco_types::Endpoint]| {
        let address = endpoints
            .iter()
            .filter_map(|endpoint| ipv4(endpoint.address))
            .find(|address| subnets.contains(*address))?;
        let distance = match input.view.get::<NodeStatus>(&observed.node.to_string()) {
            _ if observed.node == input.node => Distance::Local,
            Some(status) if status.state == NodeState::Down => return None,
            Some(status) if status.is_silent() => Distance::Unreachable,
            Some(_) | None => Distance::Remote,
        };
        Some((distance, address))
    };
    let hostname = spec_of(input.view, desired)
        .and_then(|(_, service)| service.templates.and(service.container.hostname.as_ref()));
    Replica {
        id: desired.id.to_string(),
        index: desired.index.to_string().to_ascii_lowercase(),
        serving: observed.and_then(|observed| locate(observed, observed.serving(desired)?.1)),
        starting: observed.and_then(|observed| locate(observed, &observed.starting_endpoints)),
        hostname: hostname.map(|text| {
            jaco_types::Placeholder::fill(text, |placeholder| placeholder.value(desired, 0)).to_ascii_lowercase()
        }),
    }
}

/// The container ports that the manifests name.
fn ports(spec: &DeploymentSpec, name: &ServiceName, service: &ServiceSpec) -> BTreeSet<(Protocol, u16)> {
    let routed = spec.routes.iter().filter(|route| route.service == *name).map(|route| (Protocol::Tcp, route.port));
    let published = service.ports.iter().map(|port| (port.protocol, port.target));
    let exposed = service.container.expose.iter().filter_map(|text| match text.strip_suffix("/udp") {
        Some(port) => Some((Protocol::Udp, port.parse().ok()?)),
        None => Some((Protocol::Tcp, text.trim_end_matches("/tcp").parse().ok()?)),
    });
    routed.chain(published).chain(exposed).take(MAX_PORTS).collect()
}

/// The container of a replica as the store knows it; `None` without its spec or its observation.
fn stored_client(input: &Input<'_>, zones: &Zones<'_>, inside: &[Ipv4Net], replica: &ReplicaDesired) -> Option<Client> {
    let (spec, service) = spec_of(input.view, replica)?;
    let observed = input.view.get::<ReplicaObserved>(replica.id.as_str())?;
    Some(Client {
        container: observed.container_id.clone().unwrap_or_default(),
        service: replica.service.as_str().to_ascii_lowercase(),
        replica: replica.id.to_string(),
        addresses: observed.endpoints.iter().filter_map(|endpoint| ipv4(endpoint.address)).collect(),
        ..client(input, zones, inside, spec, service)
    })
}

fn container_client(input: &Input<'_>, zones: &Zones<'_>, inside: &[Ipv4Net], container: &LocalContainer) -> Client {
    // Without a spec it has no addresses here, and so gets the names of the bridge on which it asks.
    let Some((spec, service)) = container.spec(input.view) else { return Client::default() };
    // A stopped container may still name an address whose subnet has gone to another scope.
    let with_gateway = spec.networks_of(service).into_iter().filter_map(|network| {
        let address = (*container.addresses.get(&network.scope.engine_name())?)?;
        let subnet = input.scopes.get(&network.scope)?.own;
        subnet.cidr.contains(&address).then(|| (address, subnet.gateway()))
    });
    let with_gateway: Vec<(Ipv4Addr, Ipv4Addr)> = with_gateway.collect();
    let is_routed = container.run.as_ref().is_some_and(|run| input.local.routes_attempted.contains(run));
    Client {
        container: container.id.clone(),
        service: container.service.to_ascii_lowercase(),
        replica: container.replica.clone(),
        addresses: with_gateway.iter().map(|(address, _)| *address).collect(),
        way_to_resolver: with_gateway.first().copied(),
        waits_for_routes: container.addresses.len() > 1 && !is_routed,
        ..client(input, zones, inside, spec, service)
    }
}

fn client(
    input: &Input<'_>,
    zones: &Zones<'_>,
    inside: &[Ipv4Net],
    spec: &DeploymentSpec,
    service: &ServiceSpec,
) -> Client {
    let networks = spec.networks_of(service);
    let scopes = || networks.iter().filter_map(|network| input.scopes.get(&network.scope));
    let has_way_out = scopes().any(|subnets| !subnets.own.internal);
    // The daemon asks the upstream from the host, which reaches more than the container may.
    let may_reach = |address: Ipv4Addr| {
        if inside.iter().any(|range| range.contains(&address)) {
            return scopes().any(|subnets| subnets.contains(address) && subnets.own.gateway() != address);
        }
        has_way_out && !address.is_loopback() && !address.is_unspecified()
    };
    let named = service.container.dns.iter().filter_map(|text| text.parse::<IpAddr>().ok()).filter_map(ipv4);
    let links = service.container.links.iter();
    Client {
        deployment: spec.name.as_str().to_ascii_lowercase(),
        zones: networks.iter().filter_map(|network| zones.get(&network.scope).cloned()).collect(),
        links: links
            .map(|(service, alias)| (alias.to_ascii_lowercase(), service.as_str().to_ascii_lowercase()))
            .collect(),
        upstreams: named
            .filter(|address| may_reach(*address))
            .map(|address| SocketAddr::from((address, 53)))
            .take(3)
            .collect(),
        search: service.container.dns_search.clone(),
        ..Client::default()
    }
}
