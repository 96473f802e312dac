//! Builds the routing [`Table`] from a view of the store. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use jaco_state::View;
use jaco_types::{
    AcmeSettings, CLUSTER_KEY, DeploymentName, ManagedCertificate, MeshPeer, NodeId, NodeState, NodeStatus, PortRoute,
    ReplicaDesired, ReplicaObserved, ReplicaState, Route, RouteTls, ServiceName,
};

use crate::routes::table::{Backend, Endpoint, PortRule, RouteRule, Table, UpstreamProtocol};

#[cfg(test)]
mod tests;

/// Label of a service that wants its requests over HTTP/2 without TLS: `jaco.io/h2c: "true"`.
pub const H2C_LABEL: &str = "jaco.io/h2c";

/// Label of a service that wants the PROXY protocol: `"true"`, or its container ports such as `"443,8443"`.
const PROXY_PROTOCOL_LABEL: &str = "jaco.io/proxy-protocol";

type ServiceKey<'a> = (&'a DeploymentName, &'a ServiceName);

/// A container that may get traffic.
struct Candidate {
    container: String,
    /// Its address in the network of its default route. Answers from its other addresses would not find their way to another node.
    address: IpAddr,
    /// Its node, if that is not this one.
    remote: Option<NodeId>,
    /// Whether the leader does not hear its node.
    is_doubtful: bool,
}

/// Builds the table of the node `own`. The upstreams of a service are its [serving](ReplicaObserved::serving) containers, on this node
/// and on those that the mesh reaches.
pub fn render(view: &View, own: NodeId) -> Table {
    let candidates = candidates(view, own);
    let down = view.list::<NodeStatus>().filter(|status| status.state == NodeState::Down);
    let mut table = Table { down_nodes: down.map(|status| status.id).collect(), ..Table::default() };
    let starting = starting_services(view, &table.down_nodes);
    table.key_authorizations = view
        .list::<ManagedCertificate>()
        .filter_map(|managed| managed.order.as_ref()?.key_authorization.clone())
        .collect();
    let mut positions = BTreeMap::new();
    let mut backend = |table: &mut Table, key: ServiceKey<'_>, port: u16| -> usize {
        *positions.entry((key.0.clone(), key.1.clone(), port)).or_insert_with(|| {
            table.backends.push(Backend {
                deployment: key.0.clone(),
                service: key.1.clone(),
                port,
                protocol: protocol(view, key, port),
                is_starting: starting.contains(&key) && !candidates.contains_key(&key),
                endpoints: candidates.get(&key).map(|found| endpoints(found, port)).unwrap_or_default(),
            });
            table.backends.len() - 1
        })
    };
    for route in view.list::<Route>() {
        let auth_backend = route
            .options
            .forward_auth
            .as_ref()
            .map(|auth| backend(&mut table, (&route.deployment, &auth.service), auth.port));
        let backend = backend(&mut table, (&route.deployment, &route.service), route.port);
        table.routes.push(RouteRule {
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
    for port in view.list::<PortRoute>() {
        let backend = backend(&mut table, (&port.deployment, &port.service), port.target);
        table.ports.push(PortRule { protocol: port.protocol, host_port: port.host_port, backend });
    }
    table
}

fn candidates(view: &View, own: NodeId) -> BTreeMap<ServiceKey<'_>, Vec<Candidate>> {
    let in_mesh: BTreeSet<NodeId> = view.list::<MeshPeer>().map(|peer| peer.node).collect();
    let states: BTreeMap<NodeId, NodeState> =
        view.list::<NodeStatus>().map(|status| (status.id, status.state)).collect();
    let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for desired in view.list::<ReplicaDesired>() {
        let Some(observed) = view.get::<ReplicaObserved>(desired.id.as_str()) else { continue };
        let Some((container, [first, ..])) = observed.serving(desired) else { continue };
        let remote = Some(observed.node).filter(|node| *node != own);
        let state = remote.and_then(|node| states.get(&node).copied());
        if state == Some(NodeState::Down)
            || remote.is_some_and(|node| !in_mesh.contains(&node) || !in_mesh.contains(&own))
        {
            continue;
        }
        let container = container.map_or_else(|| format!("{}@{}", observed.id, observed.generation), str::to_owned);
        let candidate =
            Candidate { container, address: first.address, remote, is_doubtful: state == Some(NodeState::Unreachable) };
        found.entry((&desired.deployment, &desired.service)).or_default().push(candidate);
    }
    found
}

/// Containers on unreachable nodes are used only when there are no others. They may still answer: perhaps only their daemon is away.
fn endpoints(candidates: &[Candidate], port: u16) -> Vec<Endpoint> {
    let only_doubtful = candidates.iter().all(|candidate| candidate.is_doubtful);
    let endpoint = |candidate: &Candidate| Endpoint {
        address: SocketAddr::new(candidate.address, port),
        container: candidate.container.clone(),
        remote: candidate.remote,
    };
    candidates.iter().filter(|candidate| only_doubtful || !candidate.is_doubtful).map(endpoint).collect()
}

/// The services with a container that is being created or started. A replica that is pulled, waits or has failed does not count.
fn starting_services<'a>(view: &'a View, down_nodes: &[NodeId]) -> BTreeSet<ServiceKey<'a>> {
    let is_starting = |replica: &&ReplicaObserved| {
        matches!(replica.state, ReplicaState::Pending | ReplicaState::Updating)
            && replica.message.is_none()
            && replica.failures == 0
            && !down_nodes.contains(&replica.node)
    };
    view.list::<ReplicaObserved>().filter(is_starting).map(|replica| (&replica.deployment, &replica.service)).collect()
}

/// A domain is redirected once it has a certificate, but not for one that no CA will renew.
fn is_https_only(view: &View, route: &Route) -> bool {
    let is_renewed =
        route.tls == RouteTls::Internal || view.get::<AcmeSettings>(CLUSTER_KEY).is_some_and(|acme| acme.enabled);
    let is_issued =
        view.get::<ManagedCertificate>(route.domain.as_str()).is_some_and(|managed| managed.issued.is_some());
    route.tls.needs_certificate() && ((is_issued && is_renewed) || view.custom_certificate(&route.domain).is_some())
}

fn protocol(view: &View, (deployment, service): ServiceKey<'_>, port: u16) -> UpstreamProtocol {
    let label = |name| view.active_spec(deployment)?.services.get(service)?.container.labels.get(name);
    if label(PROXY_PROTOCOL_LABEL)
        .is_some_and(|ports| ports == "true" || ports.split(',').any(|named| named.trim().parse() == Ok(port)))
    {
        UpstreamProtocol::ProxyV2
    } else if label(H2C_LABEL).is_some_and(|value| value == "true") {
        UpstreamProtocol::H2c
    } else {
        UpstreamProtocol::Http1
    }
}
