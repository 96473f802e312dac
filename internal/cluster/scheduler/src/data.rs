//! Binds each replica to the node that stores its data, and makes the replica wait if that data is unavailable.
//!
//! Volumes stay on their node when a service is stopped or deleted. The service's next replicas must be placed there,
//! because they would start with empty volumes on any other node. A volume name refers to a separate volume on each
//! node, so two replicas may have their data on different nodes.
//!
//! Each node's volume is a *copy*, described by a `VolumeCopy` record. The replicas that write to a copy are its
//! *writers*. A copy is *current* (`CopyState::Valid`) until it is *abandoned* for another copy or an empty volume,
//! which makes it *outdated*.

pub(crate) mod anonymous;
pub(crate) mod awaited;
mod binding;
mod data_mounts;
mod data_nodes;
mod divergence;
mod locations;
mod missing;
pub(crate) mod ownership;
mod precedence;
mod replicated;
mod unassigned;
mod writers;

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, NodeId, Placement, ReplicaDesired, ReplicaIndex, Reschedule,
    ServiceName, VolumeCopy,
};

pub(crate) use self::binding::{ReplicaData, ambiguous_data, replica_data};
pub use self::data_mounts::renamed_copy_on;
pub(crate) use self::data_mounts::{DataMount, data_mounts, engine_name, has_templated_name, renamed_on};
pub(crate) use self::data_nodes::update::nodes_after;
pub(crate) use self::data_nodes::{DataNodes, service_entry_key};
pub(crate) use self::divergence::diverged;
pub(crate) use self::locations::{data_locations, is_unassigned, mounts, writers_without_copy};
pub use self::missing::{lost_data, node_name};
pub(crate) use self::precedence::{foreign_writers, is_bound_by_paths, is_in_hosts};
pub(crate) use self::replicated::{bound_node, plain_node, plain_nodes};
pub use self::unassigned::unassigned_copy_warning;
pub(crate) use self::writers::record_writers;
use crate::dependencies::{colocated_services, planning_order};

/// Binds each co-located service to the data of its followers, the replicas that share its namespaces or volumes and
/// must run on the same node.
pub(crate) fn bind_colocated<'a>(
    spec: &'a DeploymentSpec,
    data: &mut BTreeMap<&'a ServiceName, BTreeMap<u32, ReplicaData>>,
) {
    let unpinned =
        |name: &ServiceName| spec.services.get_key_value(name).filter(|(_, service)| service.placement.is_automatic());
    // Visit followers first, so that their data binds a whole chain of co-located services.
    for name in planning_order(spec).into_iter().rev() {
        let Some(follower) = spec.services.get(name) else { continue };
        let mut bound = Vec::new();
        for (number, data) in data.get(name).into_iter().flatten() {
            bound.extend(data.writable.iter().take(1).chain(&data.follower_nodes).map(|node| (*number, *node)));
        }
        for (colocated, service) in colocated_services(follower).iter().filter_map(unpinned) {
            for (number, node) in &bound {
                let Some(number) = number.checked_rem(service.replicas) else { continue };
                data.entry(colocated).or_default().entry(number).or_default().follower_nodes.insert(*node);
            }
        }
    }
}

/// Returns the services that must be co-located with a volume, directly or through each other.
pub(crate) fn services_bound_to(view: &View, spec: &DeploymentSpec, volume: &str) -> BTreeSet<ServiceName> {
    let mut pending = Vec::from_iter(spec.services.iter().filter(|(name, _)| view.has_data_in(spec, name, volume)));
    let mut bound: BTreeSet<ServiceName> = pending.iter().map(|(name, _)| (*name).clone()).collect();
    while let Some((name, service)) = pending.pop() {
        for (other_name, other) in &spec.services {
            let shares_volume =
                || service.container.volumes().any(|key| spec.mounts_volume(other, &spec.engine_volume(key)));
            if !bound.contains(other_name)
                && (shares_volume()
                    || colocated_services(service).contains(other_name)
                    || colocated_services(other).contains(name))
            {
                bound.insert(other_name.clone());
                pending.push((other_name, other));
            }
        }
    }
    bound
}

