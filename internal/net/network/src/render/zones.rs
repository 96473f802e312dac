//! Derives the DNS zone of each network that has a bridge on this node. Does no I/O.
//!
//! A zone includes the replicas on all nodes, and every cluster change triggers a pass. A pass therefore reuses each
//! zone whose inputs are unchanged: its network's subnets, the deployments that may join the network, and the nodes
//! that are not fully reachable (see [`Reachability`]).

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ipnet::Ipv4Net;
use jaco_state::View;
use jaco_types::{
    DeploymentName, DeploymentRevision, DeploymentSpec, JoinedNetwork, NetworkScope, NodeId, NodeStatus, Protocol,
    Reachability, ReplicaDesired, ReplicaObserved, ServiceName, ServiceSpec, Subnet,
};

use super::{Input, ScopeSubnets};
use crate::dns::table::{Distance, Replica, Service, Zone};
use crate::local::{ipv4, spec_of};

/// Maximum number of ports in a service's SRV records.
const MAX_PORTS: usize = 16;

/// The nodes that are not fully reachable.
type ImpairedNodes = BTreeMap<NodeId, Reachability>;

/// One node's zones, with the inputs from which they were built.
#[derive(Default)]
pub(crate) struct Zones {
    view: View,
    impaired: ImpairedNodes,
    by_scope: BTreeMap<NetworkScope, CachedZone>,
}

struct CachedZone {
    local: Subnet,
    remote: Vec<Ipv4Net>,
    zone: Arc<Zone>,
}

impl Zones {
    pub(super) fn get(&self, scope: &NetworkScope) -> Option<&Arc<Zone>> {
        Some(&self.by_scope.get(scope)?.zone)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&NetworkScope, &Arc<Zone>)> {
        self.by_scope.iter().map(|(scope, cached)| (scope, &cached.zone))
    }

