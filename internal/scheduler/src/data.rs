//! Binds each replica to the node with its data, and makes it wait when that is out of reach.
//!
//! Volumes stay on their node when a service is stopped or deleted. Its next replicas must go there, as on any other
//! node they would start with empty volumes. Each node has a volume of its own under a name, so two replicas may have their
//! data on different nodes.

mod data_mounts;
mod homes;
mod missing;
mod templated;
mod unassigned;
pub(crate) mod unnamed;
mod writers;

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, DeploymentSpec, Node, NodeId, Placement, ReplicaDesired, ReplicaIndex, Reschedule,
    ServiceName, ServiceSpec, VolumeCopy,
};

pub(crate) use self::data_mounts::{DataMount, data_mounts, engine_name, written_keys};
pub(crate) use self::homes::{DataNodes, homes, is_left_behind, is_listed, mounts, own_key};
use self::homes::{Whose, without_writers};
use self::missing::Missing;
pub use self::missing::node_name;
pub use self::unassigned::question_about_copies;
pub(crate) use self::writers::{record, without_recorded};
use crate::affinity::is_placed_freely;
use crate::cluster::{Availability, Cluster};
use crate::dependencies::{companions, planning_order};
use crate::service_plan::ServicePlan;

/// Maximum number of entries that are remembered of a deployment. Each apply writes them all, with some 50 bytes
/// for each.
const REMEMBERED: usize = 1024;

/// The nodes that have the data of one replica.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReplicaData {
    /// The node of each volume and host path that the replica writes to, in the order of its mounts. The nodes differ
    /// when a service is given volumes that were written on different nodes.
    written: Vec<NodeId>,
    /// The node of each volume and host path that it only reads.
    read: Vec<NodeId>,
    /// The nodes with the data of replicas that follow this one, because it is their companion.
    of_followers: BTreeSet<NodeId>,
    /// Why the replica gets no new container, on any node.
    pub(crate) missing: Option<String>,
}

impl ReplicaData {
    /// The node for a new replica.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.written.first().or(self.of_followers.first()).or(self.read.first()).copied()
    }

    /// Whether a move off this node would take a replica that follows this one away from its data.
    pub(crate) fn is_held_by_follower(&self, node: NodeId) -> bool {
        self.of_followers.contains(&node)
    }

    /// The node with the data that the replica itself writes.
    pub(crate) fn written_node(&self) -> Option<NodeId> {
        self.written.first().copied()
    }

    /// Whether the replica or its followers have data to write to, but none of it on this node.
    pub(crate) fn is_elsewhere(&self, node: NodeId) -> bool {
        let nodes = || self.written.iter().chain(&self.of_followers);
        nodes().next().is_some() && nodes().all(|known| *known != node)
    }
}

/// Number and node of the replicas that have anonymous volumes, or already write to one of the service's volumes or host paths.
fn writing_now(
    view: &View,
    (spec, service): (&DeploymentSpec, &ServiceSpec),
    cluster: &Cluster<'_>,
    existing: &[&ReplicaDesired],
) -> Vec<(u32, NodeId)> {
    let keys: BTreeSet<String> = written_keys(spec, service).collect();
    let writes = |record: &ReplicaDesired| {
        let running =
            &view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&record.deployment, record.revision))?.spec;
        Some(written_keys(running, running.services.get(&record.service)?).any(|key| keys.contains(&key)))
    };
    let mut by_revision = BTreeMap::new();
    let mut found = Vec::new();
    for record in existing.iter().filter(|record| !record.is_old_copy()) {
        let ReplicaIndex::Index(number) = record.index else { continue };
        let is_writing = *by_revision.entry(record.revision).or_insert_with(|| writes(record) == Some(true));
        if is_writing || cluster.has_anonymous_volumes(record) {
            found.push((number, record.node));
        }
    }
    found
}

