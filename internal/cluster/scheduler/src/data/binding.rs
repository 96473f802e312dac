//! Finds the nodes that store each replica's data, and the reason why the replica must wait if no single node has all
//! of it. Does no I/O.
//!
//! A *copy* is one node's instance of a volume or host path, and its *writers* are the replicas that write to it. See
//! [`crate::data`].

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentRevision, DeploymentSpec, Node, NodeId, Pair, Placement, ReplicaDesired, ReplicaIndex, Reschedule,
    ServiceName, ServiceSpec, VolumeCopy,
};

use super::anonymous;
use super::data_mounts::{DataMount, TrackedData, data_mounts, written_keys};
use super::locations::{data_locations, is_unassigned};
use super::missing::MissingData;
use super::precedence::{DataLocation, Ownership, without_writers};
use crate::cluster::{Availability, Cluster};

/// The nodes that store one replica's data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReplicaData {
    /// The node of each volume and host path that the replica writes to, in mount order. The nodes differ if a service
    /// mounts volumes that were written on different nodes.
    pub(super) writable: Vec<NodeId>,
    /// The node of each volume and host path that the replica only reads.
    read_only: Vec<NodeId>,
    /// The nodes that store the data of this replica's followers, the replicas that must be co-located with it.
    pub(super) follower_nodes: BTreeSet<NodeId>,
    /// The nodes with an outdated copy of a volume that belongs only to this replica.
    pub(crate) outdated: BTreeSet<NodeId>,
    /// Why no node may create a new container for the replica.
    pub(crate) missing: Option<String>,
}

impl ReplicaData {
    /// Returns the node on which a new replica is placed.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.writable.first().or(self.follower_nodes.first()).or(self.read_only.first()).copied()
    }

    /// Whether leaving this node would separate a follower from its data.
    pub(crate) fn has_follower_data_on(&self, node: NodeId) -> bool {
        self.follower_nodes.contains(&node)
    }

    /// Returns the node that stores the data that the replica itself writes.
    pub(crate) fn written_node(&self) -> Option<NodeId> {
        self.writable.first().copied()
    }

    /// Whether the replica or its followers have writable data, but none of it is on this node.
    pub(crate) fn is_elsewhere(&self, node: NodeId) -> bool {
        let nodes = || self.writable.iter().chain(&self.follower_nodes);
        nodes().next().is_some() && nodes().all(|data_node| *data_node != node)
    }
}

/// Returns the index and node of the replicas that have anonymous volumes, or that already write to one of the
/// service's volumes or host paths.
fn current_writers(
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
    let mut writers = Vec::new();
    for record in existing.iter().filter(|record| !record.is_old_copy()) {
        let ReplicaIndex::Index(index) = record.index else { continue };
        let is_writing = *by_revision.entry(record.revision).or_insert_with(|| writes(record) == Some(true));
        if is_writing || cluster.has_anonymous_volumes(record) {
            writers.push((index, record.node));
        }
    }
    writers
}

