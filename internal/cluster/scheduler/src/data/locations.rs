//! Finds the node that stores each replica's copy of a volume or host path. Does no I/O.
//!
//! This is the node with the highest [precedence](super::precedence), unless two replicas exchange their copies.
//!
//! The `writers` of a volume copy (a volume on one node) are the replicas that own its data, running or not.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentSpec, NodeId, Placement, ReplicaDesired, ReplicaId, ServiceName, VolumeCopy, Writer,
};

use super::data_mounts::{DataMount, data_mounts};
use super::precedence::{DataLocation, Ownership, is_in_hosts, stored_locations};

/// Returns the data location of each replica of a service, by replica index.
pub(crate) fn data_locations(
    view: &View,
    spec: &DeploymentSpec,
    service: &ServiceName,
    mount: &DataMount<'_>,
) -> BTreeMap<u32, DataLocation> {
    let mut data_locations = stored_locations(view, spec, service, mount);
    for [(first, first_node), (second, second_node)] in exchanges(view, spec, service, mount) {
        data_locations.extend(
            [(first, second_node), (second, first_node)]
                .map(|(index, node)| (index, DataLocation { node, ownership: Ownership::Own })),
        );
    }
    data_locations
}

/// Returns the pairs of replicas that exchange their copies, each with its index and its node before the exchange.
///
/// When a host is removed from `hosts`, the replica with the highest index is removed, wherever it runs. The replica on
/// the removed host then takes over the freed node, unless another replica also has its data there. If the host is
/// added back before its replica has left, the exchange is undone, even if the service is also scaled up again.
pub(crate) fn exchanges(
    view: &View,
    spec: &DeploymentSpec,
    name: &ServiceName,
    mount: &DataMount<'_>,
) -> Vec<[(u32, NodeId); 2]> {
    let can_exchange = !mount.tracked.is_some_and(|data| data.has_index_placeholder(spec));
    if !can_exchange {
        return Vec::new();
    }
    let Some(service) = spec.services.get(name) else { return Vec::new() };
    let own = stored_locations(view, spec, name, mount)
        .into_iter()
        .filter(|(_, location)| location.ownership == Ownership::Own);
    let own = Vec::from_iter(own.map(|(index, location)| (index, location.node)));
    let wanted = Vec::from_iter(own.iter().copied().filter(|(index, _)| *index < service.replicas));
    let replica = |index| view.get::<ReplicaDesired>(ReplicaId::indexed(&spec.name, name, index).ok()?.as_str());
    let mounts_data = |replica: &&ReplicaDesired| {
        mount.tracked.is_some_and(|data| mounts(view, replica, &data.name(view, spec, (name, 0), replica.node)))
    };
    let is_surplus = |index: u32| index >= service.replicas;
    let mut partners = own;
    partners.retain(|(_, node)| is_in_hosts(view, service, *node));
    let mut taken = BTreeSet::from_iter(wanted.iter().map(|(_, node)| *node));
    let mut pairs: Vec<[(u32, NodeId); 2]> = Vec::new();
    for (index, location) in wanted {
        if pairs.iter().any(|[_, (partner, _)]| *partner == index) {
            continue;
        }
        let running_node =
            replica(index).filter(|replica| replica.node != location).filter(mounts_data).map(|writer| writer.node);
        let is_in_use = |(other, node): &(u32, NodeId)| {
            running_node == Some(*node)
                && (is_surplus(*other) || replica(*other).is_none_or(|other| other.node == location))
        };
        let frees_its_host = |(other, node): &(u32, NodeId)| {
            is_surplus(*other) && !taken.contains(node) && replica(*other).is_some_and(|other| other.node == *node)
        };
        let mut position = running_node.and_then(|_| partners.iter().position(is_in_use));
        if position.is_none() && !is_in_hosts(view, service, location) {
            position = partners.iter().position(frees_its_host);
        }
        if let Some(partner) = position.map(|position| partners.remove(position)) {
            partners.retain(|(other, _)| *other != index);
            taken.insert(partner.1);
            pairs.push([(index, location), partner]);
        }
    }
    pairs
}

/// Whether a replica's container mounts the volume or host path whose records have this name.
pub(crate) fn mounts(view: &View, replica: &ReplicaDesired, volume: &str) -> bool {
    let Some(spec) = view.spec(&replica.deployment, replica.revision) else { return false };
    if let Some(copy) = view.copy_on(volume, replica.node).filter(|copy| copy.owner().is_some()) {
        return !copy.writers.is_empty() && copy.is_mounted_by(spec, replica);
    }
    let Some(service) = spec.services.get(&replica.service) else { return false };
    let volumes = service.container.volumes().map(|key| spec.expand_for(replica, &spec.engine_volume(key)));
    let paths = service.data_paths().map(|(path, _)| VolumeCopy::name_of_host_path(&spec.expand_for(replica, path)));
    volumes.chain(paths).any(|own| own == volume)
}

/// Whether a copy contains data that belongs to no replica, such as data left by an earlier version. It must not be
/// mistaken for the data of replicas that should start empty or on another copy.
pub(crate) fn is_unassigned(view: &View, copy: &VolumeCopy) -> bool {
    let mut local_replicas = view.on_node::<ReplicaDesired>(copy.node);
    copy.is_written
        && !copy.is_superseded()
        && !copy.awaits_restore()
        && !copy.is_host_path()
        && copy.writers.is_empty()
        && !local_replicas.any(|replica| mounts(view, replica, &copy.volume))
}

/// For a copy of a host path or of a volume with placeholders, returns the replicas that could adopt it: the first
/// replica of each writing service that has no copy elsewhere.
pub(crate) fn writers_without_copy(view: &View, copy: &VolumeCopy) -> BTreeSet<Writer> {
    let mut writers = BTreeSet::new();
    for spec in view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name)) {
        for (name, service) in spec.services.iter().filter(|(_, service)| service.placement != Placement::Global) {
            let replicas = service.stopped.as_ref().map_or(service.replicas, |stopped| stopped.replicas).max(1);
            for mount in data_mounts(spec, service).filter(|mount| mount.is_written && !mount.is_plain_volume()) {
                let data_locations = data_locations(view, spec, name, &mount);
                let is_replica_data =
                    |index: &u32| mount.tracked.is_some_and(|data| data.is_copy(view, spec, (name, *index), copy));
                let first = (0..replicas).filter(|index| !data_locations.contains_key(index)).find(is_replica_data);
                writers.extend(first.map(|index| Writer {
                    deployment: spec.name.clone(),
                    service: name.clone(),
                    number: index,
                }));
            }
        }
    }
    writers
}
