//! Keeps a program on the Docker socket, such as Traefik, on the same node as the services that it manages in other
//! deployments. They are *peers* if they share an external network. [`crate::affinity`] handles a single deployment.
//!
//! A service that is free to move follows its peers. The program follows only peers that are not, because otherwise
//! both sides would wait for each other after their node fails.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{Deployment, DeploymentSpec, NetworkName, NodeId, ServiceName, ServiceSpec};

/// Whether a service stays on its node once it has one.
pub(crate) fn is_anchored(spec: &DeploymentSpec, name: &ServiceName, service: &ServiceSpec) -> bool {
    service.keeps_data() || !service.placement.is_automatic() || crate::affinity::groups(spec, true).contains_key(name)
}

/// Returns the nodes of the peers that a service follows. Empty if it may run anywhere.
pub(crate) fn nodes_to_follow(view: &View, spec: &DeploymentSpec, service: &ServiceSpec) -> BTreeSet<NodeId> {
    let is_manager = service.mounts_engine_socket();
    if !service.shares_engine || !service.placement.is_automatic() {
        return BTreeSet::new();
    }
    let (networks, mut nodes) = (external_networks(service), BTreeSet::new());
    let others = view.list::<Deployment>().filter(|other| !networks.is_empty() && other.name != spec.name);
    for other in others.filter_map(|other| view.active_spec(&other.name)) {
        for (name, peer) in other.services.iter().filter(|(_, peer)| !networks.is_disjoint(&external_networks(peer))) {
            let is_followed = if is_manager {
                peer.shares_engine && !peer.mounts_engine_socket() && is_anchored(other, name, peer)
            } else {
                peer.mounts_engine_socket()
            };
            let replicas = view.replicas_of(&other.name).filter(|replica| is_followed && replica.service == *name);
            nodes.extend(replicas.filter(|replica| !replica.is_old_copy()).map(|replica| replica.node));
        }
    }
    nodes
}

fn external_networks(service: &ServiceSpec) -> BTreeSet<&NetworkName> {
    service.container.networks.values().filter_map(|attachment| attachment.external.as_ref()).collect()
}
