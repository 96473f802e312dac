//! Chooses the node for a one-off container.

use jaco_state::View;
use jaco_types::{DeploymentSpec, NodeId, Placement, ReplicaDesired, Reschedule, ServiceName, ServiceSpec, UserError};

use super::volume_users::data_nodes;
use crate::cluster::Cluster;
use crate::data::awaited::waiting_nodes;
use crate::data::{data_locations, data_mounts};
use crate::dependencies::colocated_services;
use crate::error::OneOffError;
use crate::facts::Facts;

/// Returns the node for `jaco run`: the node with the service's data, or else one that runs a replica of it, or else
/// any eligible node, preferring healthy ones.
pub fn one_off_node(
    view: &View,
    spec: &DeploymentSpec,
    name: &ServiceName,
    service: &ServiceSpec,
) -> Result<NodeId, UserError> {
    if service.exclusive || !colocated_services(service).is_empty() {
        return Err(OneOffError::CannotRunAlone(name.clone()).into());
    }
    let cluster = Cluster::new(view, &Default::default(), &Facts::default());
    let excluded = crate::admission::excluded(view, &cluster, spec, service);
    let replicas =
        view.list::<ReplicaDesired>().filter(|replica| replica.deployment == spec.name && replica.service == *name);
    let is_in_hosts = |hostname| !matches!(&service.placement, Placement::Hosts(hosts) if !hosts.contains(hostname));
    let paths = data_mounts(spec, service)
        .filter(|mount| mount.is_written && mount.path().is_some() && service.reschedule != Reschedule::Always);
    let eligible = cluster.eligible().filter(|node| !excluded.contains_key(&node.id) && is_in_hosts(node.hostname));
    // A worker has the secrets only of the services whose replicas or data it has.
    let mut eligible = Vec::from_iter(eligible.filter(|node| view.worker(node.id).is_none()));
    eligible.sort_by_key(|node| (!node.is_healthy, node.has_memory_pressure));
    let mut nodes = service
        .container
        .volumes()
        .flat_map(|volume| data_nodes(view, spec, name, volume))
        .chain(
            paths
                .flat_map(|mount| data_locations(view, spec, name, &mount).into_values().map(|location| location.node)),
        )
        .chain(replicas.map(|replica| replica.node))
        .chain(eligible.iter().map(|node| node.id));
    let waiting = waiting_nodes(view, spec, name);
    if let Some(node) = nodes.find(|node| !waiting.contains_key(node)) {
        return Ok(node);
    }
    let error = match waiting.values().next() {
        Some(reason) => OneOffError::DataMissing(reason.clone()),
        None => OneOffError::NoNode { deployment: spec.name.clone(), service: name.clone() },
    };
    Err(error.into())
}
