//! Finds the volume copies that must be restored before their services start, after a cluster was restored from a
//! backup repository. Does no I/O.
//!
//! The cluster restore marks these copies with [`CopyState::AwaitsRestore`]. A replica of a non-global service (an
//! indexed replica) then waits for its own copy, like any other replica. A global service had one copy per host, and
//! the new hosts may have different names. It therefore waits on each node that has not received the restored copy of
//! an old host, until no marked copy is left.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    BackupSettings, CLUSTER_KEY, CopyState, DataOwner, DeploymentSpec, Node, NodeId, ReplicaIndex, Reschedule,
    ServiceName, ServiceSpec, VolumeCopy,
};

use super::data_mounts::{data_mounts, is_global, renamed_on};
use super::locations::data_locations;
use super::missing::MissingData;
use super::ownership::{dependent_deployment, owning_deployment};

/// Returns the copies to mark as awaiting a restore if this state is restored. `backed_up` lists the volumes that have a
/// backup in the repository.
pub fn copies_to_await<'v>(view: &'v View, backed_up: &BTreeSet<String>) -> Vec<&'v VolumeCopy> {
    let Some(settings) = view.get::<BackupSettings>(CLUSTER_KEY) else { return Vec::new() };
    let is_backed_up = |copy: &&VolumeCopy| {
        copy.is_written
            && !copy.is_superseded()
            && backed_up.contains(&copy.volume)
            && !settings.left_out.contains(&copy.name())
    };
    let is_needed = |copy: &&VolumeCopy| {
        let Some(spec) = view.active_spec(dependent_deployment(view, copy)) else { return false };
        // Skip a network share, because it outlives the cluster.
        if spec.volumes.keys().any(|key| spec.is_volume_of(key, &copy.volume) && !spec.is_self_contained_volume(key)) {
            return false;
        }
        users(view, spec, copy).any(|(name, service)| {
            if is_global(service) {
                return view.version::<Node>(&copy.node.to_string()).is_some();
            }
            service.reschedule == Reschedule::Always && is_data_location(view, spec, (name, service), copy)
        })
    };
    view.list::<VolumeCopy>().filter(is_backed_up).filter(is_needed).collect()
}

/// Whether a service must wait for a marked copy. A global service stops waiting once each of its nodes has inherited
/// another copy.
pub fn is_awaited_by(view: &View, spec: &DeploymentSpec, name: &ServiceName, copy: &VolumeCopy) -> bool {
    let Some((_, service)) = users(view, spec, copy).find(|(user, _)| *user == name && copy.awaits_restore()) else {
        return false;
    };
    if !is_global(service) {
        return is_data_location(view, spec, (name, service), copy);
    }
    let may_run = |node: &&Node| !node.cordoned && service.node_rules.unmet_by(node).is_none();
    let nodes = Vec::from_iter(view.list::<Node>().filter(may_run));
    nodes.is_empty() || nodes.iter().any(|node| !has_replacement(view, copy, node.id))
}

/// Whether the copy holds a global service's data for one host.
pub fn is_per_host(view: &View, copy: &VolumeCopy) -> bool {
    view.active_spec(owning_deployment(view, copy))
        .is_some_and(|spec| users(view, spec, copy).any(|(_, service)| is_global(service)))
}

/// Returns the record that replaces a marked copy on a node.
pub fn replacement_on(view: &View, lost: &VolumeCopy, node: NodeId) -> VolumeCopy {
    let replacement = VolumeCopy { node, state: CopyState::Valid, ..lost.clone() };
    let host_owner = lost.owner().filter(|owner| owner.index.number().is_none());
    if let Some((owner, member)) = host_owner.zip(view.get::<Node>(&node.to_string())) {
        let owner = DataOwner { index: ReplicaIndex::Host(member.hostname.clone()).into(), ..owner.clone() };
        let VolumeCopy { source, kind, .. } =
            VolumeCopy::unnamed(lost.volume.clone(), node, lost.deployment.clone(), owner);
        return VolumeCopy { source, kind, ..replacement };
    }
    match renamed_on(view, lost, node) {
        Some(VolumeCopy { volume, source, .. }) => VolumeCopy { volume, source, ..replacement },
        None => replacement,
    }
}