    /// `specs` are the specs of all active revisions.
    pub(super) fn update(&mut self, input: &Input<'_>, specs: &[&DeploymentSpec]) {
        self.drop_outdated(input);
        let missing = input.scopes.iter().filter(|(scope, _)| !self.by_scope.contains_key(**scope));
        let mut new_zones: BTreeMap<&NetworkScope, (&ScopeSubnets<'_>, Zone)> = missing
            .map(|(scope, subnets)| {
                (*scope, (subnets, Zone::new(subnets.local.cidr, subnets.local.internal, subnets.local.ipv6)))
            })
            .collect();
        for spec in specs {
            if new_zones.keys().any(|scope| may_join(input.view, &spec.name, scope)) {
                add_services(input, &self.impaired, spec, &mut new_zones);
            }
        }
        for (scope, (subnets, zone)) in new_zones {
            let cached =
                CachedZone { local: subnets.local.clone(), remote: subnets.remote.clone(), zone: Arc::new(zone) };
            self.by_scope.insert(scope.clone(), cached);
        }
    }

    fn drop_outdated(&mut self, input: &Input<'_>) {
        let all = input.view.list::<NodeStatus>().map(|status| (status.id, status.reachability(&input.local.pings)));
        let impaired: ImpairedNodes =
            all.filter(|(_, reachability)| *reachability != Reachability::Reachable).collect();
        if impaired != self.impaired {
            self.by_scope.clear();
        }
        let changed = input.view.deployments_changed_since(&self.view);
        self.by_scope.retain(|scope, cached| {
            let Some(subnets) = input.scopes.get(scope) else { return false };
            let has_same_subnets = *subnets.local == cached.local && subnets.remote == cached.remote;
            let is_relevant =
                |deployment| may_join(&self.view, deployment, scope) || may_join(input.view, deployment, scope);
            has_same_subnets && !changed.iter().any(is_relevant)
        });
        self.view = input.view.clone();
        self.impaired = impaired;
    }
}

/// Whether a deployment may join a network. Every stored revision counts, because replicas of older revisions may still
/// be running.
fn may_join(view: &View, deployment: &DeploymentName, scope: &NetworkScope) -> bool {
    if let Some(owner) = &scope.deployment {
        return owner == deployment;
    }
    let services =
        view.of_deployment::<DeploymentRevision>(deployment).flat_map(|revision| revision.spec.services.values());
    let mut attachments = services.flat_map(|service| service.container.networks.values());
    attachments.any(|attachment| attachment.external.as_ref() == Some(&scope.network))
}

/// Adds a deployment's services to the zones of the networks that they use.
fn add_services(
    input: &Input<'_>,
    impaired: &ImpairedNodes,
    spec: &DeploymentSpec,
    zones: &mut BTreeMap<&NetworkScope, (&ScopeSubnets<'_>, Zone)>,
) {
    let mut replicas: BTreeMap<&ServiceName, Vec<&ReplicaDesired>> = BTreeMap::new();
    for replica in input.view.replicas_of(&spec.name) {
        replicas.entry(&replica.service).or_default().push(replica);
    }
    for (name, service) in &spec.services {
        let replicas = replicas.get(name).map(Vec::as_slice).unwrap_or_default();
        for network in networks_in_use(input, spec, service, replicas) {
            let Some((subnets, zone)) = zones.get_mut(&network.scope) else { continue };
            let entry = Service {
                name: name.as_str().to_ascii_lowercase(),
                deployment: spec.name.as_str().to_ascii_lowercase(),
                ports: ports(spec, name, service),
                ipv6_address: network.attachment.ipv6_address,
                replicas: replicas.iter().map(|desired| replica(input, impaired, subnets, desired)).collect(),
            };
            let container = &service.container;
            // Docker Compose numbers containers from 1.
            let compose_name = (spec.is_compose_up && service.replicas == 1).then(|| format!("{}-{name}-1", spec.name));
            let aliases = network.attachment.aliases.iter().chain(&container.container_name).chain(&container.hostname);
            let suffix = spec.is_compose_up.then(|| spec.compose_network_name(&network.key).to_ascii_lowercase());
            zone.add(entry, aliases.chain(&compose_name), suffix.as_deref());
        }
    }
}

/// Returns a service's networks, including those that replicas of older revisions still use during a rollout.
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

fn replica(
    input: &Input<'_>,
    impaired: &ImpairedNodes,
    subnets: &ScopeSubnets<'_>,
    desired: &ReplicaDesired,
) -> Replica {
    let observed = input.view.get::<ReplicaObserved>(desired.id.as_str());
    let locate = |observed: &ReplicaObserved, endpoints: &[jaco_types::Endpoint]| {
        let address = endpoints
            .iter()
            .filter_map(|endpoint| ipv4(endpoint.address))
            .find(|address| subnets.contains(*address))?;
        let distance = match impaired.get(&observed.node) {
            Some(Reachability::Slow) => Distance::Slow,
            _ if observed.node == input.node => Distance::Local,
            Some(Reachability::Lost) => return None,
            Some(Reachability::Suspect) => Distance::Unreachable,
            Some(Reachability::Reachable) | None => Distance::Remote,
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
            jaco_types::Placeholder::expand(text, |placeholder| placeholder.value(desired, 0)).to_ascii_lowercase()
        }),
    }
}

/// Returns the container ports that the compose file and `jaco.yaml` declare.
fn ports(spec: &DeploymentSpec, name: &ServiceName, service: &ServiceSpec) -> BTreeSet<(Protocol, u16)> {
    let routed = spec.routes.iter().filter(|route| route.service == *name).map(|route| (Protocol::Tcp, route.port));
    let published = service.ports.iter().map(|port| (port.protocol, port.target));
    let exposed = service.container.expose.iter().filter_map(|text| match text.strip_suffix("/udp") {
        Some(port) => Some((Protocol::Udp, port.parse().ok()?)),
        None => Some((Protocol::Tcp, text.trim_end_matches("/tcp").parse().ok()?)),
    });
    routed.chain(published).chain(exposed).take(MAX_PORTS).collect()
}