/// Finds the data that binds each replica of a service to a node, by replica index. `existing` lists the service's
/// desired replicas.
///
/// Data with a [`VolumeCopy`] record binds a replica until an operator or `reschedule: always` abandons it. A
/// bind-mounted socket binds a replica too, except to a node that the manifest excludes or that is leaving the cluster.
pub(crate) fn replica_data(
    view: &View,
    (spec, name, service): (&DeploymentSpec, &ServiceName, &ServiceSpec),
    cluster: &Cluster<'_>,
    existing: &[&ReplicaDesired],
) -> BTreeMap<u32, ReplicaData> {
    if service.placement == Placement::Global {
        return BTreeMap::new();
    }
    let (data, missing, required) = Default::default();
    let mut binding = Binding { view, spec, name, service, cluster, data, missing, required };
    if let Some(ambiguous_data) = ambiguous_data(view, spec, name, service) {
        binding.missing.extend((0..service.replicas).map(|number| (number, ambiguous_data.clone())));
    }
    data_mounts(spec, service).for_each(|mount| binding.add_mount(&mount));
    for (number, copy) in anonymous::copies_for(view, spec, name) {
        if number < service.replicas && copy.is_written {
            binding.add_anonymous(number, copy);
        }
    }
    let mut replicated = data_mounts(spec, service).filter_map(|mount| mount.replicated(view, spec));
    if !replicated.any(|record| record.holds_data()) {
        for (number, node) in current_writers(view, (spec, service), cluster, existing) {
            binding.add_current_writer(number, node);
        }
    }
    data_mounts(spec, service).for_each(|mount| binding.add_outdated_copies(&mount));
    let mut data = binding.finish();
    if let Placement::Hosts(_) = service.placement {
        // A service with `hosts` has one replica per host. If a host stores the data of several replicas, only the
        // first returns to it. A replica that is being removed does not block another replica from using its host.
        let wanted =
            existing.iter().filter(|record| record.index.number().is_some_and(|number| number < service.replicas));
        let taken: BTreeMap<NodeId, &ReplicaIndex> = wanted.map(|record| (record.node, &record.index)).collect();
        let mut chosen = BTreeSet::new();
        data.retain(|number, data| {
            let is_free = |node: &NodeId| taken.get(node).is_none_or(|index| **index == ReplicaIndex::Index(*number));
            data.missing.is_some()
                || data.node().map_or(!data.outdated.is_empty(), |node| is_free(&node) && chosen.insert(node))
        });
    }
    data
}

/// Collects the data of one service's replicas.
struct Binding<'a> {
    view: &'a View,
    spec: &'a DeploymentSpec,
    name: &'a ServiceName,
    service: &'a ServiceSpec,
    cluster: &'a Cluster<'a>,
    data: BTreeMap<u32, ReplicaData>,
    missing: BTreeMap<u32, MissingData>,
    /// The copies that a replica must not start without, each with that replica's index.
    required: Vec<(u32, VolumeCopy)>,
}

