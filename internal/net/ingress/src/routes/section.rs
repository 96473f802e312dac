//! Builds the part of the routing table that belongs to one deployment. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use jaco_state::View;
use jaco_types::{
    AcmeSettings, CLUSTER_KEY, Deployment, DeploymentName, DeploymentSpec, ManagedCertificate, MeshPeer, NodeId,
    NodeStatus, PingResults, PortRoute, Reachability, ReplicaObserved, ReplicaState, Route, RouteTls, ServiceName,
    VerificationState,
};

use crate::routes::table::{Backend, Endpoint, PortRule, RouteRule, UpstreamProtocol};

#[cfg(test)]
mod tests;

/// The label with which a service requests HTTP/2 without TLS.
pub const H2C_LABEL: &str = "jaco.io/h2c";

/// The labels with which a service selects a protocol. The first matching label wins.
const PROTOCOL_LABELS: [(&str, UpstreamProtocol); 3] = [
    (jaco_types::PROXY_PROTOCOL_LABEL, UpstreamProtocol::ProxyV2),
    ("jaco.io/https", UpstreamProtocol::Https),
    (H2C_LABEL, UpstreamProtocol::H2c),
];

type ServiceKey<'a> = (&'a DeploymentName, &'a ServiceName);

/// A container that may receive traffic.
struct Candidate {
    container: String,
    /// Its address on the network of its default route. Responses from its other addresses would not be routed back to
    /// another node.
    address: IpAddr,
    /// Its node, if it is remote.
    remote: Option<NodeId>,
    /// The reachability of its node.
    reachability: Reachability,
    /// Whether it is a new container that has not passed health verification, in which a rollout checks that it becomes
    /// and stays healthy.
    is_unverified: bool,
    /// The revision that it runs.
    revision: u64,
}

/// The service behind a route or a published port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Destination<'a> {
    key: ServiceKey<'a>,
    port: u16,
    /// The revisions whose containers listen on a different port, mapped to that port.
    other_ports: BTreeMap<u64, u16>,
}

/// The services that receive a route's requests or a published port's connections.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Recipients<'a> {
    destination: Destination<'a>,
    /// The service that received the traffic in the last stable revision (the newest one whose rollouts all completed).
    /// Set only while it still shares the traffic with the destination.
    predecessor: Option<Destination<'a>>,
}

impl<'a> From<Destination<'a>> for Recipients<'a> {
    fn from(destination: Destination<'a>) -> Self {
        Recipients { destination, predecessor: None }
    }
}

/// The state that determines whether this node can reach the containers on other nodes.
#[derive(PartialEq, Eq)]
pub(super) struct NodeReachability {
    local_node: NodeId,
    in_mesh: BTreeSet<NodeId>,
    /// The nodes that are not fully reachable.
    impaired: BTreeMap<NodeId, Reachability>,
}

impl NodeReachability {
    pub(super) fn read(view: &View, local_node: NodeId, pings: &PingResults) -> Self {
        // A node needs neither the leader nor the mesh to reach its own containers.
        let reachability = |status: &NodeStatus| match status.id == local_node {
            true if !status.conditions().can_run => Reachability::Suspect,
            true if status.has_memory_pressure() => Reachability::Slow,
            true => Reachability::Reachable,
            false => status.reachability(pings),
        };
        let all = view.list::<NodeStatus>().map(|status| (status.id, reachability(status)));
        // The other nodes let a worker reach their containers only if it serves the ingress.
        let serves_ingress = view.worker(local_node).is_none_or(|worker| worker.has_ingress);
        NodeReachability {
            local_node,
            in_mesh: view.list::<MeshPeer>().map(|peer| peer.node).filter(|_| serves_ingress).collect(),
            impaired: all.filter(|(_, reachability)| *reachability != Reachability::Reachable).collect(),
        }
    }

    pub(super) fn lost(&self) -> impl Iterator<Item = NodeId> {
        self.impaired.iter().filter(|(_, reachability)| **reachability == Reachability::Lost).map(|(node, _)| *node)
    }
}

