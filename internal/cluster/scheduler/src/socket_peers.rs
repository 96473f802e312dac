//! Keeps a program on the Docker socket, such as Traefik, on the same node as the services that it manages in other
//! deployments. They are *peers* if they share an external network. [`crate::affinity`] handles a single deployment.
//!
//! A service that is free to move follows its peers. The program follows only peers that are not, because otherwise
//! both sides would wait for each other after their node fails.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, NetworkName, NodeId, Placement, ServiceName, ServiceSpec,
    is_ingress_port,
};

use crate::cluster::Cluster;

/// A service follows the peers with the highest role above its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Role {
    Backend,
    /// Mounts the socket. It may be a backend too, like Portainer behind Traefik.
    Manager,
    /// Also publishes port 80 or 443.
    Proxy,
}

impl Role {
    /// Returns `None` for a service that is nobody's peer, such as an agent on every node.
    fn of(service: &ServiceSpec) -> Option<Role> {
        if !service.mounts_engine_socket() {
            service.shares_engine.then_some(Role::Backend)
        } else if service.ports.iter().any(|port| is_ingress_port(port.protocol, port.host_port)) {
            Some(Role::Proxy)
        } else {
            (service.placement != Placement::Global).then_some(Role::Manager)
        }
    }
}

/// Whether a service stays on its node once it has one.
pub(crate) fn is_anchored(spec: &DeploymentSpec, name: &ServiceName, service: &ServiceSpec) -> bool {
    service.keeps_data()
        || !service.placement.is_automatic()
        || !service.node_rules.constraints.is_empty()
        || spec.device_paths(service).next().is_some()
        || crate::affinity::groups(spec, true).contains_key(name)
}

/// Returns the nodes of the peers that a service follows. Empty if it may run anywhere.
pub(crate) fn nodes_to_follow(
    view: &View,
    cluster: &Cluster<'_>,
    spec: &DeploymentSpec,
    service: &ServiceSpec,
) -> BTreeSet<NodeId> {
    let Some(role) = Role::of(service).filter(|_| service.shares_engine && service.placement.is_automatic()) else {
        return BTreeSet::new();
    };
    let (networks, mut candidates) = (external_networks(service), Vec::new());
    let others = view.list::<Deployment>().filter(|other| !networks.is_empty() && other.name != spec.name);
    for other in others.filter_map(|other| view.active_spec(&other.name)) {
        for (name, peer) in other.services.iter().filter(|(_, peer)| !networks.is_disjoint(&external_networks(peer))) {
            let Some(peer_role) = Role::of(peer) else { continue };
            let stays = peer_role < role && peer.shares_engine && is_anchored(other, name, peer);
            let replicas = view.replicas_of(&other.name).filter(|own| own.service == *name && !own.is_old_copy());
            // One backend on a failed node must not hold back the proxy, and with it all other backends.
            let is_followed = |node: &NodeId| peer_role > role || (stays && cluster.availability(*node).is_alive());
            let nodes = replicas.map(|replica| replica.node).filter(is_followed);
            candidates.extend(nodes.map(|node| (peer_role.max(role), node)));
        }
    }
    let highest = candidates.iter().map(|(role, _)| *role).max();
    candidates.into_iter().filter(|(role, _)| Some(*role) == highest).map(|(_, node)| node).collect()
}

/// Whether a deployment may follow another one, or be followed.
pub(crate) fn may_have_peers(view: &View, name: &DeploymentName) -> bool {
    let mut services = view.active_spec(name).into_iter().flat_map(|spec| spec.services.values());
    services.any(|service| Role::of(service).is_some() && !external_networks(service).is_empty())
}

fn external_networks(service: &ServiceSpec) -> BTreeSet<&NetworkName> {
    service.container.networks.values().filter_map(|attachment| attachment.external.as_ref()).collect()
}