impl Binding<'_> {
    fn is_in_hosts(&self, node: NodeId) -> bool {
        match &self.service.placement {
            Placement::Spread | Placement::Pack | Placement::Global => true,
            Placement::Hosts(hosts) => self.cluster.get(node).is_some_and(|node| hosts.contains(node.hostname)),
        }
    }

    fn meets_constraints(&self, node: NodeId) -> bool {
        self.view.get::<Node>(&node.to_string()).is_some_and(|node| self.service.node_rules.unmet_by(node).is_none())
    }

    /// Whether data on this node binds a replica to the node.
    fn binds(&self, node: NodeId) -> bool {
        match self.cluster.availability(node) {
            Availability::Active => self.is_in_hosts(node),
            Availability::Draining | Availability::Down => {
                self.is_in_hosts(node) && self.service.reschedule != Reschedule::Always && !self.cluster.is_forced(node)
            }
            Availability::Removed => false,
        }
    }

    /// Whether a replica must wait for its data on this node: neither the manifest nor an operator has abandoned the
    /// data.
    fn waits_for(&self, node: NodeId) -> bool {
        self.service.reschedule != Reschedule::Always && !self.cluster.abandons_volumes(node)
    }

    fn awaits_restore(&self, data: TrackedData<'_>, index: u32, node: NodeId) -> bool {
        self.copy_of(data, index, node).awaits_restore()
    }

    /// Returns the record of a replica's data on a node, or a new record if none is stored.
    fn copy_of(&self, data: TrackedData<'_>, index: u32, node: NodeId) -> VolumeCopy {
        let stored = self.view.copy_on(&data.name(self.view, self.spec, (self.name, index), node), node);
        stored.cloned().unwrap_or_else(|| data.unused_copy(self.view, self.spec, (self.name, index), node))
    }

    fn bind(&mut self, index: u32, node: NodeId, is_written: bool) {
        let data = self.data.entry(index).or_default();
        let nodes = if is_written { &mut data.writable } else { &mut data.read_only };
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }

    /// Binds all replicas to the primary, even if it is drained or down. Only a takeover moves them.
    fn add_replicated(&mut self, data: TrackedData<'_>, pair: Pair) {
        let node = pair.primary.node;
        for index in 0..self.service.replicas {
            if self.cluster.is_leaving(node) && !pair.state.is_in_sync() {
                self.missing.insert(index, MissingData::Lost(self.copy_of(data, index, node)));
            }
            self.bind(index, node, true);
        }
    }

    fn add_mount(&mut self, mount: &DataMount<'_>) {
        let replicated = mount.replicated(self.view, self.spec).filter(|record| record.holds_data());
        if let Some((data, record)) = mount.tracked.zip(replicated) {
            return self.add_replicated(data, record.pair);
        }
        let locations = data_locations(self.view, self.spec, self.name, mount);
        if locations.is_empty() {
            return;
        }
        // The indexes are those of the writing replicas. A reader with any other index is placed with the first
        // writer's data.
        let first = if mount.is_written { None } else { locations.values().next() };
        for index in 0..self.service.replicas {
            if let Some(location) = locations.get(&index).or(first) {
                self.add_location(mount, index, *location);
            }
        }
    }

    fn add_location(&mut self, mount: &DataMount<'_>, index: u32, DataLocation { node, ownership }: DataLocation) {
        let awaited = mount.tracked.filter(|data| self.waits_for(node) || self.awaits_restore(*data, index, node));
        // Below feature level 7, an existing copy cannot be abandoned, so it does not count as the replica's own.
        let is_own =
            mount.is_written && matches!(ownership, Ownership::Own | Ownership::Former) && self.view.records_volumes();
        let own = if is_own { awaited } else { None };
        // Only a volume can be moved, so only a volume keeps a replica on a node that its `hosts` exclude.
        let own_volume = own.filter(|data| data.is_self_contained(self.spec));
        if let Some(data) = awaited
            && self.cluster.is_leaving(node)
        {
            self.missing.insert(index, MissingData::Lost(self.copy_of(data, index, node)));
        } else if let Some(data) = own_volume
            && !self.is_in_hosts(node)
        {
            let copy = self.copy_of(data, index, node);
            self.missing.entry(index).or_insert(MissingData::NotInHosts(copy));
        } else if !self.binds(node) || (ownership == Ownership::OtherDeployment && !self.meets_constraints(node)) {
            return;
        }
        // Skip external volumes, because the node with the other data may see the same network share.
        if let Some(data) = own
            && (own_volume.is_some() || mount.path().is_some())
        {
            self.required.push((index, self.copy_of(data, index, node)));
        }
        self.bind(index, node, mount.is_written);
    }

    fn add_anonymous(&mut self, index: u32, copy: &VolumeCopy) {
        let is_awaited = self.waits_for(copy.node) || copy.awaits_restore();
        if is_awaited && self.cluster.is_leaving(copy.node) {
            self.missing.entry(index).or_insert_with(|| MissingData::Lost(copy.clone()));
        } else if is_awaited && !self.is_in_hosts(copy.node) {
            self.missing.entry(index).or_insert_with(|| MissingData::NotInHosts(copy.clone()));
        } else if !self.binds(copy.node)
            || (!copy.is_file() && self.cluster.evicts_from_image_volumes(self.service, copy.node))
        {
            return;
        }
        self.required.extend(is_awaited.then(|| (index, copy.clone())));
        self.bind(index, copy.node, true);
    }

    /// Binds a replica to its current node if it already writes data there, even if [`super::DataNodes`] lists another
    /// node. Feature level 1 stores no such list.
    fn add_current_writer(&mut self, index: u32, node: NodeId) {
        let Binding { view, spec, service, .. } = *self;
        // Do not bind a replica that is on an outdated copy. It was placed while a volume move was being committed, and
        // its node does not start it.
        let mut recorded = data_mounts(spec, service).filter_map(|mount| mount.tracked);
        let is_on_superseded_copy =
            recorded.any(|data| view.is_superseded(&data.name(view, spec, (self.name, index), node), node));
        if is_on_superseded_copy || index >= service.replicas || self.cluster.evicts_from_image_volumes(service, node) {
            return;
        }
        let is_unrecorded_loss =
            self.waits_for(node) && self.cluster.is_leaving(node) && !self.data.contains_key(&index);
        let mut writable = data_mounts(spec, service).filter(|mount| mount.is_written);
        let lost = if is_unrecorded_loss { writable.find_map(|mount| mount.tracked) } else { None };
        if self.binds(node) || lost.is_some() {
            self.data.entry(index).or_default().writable = vec![node];
        }
        if let Some(data) = lost {
            self.missing.insert(index, MissingData::Lost(self.copy_of(data, index, node)));
        }
    }

    /// Handles outdated copies of per-replica volumes. An outdated copy of a volume without placeholders instead
    /// excludes the whole service from its node.
    fn add_outdated_copies(&mut self, mount: &DataMount<'_>) {
        let Some(volume @ TrackedData::PerReplica(_)) = mount.tracked else { return };
        let Binding { view, spec, name, cluster, .. } = *self;
        let mut copies = volume.copies(view, spec);
        copies.retain(|copy| copy.is_superseded() || cluster.abandons_volumes(copy.node) || is_unassigned(view, copy));
        let allowed = Vec::from_iter(
            cluster
                .eligible()
                .map(|node| node.id)
                .filter(|node| self.is_in_hosts(*node) && self.meets_constraints(*node)),
        );
        for index in 0..self.service.replicas {
            let own = Vec::from_iter(copies.iter().filter(|copy| volume.is_copy(view, spec, (name, index), copy)));
            // If the current copy is being abandoned, treat the copies that belong to no replica as outdated, because
            // this pass marks them as such.
            let is_abandoned =
                self.service.reschedule != Reschedule::Always && own.iter().any(|copy| !copy.writers.is_empty());
            let outdated = Vec::from_iter(
                own.into_iter().filter(|copy| copy.is_superseded() || (is_abandoned && is_unassigned(view, copy))),
            );
            let Some(first) = outdated.first() else { continue };
            // A service with `hosts` has one replica per host.
            let has_other_replica = |node: &NodeId| {
                let mut others = self.data.iter().filter(|(other, _)| **other != index);
                matches!(self.service.placement, Placement::Hosts(_))
                    && others.any(|(_, data)| data.node() == Some(*node))
            };
            let has_no_node =
                allowed.iter().all(|node| has_other_replica(node) || outdated.iter().any(|copy| copy.node == *node));
            let data = self.data.entry(index).or_default();
            data.outdated.extend(outdated.iter().map(|copy| copy.node));
            if data.node().is_none() && has_no_node {
                self.missing.entry(index).or_insert_with(|| MissingData::OnlyOutdated((**first).clone()));
            }
        }
    }

    fn finish(mut self) -> BTreeMap<u32, ReplicaData> {
        for (index, copy) in self.required {
            if self.data.get(&index).and_then(ReplicaData::node) != Some(copy.node) {
                self.missing.entry(index).or_insert(MissingData::OnDifferentNode(copy));
            }
        }
        for (index, reason) in self.missing {
            self.data.entry(index).or_default().missing = Some(reason.describe(self.view));
        }
        self.data
    }
}

/// Finds a volume of the service that has copies on several nodes, with no record of which replicas they belong to.
/// Without this check, the volume's first writer would use an arbitrary copy.
pub(crate) fn ambiguous_data(
    view: &View,
    spec: &DeploymentSpec,
    name: &ServiceName,
    service: &ServiceSpec,
) -> Option<MissingData> {
    if service.reschedule == Reschedule::Always {
        return None;
    }
    data_mounts(spec, service).find_map(|mount| {
        let copies = without_writers(view, spec, &mount);
        (copies.len() > 1 && data_locations(view, spec, name, &mount).is_empty())
            .then(|| MissingData::Ambiguous(copies.into_iter().cloned().collect()))
    })
}