/// The routes and published ports of one deployment.
#[derive(Default)]
pub(super) struct RoutesAndPorts<'a> {
    pub(super) routes: Vec<&'a Route>,
    pub(super) ports: Vec<&'a PortRoute>,
}

/// The rules of one deployment. They refer to the section's own backends by index.
#[derive(Default)]
pub(super) struct Section {
    pub(super) routes: Vec<RouteRule>,
    pub(super) ports: Vec<PortRule>,
    pub(super) backends: Vec<Backend>,
}

/// Builds a deployment's section. A service's upstreams are its [serving](ReplicaObserved::serving) containers, on this
/// node and on the nodes that are reachable through the WireGuard mesh.
///
/// [`Renderer`](super::renderer::Renderer) caches the result, so it must track every kind of record that is read here.
pub(super) fn section<'a>(
    view: &'a View,
    nodes: &NodeReachability,
    deployment: &'a DeploymentName,
    routes_and_ports: &RoutesAndPorts<'a>,
) -> Section {
    let candidates = candidates(view, nodes, deployment);
    let starting = starting_services(view, nodes, deployment);
    let mut section = Section::default();
    let mut positions = BTreeMap::new();
    let mut backend = |section: &mut Section, recipients| -> usize {
        *positions.entry(recipients).or_insert_with_key(|recipients: &Recipients<'_>| {
            let Destination { key, port, .. } = recipients.destination;
            let scales_to_zero = scales_to_zero(view, key);
            let protocol = protocol_of(view.active_spec(key.0), key.1, port).unwrap_or_default();
            section.backends.push(Backend {
                deployment: key.0.clone(),
                service: key.1.clone(),
                port,
                protocol,
                may_sleep: scales_to_zero,
                // A worker has no gateway, because it has no tokens.
                is_gateway: view.worker(nodes.local_node).is_none()
                    && view.active_spec(key.0).is_some_and(|spec| spec.is_sandbox_template(key.1)),
                is_starting: (scales_to_zero || starting.contains(&key)) && !candidates.contains_key(&key),
                endpoints: endpoints(view, &candidates, recipients, protocol),
            });
            section.backends.len() - 1
        })
    };
    for route in &routes_and_ports.routes {
        let auth_backend = route.options.forward_auth.as_ref().map(|auth| {
            let key = (&route.deployment, &auth.service);
            backend(&mut section, Destination { key, port: auth.port, other_ports: BTreeMap::new() }.into())
        });
        let recipients = recipients(view, &candidates, (&route.deployment, &route.service), route.port, |spec| {
            let matching = spec.routes.iter().find(|old| (&old.domain, &old.path) == (&route.domain, &route.path))?;
            Some((&matching.service, matching.port))
        });
        let backend = backend(&mut section, recipients);
        section.routes.push(RouteRule {
            domain: route.domain.as_str().to_owned(),
            path: route.path.clone(),
            strip_path: route.strip_path,
            backend,
            tls: route.tls,
            https_only: is_https_only(view, route),
            options: route.options.clone(),
            auth_backend,
        });
    }
    for port in &routes_and_ports.ports {
        // A stopped service frees its ports on the host, for example for a switch back to Docker Compose.
        let spec = view.active_spec(&port.deployment).filter(|spec| spec.is_compose_up);
        let service = spec.and_then(|spec| spec.services.get(&port.service));
        if port.binding.last_port.is_some() || service.is_some_and(|service| service.stopped.is_some()) {
            continue;
        }
        let jaco_types::PortBinding { addresses, forwarding, .. } = port.binding.clone();
        let addresses = super::table::PortAddresses { addresses, forwarding };
        let recipients = recipients(view, &candidates, (&port.deployment, &port.service), port.target, |spec| {
            let mut published =
                spec.services.iter().flat_map(|(name, service)| service.ports.iter().map(move |old| (name, old)));
            let (name, matching) =
                published.find(|(_, old)| (old.protocol, old.host_port) == (port.protocol, port.host_port))?;
            Some((name, matching.target))
        });
        let backend = backend(&mut section, recipients);
        section.ports.push(PortRule { protocol: port.protocol, host_port: port.host_port, addresses, backend });
    }
    section
}

