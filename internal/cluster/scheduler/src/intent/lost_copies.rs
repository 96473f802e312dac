//! Finds the nodes on which the replicas could be restarted after the node that stored their volume was lost.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{DeploymentSpec, NodeId, Placement, ServiceName};

use crate::cluster::Cluster;
use crate::data::services_bound_to;
use crate::facts::Facts;

/// The services that must be co-located with a volume, and the nodes that may run all of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreTargets {
    /// The services, whose volumes must be on one node.
    pub services: BTreeSet<ServiceName>,
    /// The nodes that currently accept replicas and that the services' placement allows.
    pub nodes: Vec<NodeId>,
    /// The nodes that would qualify if they did not have an outdated copy.
    pub with_outdated_copy: Vec<NodeId>,
    /// The hostnames in the services' `hosts`.
    pub pinned_to: BTreeSet<String>,
}

/// Returns the nodes on which a volume of this spec could be restored.
pub fn restore_targets(view: &View, spec: &DeploymentSpec, volume: &str) -> RestoreTargets {
    let cluster = Cluster::new(view, &Default::default(), &Facts::default());
    let mut nodes = Vec::from_iter(cluster.eligible().filter(|node| !view.awaits_data_acceptance(node.id)));
    let services = services_bound_to(view, spec, volume);
    let mut pinned_to = BTreeSet::new();
    let mut outdated = BTreeSet::new();
    for service in services.iter().filter_map(|name| spec.services.get(name)) {
        let excluded = crate::admission::excluded(view, &cluster, spec, service);
        for (id, exclusion) in excluded {
            if matches!(exclusion, crate::admission::Exclusion::OutdatedCopy(_)) {
                outdated.insert(id);
            } else {
                nodes.retain(|node| node.id != id);
            }
        }
        let placement = service.stopped.as_ref().map_or(&service.placement, |stopped| &stopped.placement);
        if let Placement::Hosts(hosts) = placement {
            nodes.retain(|node| hosts.contains(node.hostname));
            pinned_to.extend(hosts.iter().map(ToString::to_string));
        }
    }
    let (with_outdated_copy, nodes) = nodes.iter().map(|node| node.id).partition(|id| outdated.contains(id));
    RestoreTargets { services, nodes, with_outdated_copy, pinned_to }
}
