//! Binds replicas to the nodes that store their anonymous volumes and modified project files (bind mounts with relative
//! paths), and detects when a replica was rescheduled without them. Does no I/O.
//!
//! The nodes write the `VolumeCopy` records of this data. Each describes one node's copy. A copy binds its replica to
//! that node as long as the record lists a writing replica (a writer) and the copy is not known to be empty.

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{DataOwner, DeploymentSpec, NodeId, Reschedule, ServiceName, ServiceSpec, VolumeCopy};

use super::divergence::diverged;
use crate::cluster::Cluster;
use crate::service_plan::{Change, ServicePlan};

/// Returns the copies that a service's replicas mount, whether or not they are running, each with its replica index.
pub(crate) fn copies_for<'v>(view: &'v View, spec: &DeploymentSpec, name: &ServiceName) -> Vec<(u32, &'v VolumeCopy)> {
    let attached =
        view.list::<VolumeCopy>().filter(|copy| !copy.writers.is_empty() && copy.belongs_to_service(spec, name));
    let owned: Vec<(&DataOwner, &VolumeCopy)> = Vec::from_iter(attached.filter_map(|copy| Some((copy.owner()?, copy))));
    let has_own_copy = |former: &DataOwner| {
        owned.iter().any(|(own, _)| **own == DataOwner { service: name.clone(), ..former.clone() })
    };
    // A replica that has its own file does not inherit the file of a former service.
    let usable = owned.iter().filter(|(owner, _)| owner.service == *name || !has_own_copy(owner));
    usable.filter_map(|(owner, copy)| Some((owner.index.number()?, *copy))).collect()
}

/// Whether two services write to the same project file. A database may modify its file only on shutdown, so there may
/// be no record of it yet.
pub(crate) fn write_same_file(first: &ServiceSpec, other: &ServiceSpec) -> bool {
    let mut written = first.container.project_mounts().filter(|mount| !mount.read_only);
    written.any(|own| other.container.project_mounts().any(|mount| !mount.read_only && mount.source == own.source))
}

/// Deletes the empty records that `jaco volume start-empty` left for files that a service no longer mounts. If the
/// service were added again, it would mistake such a record for its own file and not inherit what was written under
/// another service name in the meantime.
pub(crate) fn delete_unused_file_records(view: &View, spec: &DeploymentSpec) -> Vec<Change> {
    let is_unused = |copy: &&VolumeCopy| {
        let is_empty = copy.deployment == spec.name && !copy.is_written && !copy.writers.is_empty();
        is_empty
            && copy.owner().is_some_and(|owner| owner.data.is_file() && !copy.belongs_to_service(spec, &owner.service))
    };
    view.list::<VolumeCopy>().filter(is_unused).map(Change::delete).collect()
}

/// Marks copies as outdated when their replicas were rescheduled on another node without them.
pub(crate) fn mark_abandoned_copies(
    view: &View,
    cluster: &Cluster<'_>,
    spec: &DeploymentSpec,
    plans: &BTreeMap<&ServiceName, ServicePlan<'_>>,
) -> Vec<Change> {
    let mut outdated = BTreeMap::new();
    for (name, service) in &spec.services {
        let Some(plan) = plans.get(name) else { continue };
        let copies = copies_for(view, spec, name);
        for (number, copy) in &copies {
            let mut replicas = plan.replicas.iter().map(|replica| &replica.record);
            let replica = replicas.find(|replica| replica.index.number() == Some(*number) && !replica.is_old_copy());
            let new_node: Option<NodeId> = replica.map(|replica| replica.node).filter(|node| *node != copy.node);
            let has_moved = new_node.is_some() || plan.abandoned_data.get(number) == Some(&copy.node);
            let may_abandon = service.reschedule == Reschedule::Always || cluster.abandons_volumes(copy.node);
            // A node that cannot reach the leader reports a copy late. By then, the replica may be using another copy.
            let is_replaced =
                copies.iter().any(|(_, other)| Some(other.node) == new_node && other.is_alternative_to(copy));
            if (has_moved && may_abandon) || is_replaced {
                // `reschedule: always` declares the data disposable.
                let is_disposable = service.reschedule == Reschedule::Always;
                outdated.insert(
                    (&copy.volume, copy.node),
                    if is_disposable { copy.superseded() } else { diverged(view, copy, None) },
                );
            }
        }
    }
    outdated.into_values().map(Change::put).collect()
}