fn candidates<'a>(
    view: &'a View,
    nodes: &NodeReachability,
    deployment: &'a DeploymentName,
) -> BTreeMap<ServiceKey<'a>, Vec<Candidate>> {
    let &NodeReachability { local_node, ref in_mesh, ref impaired } = nodes;
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for desired in view.replicas_of(deployment).filter(|desired| !desired.is_run()) {
        let Some(observed) = view.get::<ReplicaObserved>(desired.id.as_str()) else { continue };

        let remote = (observed.node != local_node).then_some(observed.node);
        let reachability = impaired.get(&observed.node).copied().unwrap_or(Reachability::Reachable);
        let is_outside_mesh = remote.is_some_and(|node| !in_mesh.contains(&node) || !in_mesh.contains(&local_node));
        if reachability == Reachability::Lost || is_outside_mesh {
            continue;
        }
        // A container in health verification shares the requests with the container that it replaces. Connections that
        // the new container refuses are retried on the old one.
        let overlaps_predecessor = observed.trial == Some(VerificationState::Open)
            && observed.outgoing.is_some()
            && observed.generation == desired.generation;
        let unverified =
            overlaps_predecessor.then_some((observed.container_id.as_deref(), observed.endpoints.as_slice()));
        for (container, endpoints) in observed.serving(desired).into_iter().chain(unverified) {
            let Some(first) = endpoints.first() else { continue };
            let is_current = observed.generation == desired.generation && container == observed.container_id.as_deref();
            found.entry((&desired.deployment, &desired.service)).or_default().push(Candidate {
                container: container.map_or_else(|| format!("{}@{}", observed.id, observed.generation), str::to_owned),
                address: first.address,
                remote,
                reachability,
                is_unverified: is_current && observed.trial.is_some(),
                revision: observed.revision_of(desired, container),
            });
        }
    }
    found
}

/// Returns the recipients of a route or published port that forwards to `key` and `port` in the active revision.
/// `target_in` finds its service and port in another revision.
///
/// When a route or published port moves to another service, the old service keeps receiving the traffic until the new
/// one is running. Both then share the traffic until a new container passes health verification, so that refused
/// connections can be retried on the old service.
fn recipients<'a>(
    view: &'a View,
    candidates: &BTreeMap<ServiceKey<'a>, Vec<Candidate>>,
    key: ServiceKey<'a>,
    port: u16,
    target_in: impl Fn(&'a DeploymentSpec) -> Option<(&'a ServiceName, u16)>,
) -> Recipients<'a> {
    let (deployment, service) = key;
    let target_of = |revision: u64| target_in(view.spec(deployment, revision)?);
    let containers_of =
        |service: &'a ServiceName| candidates.get(&(deployment, service)).map(Vec::as_slice).unwrap_or_default();
    let destination = |service: &'a ServiceName, port: u16| {
        let revisions: BTreeSet<u64> = containers_of(service).iter().map(|candidate| candidate.revision).collect();
        let other_ports = revisions.into_iter().filter_map(|revision| {
            let (target, other) = target_of(revision)?;
            (target == service && other != port).then_some((revision, other))
        });
        Destination { key: (deployment, service), port, other_ports: other_ports.collect() }
    };
    let last_stable = view.get::<Deployment>(deployment.as_str()).and_then(|record| record.outcomes.baseline);
    let before = last_stable.and_then(target_of).filter(|(old, _)| *old != service && !containers_of(old).is_empty());
    let Some((old, old_port)) = before else { return destination(service, port).into() };
    if containers_of(service).is_empty() {
        return destination(old, old_port).into();
    }
    let is_unverified_service = containers_of(service).iter().all(|candidate| candidate.is_unverified);
    Recipients {
        destination: destination(service, port),
        predecessor: is_unverified_service.then(|| destination(old, old_port)),
    }
}

