//! Binds each replica to the node with its data, and makes it wait when that is out of reach.
//!
//! Volumes stay on their node when a service is stopped or deleted. Its next replicas must go there, as on any other
//! node they would start with empty volumes. Each node has a volume of its own under a name, so two replicas may have their
//! data on different nodes.

pub(crate) mod awaited;
mod binding;
mod data_mounts;
pub(crate) mod holder;
mod homes;
mod missing;
mod unassigned;
pub(crate) mod unnamed;
mod writers;

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, NodeId, Placement, ReplicaDesired, ReplicaIndex, Reschedule,
    ServiceName, VolumeCopy,
};

pub(crate) use self::binding::{ReplicaData, ambiguous, nodes_of};
pub use self::data_mounts::namesake_on;
pub(crate) use self::data_mounts::{DataMount, data_mounts, engine_name, has_filled_name, renamed_on};
pub(crate) use self::homes::{
    DataNodes, follows_paths, foreign_writers, homes, is_left_behind, is_listed, mounts, own_key, writers_without_home,
};
pub use self::missing::{lost_data, node_name};
pub use self::unassigned::question_about_copies;
pub(crate) use self::writers::{record, without_recorded};
use crate::affinity::is_placed_freely;
use crate::dependencies::{companions, planning_order};
use crate::service_plan::ServicePlan;

/// Maximum number of entries that are remembered of a deployment, without those that become records. Each apply writes them all, with some 50 bytes
/// for each.
const REMEMBERED: usize = 1024;

/// Binds companions to the data of the replicas that follow them: those go wherever their companion goes.
pub(crate) fn bind_companions<'a>(
    spec: &'a DeploymentSpec,
    data: &mut BTreeMap<&'a ServiceName, BTreeMap<u32, ReplicaData>>,
) {
    let free = |name: &ServiceName| spec.services.get_key_value(name).filter(|(_, service)| is_placed_freely(service));
    // Followers come first, so that their data binds a whole chain of companions.
    for name in planning_order(spec).into_iter().rev() {
        let Some(follower) = spec.services.get(name) else { continue };
        let mut bound = Vec::new();
        for (number, data) in data.get(name).into_iter().flatten() {
            bound.extend(data.written.iter().take(1).chain(&data.of_followers).map(|node| (*number, *node)));
        }
        for (companion, service) in companions(follower).iter().filter_map(free) {
            for (number, node) in &bound {
                let Some(number) = number.checked_rem(service.replicas) else { continue };
                data.entry(companion).or_default().entry(number).or_default().of_followers.insert(*node);
            }
        }
    }
}

/// The service and the node of data whose replicas are still to be created. `data` has the data of each service's
/// replicas.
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

/// Number and node of the replicas that run the active revision. One with earlier settings may not have its volumes.
fn current_replicas<'a>(plan: &'a ServicePlan<'_>) -> impl Iterator<Item = (u32, NodeId)> + 'a {
    let current = plan.replicas.iter().filter(|replica| replica.is_current && !replica.record.is_old_copy());
    current.filter_map(|replica| match replica.record.index {
        ReplicaIndex::Index(number) => Some((number, replica.record.node)),
        ReplicaIndex::Host(_) => None,
    })
}

