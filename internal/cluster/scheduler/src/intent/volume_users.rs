//! Finds the nodes that store a service's data in a volume.

use jaco_state::View;
use jaco_types::{DeploymentSpec, Mount, NodeId, Reschedule, ServiceName, ServiceSpec, VolumeCopy, VolumeName};

use crate::data::awaited::is_awaited_by;
use crate::data::{DataMount, data_locations};

/// Returns the nodes on which a service has, or will find, a volume's data. This includes the data of stopped replicas.
pub fn data_nodes(view: &View, spec: &DeploymentSpec, service: &ServiceName, volume: &VolumeName) -> Vec<NodeId> {
    nodes_by_index(view, spec, service, volume).map(|(_, node)| node).collect()
}

/// Whether a service needs the copy on this node. The copy of a replica that was removed by scaling down does not
/// count.
pub fn needs_copy(view: &View, spec: &DeploymentSpec, name: &ServiceName, volume: &VolumeName, node: NodeId) -> bool {
    let mut local_copies = view.on_node::<VolumeCopy>(node).filter(|copy| spec.is_volume_of(volume, &copy.volume));
    if local_copies.any(|copy| is_awaited_by(view, spec, name, copy)) {
        return true;
    }
    let Some(service) = spec.services.get(name).filter(|service| service.reschedule != Reschedule::Always) else {
        return false;
    };
    let replicas = service.stopped.as_ref().map_or(service.replicas, |stopped| stopped.replicas);
    nodes_by_index(view, spec, name, volume).any(|(index, data_node)| data_node == node && index < replicas.max(1))
}

fn nodes_by_index(
    view: &View,
    spec: &DeploymentSpec,
    service: &ServiceName,
    volume: &VolumeName,
) -> impl Iterator<Item = (u32, NodeId)> {
    let writes = |service: &ServiceSpec| {
        service
            .container
            .mounts
            .iter()
            .any(|mount| matches!(mount, Mount::Volume { source, read_only: false, .. } if source == volume))
    };
    let mount = DataMount::of_volume(spec, volume, spec.services.get(service).is_some_and(writes));
    data_locations(view, spec, service, &mount).into_iter().map(|(index, data_node)| (index, data_node.node))
}
