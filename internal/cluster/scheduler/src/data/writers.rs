//! Records which replicas write to each copy of a deployment's volumes and host paths, after each pass. Does no I/O.
//!
//! A *copy* is one node's instance of a volume or host path, and its *writers* are the replicas that write to it. See
//! [`crate::data`].

use std::collections::BTreeMap;

use jaco_state::View;
use jaco_types::{
    DeploymentSpec, NodeId, ReplicaDesired, ReplicaRole, Reschedule, ServiceName, ServiceSpec, VolumeCopy, Writer,
};

use super::data_mounts::{DataMount, IndexedReplica, TrackedData, data_mounts};
use super::data_nodes::{DataNodes, service_entry_key};
use super::divergence::diverged;
use super::locations::{exchanges, is_unassigned};
use super::precedence::{Ownership, without_writers};
use crate::cluster::{Availability, Cluster};
use crate::service_plan::{Change, ServicePlan};

/// Converts the `nodes` entries of tracked data into [`VolumeCopy`] changes, and removes them from `nodes`.
pub(crate) fn record_writers(
    view: &View,
    cluster: &Cluster<'_>,
    spec: &DeploymentSpec,
    plans: &BTreeMap<&ServiceName, ServicePlan<'_>>,
    nodes: &mut DataNodes,
) -> Vec<Change> {
    let mut volumes: BTreeMap<String, (DataMount<'_>, Vec<Service<'_>>)> = BTreeMap::new();
    for (name, service) in &spec.services {
        for mount in data_mounts(spec, service).filter(|mount| mount.is_written) {
            volumes.entry(mount.key.clone()).or_insert((mount, Vec::new())).1.push((name, service));
        }
    }
    let mut changes = Vec::new();
    for (key, (mount, services)) in volumes {
        let Some(data) = mount.tracked else { continue };
        let before = mount.copies(view, spec);
        let mut editor =
            CopyEditor { view, cluster, spec, data, key: &key, copies: BTreeMap::new(), unselected: Vec::new() };
        if data.has_placeholders() {
            editor.unselected.extend(before.iter().copied().cloned());
        } else {
            editor.copies.extend(before.iter().map(|copy| (copy.node, (*copy).clone())));
        }
        for (name, service) in &services {
            exchanges(view, spec, name, &mount).into_iter().for_each(|pair| editor.exchange(name, pair));
            for (index, node) in plans.get(name).into_iter().flat_map(|plan| &plan.abandoned_data) {
                editor.remove_writer((name, service), *index, *node, true);
            }
            for (index, node) in nodes.remove(&service_entry_key(&key, name)).unwrap_or_default() {
                editor.add_writer((name, service), index, node);
            }
        }
        // Assign the entry that all services share to the first service, preferring one that is not a job. Jobs have no
        // entries of their own, and older versions kept none for renamed services.
        let first = services.iter().min_by_key(|(_, service)| service.job.is_some());
        let mut common = nodes.remove(&key).unwrap_or_default();
        // The first replica must still find the only copy if another replica became a writer before it.
        if let [only] = without_writers(view, spec, &mount)[..] {
            common.entry(0).or_insert(only.node);
        }
        for (index, node) in common {
            if let Some(first) = first
                && !editor.has_writer(index)
                && !cluster.abandons_volumes(node)
            {
                editor.add_writer(*first, index, node);
            }
        }
        changes.extend(
            editor
                .copies
                .into_values()
                .chain(editor.unselected)
                .filter(|copy| !before.contains(&copy))
                .map(Change::put),
        );
    }
    changes
}

/// The copies of one volume or host path while they are being edited.
struct CopyEditor<'a> {
    view: &'a View,
    cluster: &'a Cluster<'a>,
    spec: &'a DeploymentSpec,
    data: TrackedData<'a>,
    key: &'a str,
    copies: BTreeMap<NodeId, VolumeCopy>,
    /// For per-replica volumes: the copies of all replicas except the [selected](CopyEditor::select) one.
    unselected: Vec<VolumeCopy>,
}

type Service<'a> = (&'a ServiceName, &'a ServiceSpec);