/// The nodes to remember after a pass.
pub(crate) fn nodes_after(
    view: &View,
    before: &DataNodes,
    spec: &DeploymentSpec,
    plans: &BTreeMap<&ServiceName, ServicePlan<'_>>,
) -> DataNodes {
    let entries_of = |key: &String| before.get(key).into_iter().flatten();
    let mut entries: BTreeMap<(String, u32), NodeId> = BTreeMap::new();
    let mut abandoned = BTreeSet::new();
    let mut room = REMEMBERED;
    for (name, service) in &spec.services {
        let Some(plan) = plans.get(name) else { continue };
        for mount in data_mounts(spec, service).filter(|mount| mount.is_written) {
            let is_stored = mount.recorded.is_none() || !view.records_volumes();
            let common = mount.key;
            let known = entries.len();
            let own = own_key(&common, name);
            for key in [&common, &own] {
                let left = entries_of(key).filter(|(number, node)| plan.abandoned_data.get(number) == Some(node));
                abandoned.extend(left.map(|(number, _)| (key.clone(), *number)));
            }
            let most = if is_stored { room.saturating_sub(known) / 2 } else { usize::MAX };
            for (number, node) in current_replicas(plan).take(most) {
                entries.insert((own.clone(), number), node);
                // The common entry keeps its node while any replica writes there.
                let entry = entries.entry((common.clone(), number)).or_insert(node);
                if entries_of(&common).any(|known| known == (&number, &node)) {
                    *entry = node;
                }
            }
            // Entries that become records in this pass take none of the room.
            if !is_stored {
                room += entries.len() - known;
            }
        }
    }
    // Data without a replica gets the room that is left.
    for (key, nodes) in before {
        for (number, node) in nodes {
            let pair = (key.clone(), *number);
            if entries.len() < room && !abandoned.contains(&pair) {
                entries.entry(pair).or_insert(*node);
            }
        }
    }
    let mut nodes = DataNodes::new();
    for ((key, number), node) in entries {
        nodes.entry(key).or_default().insert(number, node);
    }
    nodes
}

/// The services that are stopped or scaled to 0 and have data on a node, as `deployment/service`. Without the node they could not start again.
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
                    && homes(view, &revision.spec, name, &mount).range(..replicas).any(|(_, home)| home.node == node)
            };
            let is_here =
                |(number, copy): (u32, &VolumeCopy)| number < replicas && copy.node == node && copy.is_written;
            let has_data = data_mounts(&revision.spec, service).any(is_on_node)
                || unnamed::copies_for(view, &revision.spec, name).into_iter().any(is_here);
            if service.reschedule != Reschedule::Always && has_data {
                services.insert(format!("{}/{name}", deployment.name));
            }
        }
    }
    services
}

/// Whether a replica would wait on its node, with its data, when the `hosts` of this spec leave that node out. It does not if it ends, or
/// if it takes over the copies of a replica that ends.
pub fn is_kept_by_data(view: &View, spec: &DeploymentSpec, replica: &ReplicaDesired) -> bool {
    let Some(service) = spec.services.get(&replica.service) else { return false };
    let Some(number) = replica.index.number().filter(|number| *number < service.replicas) else { return false };
    let is_kept_by = |mount: DataMount<'_>| {
        let mut exchanged = homes::exchanges(view, spec, &replica.service, &mount).into_iter();
        mount.is_written
            && mount.recorded.is_some_and(|data| data.holds_its_data(spec))
            && !exchanged.any(|[(own, _), _]| own == number)
    };
    let has_unnamed = view.on_node::<VolumeCopy>(replica.node).any(|copy| copy.is_taken_by(spec, replica));
    view.records_volumes()
        && service.reschedule != Reschedule::Always
        && (has_unnamed || data_mounts(spec, service).any(is_kept_by))
}

/// The volumes, files and paths that a replica writes to on its node, by the names that commands take. With `reschedule: always` a path or a share is the same on all nodes, and is left out.
pub(crate) fn written_by(view: &View, replica: &ReplicaDesired) -> Vec<String> {
    let Some(spec) = view.spec(&replica.deployment, replica.revision) else { return Vec::new() };
    let sees_shares = spec.services.get(&replica.service).is_some_and(|own| own.reschedule == Reschedule::Always);
    let is_share = |copy: &VolumeCopy| {
        copy.is_external()
            || spec.volumes.keys().any(|key| !spec.holds_its_data(key) && spec.is_volume_of(key, &copy.volume))
    };
    let copies = view.on_node::<VolumeCopy>(replica.node).filter(|copy| copy.is_written_by(replica));
    let copies = copies.filter(|copy| !(sees_shares && is_share(copy)));
    Vec::from_iter(BTreeSet::from_iter(copies.map(VolumeCopy::name)))
}
