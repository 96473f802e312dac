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
    /// Also publishes port 80 or 443, or passes the socket on to a service that does.
    Proxy,
}

/// A service's role, and the external networks in which it has that role.
struct Peer<'a> {
    role: Role,
    networks: BTreeSet<&'a NetworkName>,
}

impl<'a> Peer<'a> {
    /// Returns `None` for a service that is nobody's peer, such as an agent on every node.
    fn of(spec: &'a DeploymentSpec, service: &'a ServiceSpec) -> Option<Self> {
        let mut networks = external_networks(service);
        let is_proxy = |own: &ServiceSpec| own.ports.iter().any(|port| is_ingress_port(port.protocol, port.host_port));
        // A proxy may read the socket through a service that filters its calls, and then sees that service's node.
        let reads_through_service = |other: &&ServiceSpec| {
            let shares_network =
                other.container.networks.keys().any(|key| service.container.networks.contains_key(key));
            is_proxy(other) && !other.mounts_engine_socket() && shares_network
        };
        let role = if !service.mounts_engine_socket() {
            service.shares_engine.then_some(Role::Backend)?
        } else if is_proxy(service) {
            Role::Proxy
        } else if service.placement == Placement::Global {
            return None;
        } else if let Some(proxy) = spec.services.values().find(reads_through_service) {
            networks.extend(external_networks(proxy));
            Role::Proxy
        } else {
            Role::Manager
        };
        (!networks.is_empty()).then_some(Peer { role, networks })
    }

    /// Returns its peers in the other deployments, each with its role.
    fn others<'v>(
        &self,
        view: &'v View,
        own: &DeploymentName,
    ) -> Vec<(Role, &'v DeploymentSpec, &'v ServiceName, &'v ServiceSpec)> {
        let others = view.list::<Deployment>().filter(|other| other.name != *own);
        let mut found = Vec::new();
        for spec in others.filter_map(|other| view.active_spec(&other.name)) {
            for (name, service) in &spec.services {
                let peer = Peer::of(spec, service).filter(|peer| !peer.networks.is_disjoint(&self.networks));
                found.extend(peer.map(|peer| (peer.role, spec, name, service)));
            }
        }
        found
    }
}

fn nodes_of<'a>(view: &'a View, spec: &'a DeploymentSpec, name: &'a ServiceName) -> impl Iterator<Item = NodeId> {
    view.replicas_of(&spec.name).filter(move |own| own.service == *name && !own.is_old_copy()).map(|own| own.node)
}

/// Returns the deployment of the proxy that a labeled service is meant for, if that proxy sees none of its replicas.
pub fn proxy_that_misses<'a>(view: &'a View, spec: &DeploymentSpec, name: &ServiceName) -> Option<&'a DeploymentName> {
    // With a program on the socket in its own deployment, the service may be meant for that one.
    let has_own_program = || spec.services.values().any(ServiceSpec::mounts_engine_socket);
    let peer = Peer::of(spec, spec.services.get(name)?).filter(|_| !has_own_program())?;
    let own = BTreeSet::from_iter(nodes_of(view, spec, name));
    let mut missing = None;
    for (_, proxy, name, _) in peer.others(view, &spec.name).into_iter().filter(|(role, ..)| *role == Role::Proxy) {
        for node in nodes_of(view, proxy, name) {
            if own.is_empty() || own.contains(&node) {
                return None;
            }
            missing = Some(&proxy.name);
        }
    }
    missing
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
    let Some(own) = Peer::of(spec, service).filter(|_| service.shares_engine && service.placement.is_automatic())
    else {
        return BTreeSet::new();
    };
    let mut candidates = Vec::new();
    for (role, other, name, peer) in own.others(view, &spec.name) {
        let stays = role < own.role && peer.shares_engine && is_anchored(other, name, peer);
        // One backend on a failed node must not hold back the proxy, and with it all other backends.
        let is_followed = |node: &NodeId| role > own.role || (stays && cluster.availability(*node).is_alive());
        candidates.extend(nodes_of(view, other, name).filter(is_followed).map(|node| (role.max(own.role), node)));
    }
    let highest = candidates.iter().map(|(role, _)| *role).max();
    candidates.into_iter().filter(|(role, _)| Some(*role) == highest).map(|(_, node)| node).collect()
}

/// Whether a deployment may follow another one, or be followed.
pub(crate) fn may_have_peers(view: &View, name: &DeploymentName) -> bool {
    view.active_spec(name).is_some_and(|spec| spec.services.values().any(|service| Peer::of(spec, service).is_some()))
}

fn external_networks(service: &ServiceSpec) -> BTreeSet<&NetworkName> {
    service.container.networks.values().filter_map(|attachment| attachment.external.as_ref()).collect()
}