impl CopyEditor<'_> {
    /// For per-replica volumes, sets `copies` to the copies of this replica's volume.
    fn select(&mut self, replica: IndexedReplica<'_>) {
        if self.data.has_placeholders() {
            let CopyEditor { view, spec, data, .. } = *self;
            self.unselected.extend(std::mem::take(&mut self.copies).into_values());
            let mut names = BTreeMap::new();
            let selected = self.unselected.extract_if(.., |copy| {
                copy.volume == *names.entry(copy.node).or_insert_with(|| data.name(view, spec, replica, copy.node))
            });
            self.copies.extend(selected.map(|copy| (copy.node, copy)));
        }
    }

    /// Whether a replica with this index has a copy that is not being abandoned (replaced by another copy or an empty
    /// volume).
    fn has_writer(&self, index: u32) -> bool {
        let unselected = self.unselected.iter().filter(|copy| copy.deployment == self.spec.name);
        let mut kept = self.copies.values().chain(unselected).filter(|copy| !self.cluster.abandons_volumes(copy.node));
        kept.any(|copy| copy.writers.iter().any(|writer| writer.number == index))
    }

    /// Returns the only node that can have a copy, if the data is replicated.
    fn primary(&self) -> Option<NodeId> {
        self.view.primary_of(&self.data.replicated(self.view, self.spec)?.volume)
    }

    /// Assigns a replica to the copy on a node, and removes it from all other copies.
    fn add_writer(&mut self, service: Service<'_>, index: u32, node: NodeId) {
        let node = self.primary().unwrap_or(node);
        self.select((service.0, index));
        let CopyEditor { view, spec, key, .. } = *self;
        let writer = Writer { deployment: spec.name.clone(), service: service.0.clone(), number: index };
        let mut elsewhere = self.copies.values().filter(|copy| copy.node != node && copy.writers.contains(&writer));
        if self.copies.get(&node).is_some_and(|copy| copy.is_superseded())
            || elsewhere.any(|copy| !self.may_leave(service, index, copy))
        {
            return;
        }
        let is_former = |other: &Writer| {
            other.number == index && Ownership::of(view, spec, service.0, key, other) == Ownership::Former
        };
        // A renamed service replaces the writer that has the service's former name, on any node.
        let mut same_index = self.copies.values().flat_map(|copy| &copy.writers).filter(|other| other.number == index);
        let is_successor = same_index.all(is_former);
        for other in Vec::from_iter(self.copies.keys().copied().filter(|other| *other != node)) {
            self.remove_writer(service, index, other, is_successor);
        }
        // If the target copy belonged to no replica, `remove_writer` has just marked it as outdated along with the
        // replica's old copy.
        if self.copies.get(&node).is_some_and(|copy| copy.is_superseded()) {
            return;
        }
        let generation = self.copies.values().map(|copy| copy.generation).max().unwrap_or(0) + 1;
        // The volume of a removed node cannot be inspected, so assume that it was written.
        let is_written = self.cluster.availability(node) == Availability::Removed;
        let copy = self.copies.entry(node).or_insert_with(|| VolumeCopy {
            is_written,
            ..self.data.unused_copy(view, spec, (service.0, index), node)
        });
        if copy.writers.is_empty() {
            copy.generation = generation;
        }
        copy.writers.retain(|other| !is_former(other));
        copy.writers.insert(writer);
    }

    fn exchange(&mut self, name: &ServiceName, [first, second]: [(u32, NodeId); 2]) {
        self.select((name, first.0));
        let writer = |index| Writer { deployment: self.spec.name.clone(), service: name.clone(), number: index };
        for ((old, node), (new, _)) in [(first, second), (second, first)] {
            if let Some(copy) = self.copies.get_mut(&node).filter(|copy| copy.writers.contains(&writer(old))) {
                copy.writers.remove(&writer(old));
                copy.writers.insert(writer(new));
            }
        }
    }

    /// Whether a copy stays current (not outdated) after the service leaves it. A service with `reschedule: always` may
    /// return to any copy, and a network share is the same on all nodes.
    fn stays_valid(&self, service: &ServiceSpec) -> bool {
        service.reschedule == Reschedule::Always || !self.data.is_self_contained(self.spec)
    }

    /// Whether a replica may leave a copy, either because a user chose that or because a peer replica keeps using the
    /// copy.
    fn may_leave(&self, (name, service): Service<'_>, index: u32, copy: &VolumeCopy) -> bool {
        let is_peer =
            |writer: &Writer| writer.deployment == self.spec.name && writer.service == *name && writer.number != index;
        let is_chosen = self.cluster.abandons_volumes(copy.node) || self.stays_valid(service);
        self.primary().is_none() && (is_chosen || copy.writers.iter().any(is_peer))
    }

    /// Removes a replica from the writers of the copy on a node, if it may leave. `with_former` also removes writers
    /// that may be the same service under a former name.
    fn remove_writer(&mut self, (name, service): Service<'_>, index: u32, node: NodeId, with_former: bool) {
        self.select((name, index));
        let CopyEditor { view, spec, key, cluster, .. } = *self;
        let Some(mut copy) =
            self.copies.get(&node).filter(|copy| self.may_leave((name, service), index, copy)).cloned()
        else {
            return;
        };
        let ownership = |writer: &Writer| Ownership::of(view, spec, name, key, writer);
        let leaves = |writer: &Writer| {
            writer.number == index
                && (ownership(writer) == Ownership::Own || (with_former && ownership(writer) == Ownership::Former))
        };
        if !copy.writers.iter().any(leaves) {
            return;
        }
        // A stopped service or a job that shares the volume must not return to the copy that the other services
        // abandoned.
        let leaves_too = |writer: &Writer| {
            let mut local_replicas =
                view.on_node::<ReplicaDesired>(node).filter(|replica| replica.role != ReplicaRole::EndedRun);
            let has_replica_on_node = local_replicas
                .any(|replica| replica.deployment == writer.deployment && replica.service == writer.service);
            cluster.abandons_volumes(node)
                && writer.number == index
                && ownership(writer) == Ownership::OtherService
                && !has_replica_on_node
        };
        copy.writers.retain(|writer| !leaves(writer) && !leaves_too(writer));
        if copy.writers.is_empty() && !self.stays_valid(service) {
            copy = diverged(view, &copy, None);
            for other in self.copies.values_mut().filter(|other| is_unassigned(view, other)) {
                *other = diverged(view, other, None);
            }
        }
        self.copies.insert(node, copy);
    }
}
