//! Finds the nodes that store each replica's data, and the reason why the replica must wait if no single node has all
//! of it. Pure.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentRevision, DeploymentSpec, Node, NodeId, Placement, ReplicaDesired, ReplicaIndex, Reschedule, ServiceName,
    ServiceSpec, VolumeCopy,
};

use super::anonymous;
use super::data_mounts::{DataMount, Recorded, data_mounts, written_keys};
use super::locations::{data_locations, is_unassigned};
use super::missing::MissingData;
use super::precedence::{DataLocation, Ownership, without_writers};
use crate::cluster::{Availability, Cluster};

/// The nodes that store one replica's data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ReplicaData {
    /// The node of each volume and host path that the replica writes to, in mount order. The nodes differ if a service
    /// mounts volumes that were written on different nodes.
    pub(super) written: Vec<NodeId>,
    /// The node of each volume and host path that the replica only reads.
    read: Vec<NodeId>,
    /// The nodes that store the data of this replica's followers, the replicas that must be co-located with it.
    pub(super) of_followers: BTreeSet<NodeId>,
    /// The nodes with an outdated copy of a volume that belongs only to this replica.
    pub(crate) outdated: BTreeSet<NodeId>,
    /// Why no node may create a new container for the replica.
    pub(crate) missing: Option<String>,
}

impl ReplicaData {
    /// Returns the node on which a new replica is placed.
    pub(crate) fn node(&self) -> Option<NodeId> {
        self.written.first().or(self.of_followers.first()).or(self.read.first()).copied()
    }

    /// Whether leaving this node would separate a follower from its data.
    pub(crate) fn is_held_by_follower(&self, node: NodeId) -> bool {
        self.of_followers.contains(&node)
    }

    /// Returns the node that stores the data that the replica itself writes.
    pub(crate) fn written_node(&self) -> Option<NodeId> {
        self.written.first().copied()
    }