/// Returns whether the service scales to zero and its first replica has not failed.
fn scales_to_zero(view: &View, (deployment, service): ServiceKey<'_>) -> bool {
    view.active_spec(deployment)
        .and_then(|spec| spec.services.get(service)?.autoscaling())
        .is_some_and(|limits| limits.min == 0)
        && view
            .get::<ReplicaObserved>(&format!("{deployment}-{service}-0"))
            .filter(|first| first.deployment == *deployment)
            .is_none_or(|first| first.state != ReplicaState::Failed)
}

/// Returns a backend's endpoints. Containers on slow or unreachable nodes are used only if there are no better ones.
/// They may still respond, because perhaps only their daemon is down.
fn endpoints<'a>(
    view: &View,
    candidates: &BTreeMap<ServiceKey<'a>, Vec<Candidate>>,
    recipients: &Recipients<'a>,
    default_protocol: UpstreamProtocol,
) -> Vec<Endpoint> {
    let mut found = Vec::new();
    for destination in [&recipients.destination].into_iter().chain(&recipients.predecessor) {
        found.extend(candidates.get(&destination.key).into_iter().flatten().map(|candidate| (destination, candidate)));
    }
    let best = found.iter().map(|(_, candidate)| candidate.reachability).min();
    found.retain(|(_, candidate)| Some(candidate.reachability) == best);
    let endpoint = |(destination, candidate): (&Destination<'_>, &Candidate)| {
        let (deployment, service) = destination.key;
        let port = *destination.other_ports.get(&candidate.revision).unwrap_or(&destination.port);
        Endpoint {
            address: SocketAddr::new(candidate.address, port),
            container: candidate.container.clone(),
            remote: candidate.remote,
            protocol: protocol_of(view.spec(deployment, candidate.revision), service, port)
                .filter(|protocol| *protocol != default_protocol),
        }
    };
    found.into_iter().map(endpoint).collect()
}

/// Returns the services with a container that is being created or started. A replica that is pulling its image, is
/// waiting, or has failed does not count.
fn starting_services<'a>(
    view: &'a View,
    nodes: &NodeReachability,
    deployment: &'a DeploymentName,
) -> BTreeSet<ServiceKey<'a>> {
    let is_starting = |replica: &&ReplicaObserved| {
        matches!(replica.state, ReplicaState::Pending | ReplicaState::Updating)
            && (replica.message.is_none() || replica.awaits_health())
            && replica.failures == 0
            && nodes.impaired.get(&replica.node) != Some(&Reachability::Lost)
    };
    let replicas =
        view.list_prefix::<ReplicaObserved>(deployment.as_str()).filter(|replica| replica.deployment == *deployment);
    replicas.filter(is_starting).map(|replica| (&replica.deployment, &replica.service)).collect()
}

/// Returns whether the route redirects to HTTPS. A domain is redirected once it has a certificate, unless no CA will
/// renew that certificate.
fn is_https_only(view: &View, route: &Route) -> bool {
    let is_renewed =
        route.tls == RouteTls::Internal || view.get::<AcmeSettings>(CLUSTER_KEY).is_some_and(|acme| acme.enabled);
    let is_issued =
        view.get::<ManagedCertificate>(route.domain.as_str()).is_some_and(|managed| managed.issued.is_some());
    route.tls.needs_certificate() && ((is_issued && is_renewed) || view.custom_certificate(&route.domain).is_some())
}

/// Returns the protocol for a container port, or `None` if the revision is not stored or lacks the service.
fn protocol_of(revision: Option<&DeploymentSpec>, service: &ServiceName, port: u16) -> Option<UpstreamProtocol> {
    let container = &revision?.services.get(service)?.container;
    let requested = PROTOCOL_LABELS.iter().find(|(label, _)| container.label_selects_port(label, port));
    Some(requested.map_or(UpstreamProtocol::Http1, |(_, protocol)| *protocol))
}