/// Finds the data that binds the replicas of a service, by their number. `existing` are its desired replicas.
///
/// Data with a record binds until an operator or `reschedule: always` gives it up. Other data does not bind to nodes that the manifest
/// excludes, or that leave the cluster.
pub(crate) fn nodes_of(
    view: &View,
    (spec, name, service): (&DeploymentSpec, &ServiceName, &ServiceSpec),
    cluster: &Cluster<'_>,
    existing: &[&ReplicaDesired],
) -> BTreeMap<u32, ReplicaData> {
    let is_in_manifest = |node: NodeId| match &service.placement {
        Placement::Spread | Placement::Pack | Placement::Global => true,
        Placement::Hosts(hosts) => cluster.get(node).is_some_and(|node| hosts.contains(node.hostname)),
    };
    let meets_constraints = |node: NodeId| {
        view.get::<Node>(&node.to_string()).is_some_and(|node| service.node_rules.unmet_by(node).is_none())
    };
    let binds = |node: NodeId| match cluster.availability(node) {
        Availability::Active => is_in_manifest(node),
        Availability::Draining | Availability::Down => {
            is_in_manifest(node) && service.reschedule != Reschedule::Always && !cluster.is_forced(node)
        }
        Availability::Removed => false,
    };
    let mut data: BTreeMap<u32, ReplicaData> = BTreeMap::new();
    if service.placement == Placement::Global {
        return data;
    }
    let is_guarded = service.reschedule != Reschedule::Always;
    let (mut missing, mut own_volumes) = (BTreeMap::new(), Vec::new());
    let copy_of = |data, node| missing::copy_of(view, spec, data, node);
    if let Some(ambiguous) = ambiguous(view, spec, name, service) {
        missing.extend((0..service.replicas).map(|number| (number, ambiguous.clone())));
    }
    for mount in data_mounts(spec, service) {
        let (homes, guarded) = (homes(view, spec, name, &mount), mount.recorded.filter(|_| is_guarded));
        if homes.is_empty() {
            continue;
        }
        for number in 0..service.replicas {
            // The numbers are those of the replicas that write. A reader with another number goes to the data of the
            // first of them.
            let Some(home) = homes.get(&number).or_else(|| homes.values().next().filter(|_| !mount.is_written)) else {
                continue;
            };
            let (node, guarded) = (home.node, guarded.filter(|_| !cluster.gives_up_volumes(home.node)));
            let is_own = mount.is_written && matches!(home.whose, Whose::Own | Whose::Former);
            // Below feature level 7 nobody could give up a copy that is there.
            let own = guarded.filter(|volume| is_own && view.records_volumes() && volume.holds_its_data(spec));
            if let Some(volume) = guarded.filter(|_| cluster.is_leaving(node)) {
                missing.insert(number, Missing::Lost(copy_of(volume, node)));
            } else if let Some(volume) = own.filter(|_| !is_in_manifest(node)) {
                missing.entry(number).or_insert_with(|| Missing::LeftOut(copy_of(volume, node)));
            } else if !binds(node) || (home.whose == Whose::OtherDeployment && !meets_constraints(node)) {
                continue;
            }
            own_volumes.extend(own.map(|volume| (number, copy_of(volume, node))));
            let nodes = data.entry(number).or_default();
            let nodes = if mount.is_written { &mut nodes.written } else { &mut nodes.read };
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
    }
    let mut of_one_replica = unnamed::copies_for(view, spec, name);
    of_one_replica.extend(templated::lost_or_chosen(view, cluster, spec, name));
    for (number, copy) in
        of_one_replica.into_iter().filter(|(number, copy)| *number < service.replicas && copy.is_written)
    {
        let is_guarded = is_guarded && !cluster.gives_up_volumes(copy.node);
        if is_guarded && cluster.is_leaving(copy.node) {
            missing.entry(number).or_insert_with(|| Missing::Lost(copy.clone()));
        } else if is_guarded && !is_in_manifest(copy.node) {
            missing.entry(number).or_insert_with(|| Missing::LeftOut(copy.clone()));
        } else if !binds(copy.node) {
            continue;
        }
        own_volumes.extend(is_guarded.then(|| (number, copy.clone())));
        let written = &mut data.entry(number).or_default().written;
        if !written.contains(&copy.node) {
            written.push(copy.node);
        }
    }
    // A replica that writes has its data where it is, whatever was remembered. The first feature level has remembered nothing.
    let first_volume =
        data_mounts(spec, service).find_map(|mount| mount.recorded.filter(|_| is_guarded && mount.is_written));
    for (number, node) in writing_now(view, (spec, service), cluster, existing) {
        // It was placed while a move committed, and its node does not start it.
        if service
            .container
            .volumes()
            .any(|key| view.copy_on(&spec.engine_volume(key), node).is_some_and(|copy| copy.is_older))
        {
            continue;
        }
        let lost = first_volume.filter(|_| cluster.is_leaving(node) && !data.contains_key(&number));
        if number < service.replicas && (binds(node) || lost.is_some()) {
            data.entry(number).or_default().written = vec![node];
            missing.extend(lost.map(|volume| (number, Missing::Lost(copy_of(volume, node)))));
        }
    }
    for (number, copy) in own_volumes {
        if data.get(&number).and_then(ReplicaData::node) != Some(copy.node) {
            missing.entry(number).or_insert(Missing::Apart(copy));
        }
    }
    for (number, why) in missing {
        data.entry(number).or_default().missing = Some(why.described(view));
    }
    if let Placement::Hosts(_) = service.placement {
        // A pinned service has one replica on each host. When a host has the data of several replicas, only the first
        // returns to it.
        let taken: BTreeMap<NodeId, &ReplicaIndex> =
            existing.iter().map(|record| (record.node, &record.index)).collect();
        let mut chosen = BTreeSet::new();
        data.retain(|number, data| {
            let is_free = |node: &NodeId| taken.get(node).is_none_or(|index| **index == ReplicaIndex::Index(*number));
            data.missing.is_some() || data.node().is_some_and(|node| is_free(&node) && chosen.insert(node))
        });
    }
    data
}

/// A volume of a service that several nodes have, while nothing says whose their copies are. Its first writer would settle that by chance.
pub(crate) fn ambiguous(
    view: &View,
    spec: &DeploymentSpec,
    name: &ServiceName,
    service: &ServiceSpec,
) -> Option<Missing> {
    data_mounts(spec, service).filter(|_| service.reschedule != Reschedule::Always).find_map(|mount| {
        let copies = without_writers(view, spec, &mount);
        (copies.len() > 1 && homes(view, spec, name, &mount).is_empty())
            .then(|| Missing::Ambiguous(copies.into_iter().cloned().collect()))
    })
}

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
    before: &DataNodes,
    spec: &DeploymentSpec,
    plans: &BTreeMap<&ServiceName, ServicePlan<'_>>,
) -> DataNodes {
    let entries_of = |key: &String| before.get(key).into_iter().flatten();
    let mut entries: BTreeMap<(String, u32), NodeId> = BTreeMap::new();
    let mut abandoned = BTreeSet::new();
    for (name, service) in &spec.services {
        let Some(plan) = plans.get(name) else { continue };
        for common in written_keys(spec, service) {
            let own = own_key(&common, name);
            for key in [&common, &own] {
                let left = entries_of(key).filter(|(number, node)| plan.abandoned_data.get(number) == Some(node));
                abandoned.extend(left.map(|(number, _)| (key.clone(), *number)));
            }
            for (number, node) in current_replicas(plan).take(REMEMBERED.saturating_sub(entries.len()) / 2) {
                entries.insert((own.clone(), number), node);
                // The common entry keeps its node while any replica writes there.
                let entry = entries.entry((common.clone(), number)).or_insert(node);
                if entries_of(&common).any(|known| known == (&number, &node)) {
                    *entry = node;
                }
            }
        }
    }
    // Data without a replica gets the room that is left.
    for (key, nodes) in before {
        for (number, node) in nodes {
            let pair = (key.clone(), *number);
            if entries.len() < REMEMBERED && !abandoned.contains(&pair) {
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