/// Returns the service and data node of each replica that has data but does not exist yet. `data` contains the data of
/// each service's replicas.
pub(crate) fn without_replica<'a>(
    spec: &'a DeploymentSpec,
    data: &BTreeMap<&'a ServiceName, BTreeMap<u32, ReplicaData>>,
    existing: &[&ReplicaDesired],
) -> Vec<(&'a ServiceName, NodeId)> {
    let created: BTreeSet<(&ServiceName, &ReplicaIndex)> =
        existing.iter().map(|record| (&record.service, &record.index)).collect();
    let mut missing = Vec::new();
    for (name, service) in &spec.services {
        for (number, data) in data.get(name).into_iter().flat_map(|data| data.range(..service.replicas)) {
            if !created.contains(&(name, &ReplicaIndex::Index(*number))) {
                missing.extend(data.node().map(|node| (name, node)));
            }
        }
    }
    missing
}

/// Returns the services that are stopped or scaled to 0 and have data on a node, as `deployment/service`. They could
/// not start again without that node.
pub(crate) fn stopped_services(view: &View, node: NodeId) -> BTreeSet<String> {
    let mut services = BTreeSet::new();
    for deployment in view.list::<Deployment>() {
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let Some(revision) = view.get::<DeploymentRevision>(&key) else { continue };
        for (name, service) in &revision.spec.services {
            let replicas = match &service.stopped {
                Some(stopped) => stopped.replicas,
                None if service.replicas == 0 && service.placement != Placement::Global => u32::MAX,
                None => continue,
            };
            let is_on_node = |mount: DataMount<'_>| {
                mount.is_written
                    && mount.replicated(view, &revision.spec).is_none_or(|record| !record.holds_data())
                    && data_locations(view, &revision.spec, name, &mount)
                        .range(..replicas)
                        .any(|(_, location)| location.node == node)
            };
            let is_copy_on_node =
                |(number, copy): (u32, &VolumeCopy)| number < replicas && copy.node == node && copy.is_written;
            let has_data = data_mounts(&revision.spec, service).any(is_on_node)
                || anonymous::copies_for(view, &revision.spec, name).into_iter().any(is_copy_on_node);
            if service.reschedule != Reschedule::Always && has_data {
                services.insert(format!("{}/{name}", deployment.name));
            }
        }
    }
    services
}

/// Whether a replica would stay with its data and wait if this spec's `hosts` excluded its node. Returns `false` if the
/// spec removes the replica, or if the replica takes over the copies of a removed one.
pub fn is_pinned_by_data(view: &View, spec: &DeploymentSpec, replica: &ReplicaDesired) -> bool {
    let Some(service) = spec.services.get(&replica.service) else { return false };
    let Some(number) = replica.index.number().filter(|number| *number < service.replicas) else { return false };
    let is_pinned_by = |mount: DataMount<'_>| {
        let mut exchanged = locations::exchanges(view, spec, &replica.service, &mount).into_iter();
        mount.is_written
            && mount.tracked.is_some_and(|data| data.is_self_contained(spec))
            && !exchanged.any(|[(own, _), _]| own == number)
    };
    let has_anonymous = view.on_node::<VolumeCopy>(replica.node).any(|copy| copy.is_mounted_by(spec, replica));
    view.records_volumes()
        && service.reschedule != Reschedule::Always
        && (has_anonymous || data_mounts(spec, service).any(is_pinned_by))
}

/// Returns the volume copies with data that a service of this spec would mount, including those from a former service
/// name or a deleted deployment.
pub(crate) fn written_copies<'a>(
    view: &'a View,
    spec: &'a DeploymentSpec,
    name: &'a ServiceName,
) -> impl Iterator<Item = &'a VolumeCopy> {
    let has_data = |copy: &&VolumeCopy| copy.deployment == spec.name && copy.is_written && !copy.is_superseded();
    view.list::<VolumeCopy>().filter(has_data).filter(|copy| view.has_data_in(spec, name, &copy.volume))
}

/// Returns the volumes, files and host paths that a replica writes to on its node, by the names that commands accept.
/// With `reschedule: always`, host paths and network shares are the same on all nodes and are omitted.
pub(crate) fn written_by(view: &View, replica: &ReplicaDesired) -> Vec<String> {
    let Some(spec) = view.spec(&replica.deployment, replica.revision) else { return Vec::new() };
    let omits_shares = spec.services.get(&replica.service).is_some_and(|own| own.reschedule == Reschedule::Always);
    let is_share = |copy: &VolumeCopy| {
        copy.is_external()
            || spec
                .volumes
                .keys()
                .any(|key| !spec.is_self_contained_volume(key) && spec.is_volume_of(key, &copy.volume))
    };
    let copies = view.on_node::<VolumeCopy>(replica.node).filter(|copy| copy.is_written_by(replica));
    let copies = copies.filter(|copy| !(omits_shares && is_share(copy)));
    Vec::from_iter(BTreeSet::from_iter(copies.map(VolumeCopy::name)))
}