/// Whether a node has a copy that replaces this one. A copy that was never selected as current does not count, because
/// its record is only the node's report of an unfinished restore.
pub fn has_replacement(view: &View, lost: &VolumeCopy, node: NodeId) -> bool {
    let replacement = replacement_on(view, lost, node);
    view.on_node::<VolumeCopy>(node)
        .any(|copy| copy.is_alternative_to(&replacement) && !copy.is_superseded() && copy.was_chosen())
}

/// Returns the nodes on which a service must not start because they may still inherit a host's data, each with the
/// reason.
pub(crate) fn waiting_nodes(view: &View, spec: &DeploymentSpec, name: &ServiceName) -> BTreeMap<NodeId, String> {
    let lost = Vec::from_iter(copies_awaiting_restore(view, spec, name).filter(|copy| is_per_host(view, copy)));
    if lost.is_empty() {
        return BTreeMap::new();
    }
    let reason = |node: &Node| {
        let copy = lost.iter().find(|copy| !has_replacement(view, copy, node.id))?;
        Some((node.id, MissingData::Lost((*copy).clone()).describe(view)))
    };
    view.list::<Node>().filter_map(reason).collect()
}

/// Returns the reason why a job must not run on any node: it mounts a replica's volume that has not been restored yet.
pub(crate) fn job_wait_reason(view: &View, spec: &DeploymentSpec, name: &ServiceName) -> Option<String> {
    let is_awaited = |copy: &&VolumeCopy| {
        copy.owner().is_none()
            && !is_per_host(view, copy)
            && spec.services.keys().any(|user| is_awaited_by(view, spec, user, copy))
    };
    copies_awaiting_restore(view, spec, name)
        .find(is_awaited)
        .map(|copy| MissingData::Lost(copy.clone()).describe(view))
}

fn copies_awaiting_restore<'v>(
    view: &'v View,
    spec: &DeploymentSpec,
    name: &ServiceName,
) -> impl Iterator<Item = &'v VolumeCopy> {
    view.list::<VolumeCopy>().filter(|copy| copy.awaits_restore() && view.has_data_in(spec, name, &copy.volume))
}

/// Returns the services that would mount a copy. Another deployment may have taken over the volume by name. An
/// anonymous volume or writable file mount counts only while a replica of the service's kind (global or indexed) owns
/// it.
fn users<'s>(
    view: &View,
    spec: &'s DeploymentSpec,
    copy: &VolumeCopy,
) -> impl Iterator<Item = (&'s ServiceName, &'s ServiceSpec)> {
    spec.services.iter().filter(move |(name, service)| {
        let has_owner =
            |owner: &DataOwner| !copy.writers.is_empty() && owner.index.number().is_none() == is_global(service);
        copy.owner().is_none_or(has_owner) && view.has_data_in(spec, name, &copy.volume)
    })
}

/// Whether an indexed replica of the service stores its data in this copy. Replicas that were removed by scaling down
/// do not count.
fn is_data_location(
    view: &View,
    spec: &DeploymentSpec,
    (name, service): (&ServiceName, &ServiceSpec),
    copy: &VolumeCopy,
) -> bool {
    let replicas = service.stopped.as_ref().map_or(service.replicas, |stopped| stopped.replicas).max(1);
    if let Some(owner) = copy.owner() {
        return owner.index.number().is_some_and(|number| number < replicas);
    }
    data_mounts(spec, service).any(|mount| {
        data_locations(view, spec, name, &mount).range(..replicas).any(|(number, location)| {
            location.node == copy.node
                && mount.tracked.is_some_and(|data| data.is_copy(view, spec, (name, *number), copy))
        })
    })
}