    /// Whether the replica or its followers have writable data, but none of it is on this node.
    pub(crate) fn is_elsewhere(&self, node: NodeId) -> bool {
        let nodes = || self.written.iter().chain(&self.of_followers);
        nodes().next().is_some() && nodes().all(|known| *known != node)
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

/// Finds the data that binds each replica of a service to a node, by replica index. `existing` lists the service's
/// desired replicas.
///
/// Recorded data binds a replica until an operator or `reschedule: always` abandons it. A socket does not bind a
/// replica to a node that the manifest excludes or that is leaving the cluster.
pub(crate) fn nodes_of(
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
    if let Some(ambiguous) = ambiguous(view, spec, name, service) {
        binding.missing.extend((0..service.replicas).map(|number| (number, ambiguous.clone())));
    }
    data_mounts(spec, service).for_each(|mount| binding.add_mount(&mount));
    for (number, copy) in anonymous::copies_for(view, spec, name) {
        if number < service.replicas && copy.is_written {
            binding.add_anonymous(number, copy);
        }
    }
    for (number, node) in current_writers(view, (spec, service), cluster, existing) {
        binding.add_writing(number, node);
    }
    data_mounts(spec, service).for_each(|mount| binding.add_outdated_copies(&mount));
    let mut data = binding.finish();
    if let Placement::Hosts(_) = service.placement {
        // A pinned service has one replica per host. If a host stores the data of several replicas, only the first
        // returns to it. A replica that is being removed does not block another replica from using its host.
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
    fn is_in_manifest(&self, node: NodeId) -> bool {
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
            Availability::Active => self.is_in_manifest(node),
            Availability::Draining | Availability::Down => {
                self.is_in_manifest(node)
                    && self.service.reschedule != Reschedule::Always
                    && !self.cluster.is_forced(node)
            }
            Availability::Removed => false,
        }
    }

    /// Whether a replica must wait for its data on this node: neither the manifest nor an operator has abandoned the
    /// data.
    fn waits_for(&self, node: NodeId) -> bool {
        self.service.reschedule != Reschedule::Always && !self.cluster.abandons_volumes(node)
    }

    fn awaits_restore(&self, data: Recorded<'_>, number: u32, node: NodeId) -> bool {
        self.copy_of(data, number, node).awaits_restore()
    }

    /// Returns the record of a replica's data on a node, or a new record if none is stored.
    fn copy_of(&self, data: Recorded<'_>, number: u32, node: NodeId) -> VolumeCopy {
        let stored = self.view.copy_on(&data.name(self.view, self.spec, (self.name, number), node), node);
        stored.cloned().unwrap_or_else(|| data.unused_copy(self.view, self.spec, (self.name, number), node))
    }

    fn bind(&mut self, number: u32, node: NodeId, is_written: bool) {
        let data = self.data.entry(number).or_default();
        let nodes = if is_written { &mut data.written } else { &mut data.read };
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }

    fn add_mount(&mut self, mount: &DataMount<'_>) {
        let homes = data_locations(self.view, self.spec, self.name, mount);
        if homes.is_empty() {
            return;
        }
        // The indexes are those of the writing replicas. A reader with any other index is placed with the first
        // writer's data.
        let first = if mount.is_written { None } else { homes.values().next() };
        for number in 0..self.service.replicas {
            if let Some(home) = homes.get(&number).or(first) {
                self.add_home(mount, number, *home);
            }
        }
    }

    fn add_home(&mut self, mount: &DataMount<'_>, number: u32, DataLocation { node, ownership }: DataLocation) {
        let awaited = mount.recorded.filter(|data| self.waits_for(node) || self.awaits_restore(*data, number, node));
        // Below feature level 7, an existing copy cannot be abandoned.
        let is_own =
            mount.is_written && matches!(ownership, Ownership::Own | Ownership::Former) && self.view.records_volumes();
        let own = if is_own { awaited } else { None };
        // Only a volume can be moved, so only a volume keeps a replica on a node that its `hosts` exclude.
        let own_volume = own.filter(|data| data.holds_its_data(self.spec));
        if let Some(data) = awaited
            && self.cluster.is_leaving(node)
        {
            self.missing.insert(number, MissingData::Lost(self.copy_of(data, number, node)));
        } else if let Some(data) = own_volume
            && !self.is_in_manifest(node)
        {
            let copy = self.copy_of(data, number, node);
            self.missing.entry(number).or_insert(MissingData::NotInHosts(copy));
        } else if !self.binds(node) || (ownership == Ownership::OtherDeployment && !self.meets_constraints(node)) {
            return;
        }
        // Skip external volumes, because the node with the other data may see the same network share.
        if let Some(data) = own
            && (own_volume.is_some() || mount.path().is_some())
        {
            self.required.push((number, self.copy_of(data, number, node)));
        }
        self.bind(number, node, mount.is_written);
    }

    fn add_anonymous(&mut self, number: u32, copy: &VolumeCopy) {
        let is_awaited = self.waits_for(copy.node) || copy.awaits_restore();
        if is_awaited && self.cluster.is_leaving(copy.node) {
            self.missing.entry(number).or_insert_with(|| MissingData::Lost(copy.clone()));
        } else if is_awaited && !self.is_in_manifest(copy.node) {
            self.missing.entry(number).or_insert_with(|| MissingData::NotInHosts(copy.clone()));
        } else if !self.binds(copy.node)
            || (!copy.is_file() && self.cluster.evicts_from_image_volumes(self.service, copy.node))
        {
            return;
        }
        self.required.extend(is_awaited.then(|| (number, copy.clone())));
        self.bind(number, copy.node, true);
    }

    /// Binds a replica that is already writing to its current node, even if [`super::DataNodes`] lists another node.
    /// Feature level 1 stores no data nodes.
    fn add_writing(&mut self, number: u32, node: NodeId) {
        let Binding { view, spec, service, .. } = *self;
        // The replica was placed while a volume move was being committed, and its node does not start it.
        let mut recorded = data_mounts(spec, service).filter_map(|mount| mount.recorded);
        let is_on_superseded_copy =
            recorded.any(|data| view.is_superseded(&data.name(view, spec, (self.name, number), node), node));
        if is_on_superseded_copy || number >= service.replicas || self.cluster.evicts_from_image_volumes(service, node)
        {
            return;
        }
        let is_unknown_loss = self.waits_for(node) && self.cluster.is_leaving(node) && !self.data.contains_key(&number);
        let mut written = data_mounts(spec, service).filter(|mount| mount.is_written);
        let lost = if is_unknown_loss { written.find_map(|mount| mount.recorded) } else { None };
        if self.binds(node) || lost.is_some() {
            self.data.entry(number).or_default().written = vec![node];
        }
        if let Some(data) = lost {
            self.missing.insert(number, MissingData::Lost(self.copy_of(data, number, node)));
        }
    }

    /// Handles outdated copies of per-replica volumes. An outdated copy of a volume without placeholders instead
    /// excludes the whole service from its node.
    fn add_outdated_copies(&mut self, mount: &DataMount<'_>) {
        let Some(volume @ Recorded::PerReplica(_)) = mount.recorded else { return };
        let Binding { view, spec, name, cluster, .. } = *self;
        let mut all = volume.copies(view, spec);
        all.retain(|copy| copy.is_superseded() || cluster.abandons_volumes(copy.node) || is_unassigned(view, copy));
        let allowed = Vec::from_iter(
            cluster
                .eligible()
                .map(|node| node.id)
                .filter(|node| self.is_in_manifest(*node) && self.meets_constraints(*node)),
        );
        for number in 0..self.service.replicas {
            let own = Vec::from_iter(all.iter().filter(|copy| volume.is_copy(view, spec, (name, number), copy)));
            // Unassigned copies become outdated in the pass that abandons the valid copy.
            let is_abandoned =
                self.service.reschedule != Reschedule::Always && own.iter().any(|copy| !copy.writers.is_empty());
            let outdated = Vec::from_iter(
                own.into_iter().filter(|copy| copy.is_superseded() || (is_abandoned && is_unassigned(view, copy))),
            );
            let Some(first) = outdated.first() else { continue };
            // A pinned service has one replica per host.
            let has_other_replica = |node: &NodeId| {
                let mut others = self.data.iter().filter(|(other, _)| **other != number);
                matches!(self.service.placement, Placement::Hosts(_))
                    && others.any(|(_, data)| data.node() == Some(*node))
            };
            let has_no_node =
                allowed.iter().all(|node| has_other_replica(node) || outdated.iter().any(|copy| copy.node == *node));
            let data = self.data.entry(number).or_default();
            data.outdated.extend(outdated.iter().map(|copy| copy.node));
            if data.node().is_none() && has_no_node {
                self.missing.entry(number).or_insert_with(|| MissingData::OnlyOutdated((**first).clone()));
            }
        }
    }

    fn finish(mut self) -> BTreeMap<u32, ReplicaData> {
        for (number, copy) in self.required {
            if self.data.get(&number).and_then(ReplicaData::node) != Some(copy.node) {
                self.missing.entry(number).or_insert(MissingData::OnDifferentNode(copy));
            }
        }
        for (number, why) in self.missing {
            self.data.entry(number).or_default().missing = Some(why.describe(self.view));
        }
        self.data
    }
}

/// Finds a volume of the service that has copies on several nodes, with no record of which replicas they belong to.
/// Without this check, the volume's first writer would use an arbitrary copy.
pub(crate) fn ambiguous(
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
