//! Builds the input of a plan, and updates the replicas' in-memory state. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{ReplicaId, SpecHash, label};

use super::interruption::Interruption;
use super::{ExitCause, Facts, NodeRecords, OLD_SUFFIX, ReplicaMemory, RestartPolicy, WantedReplica, is_serving};
use crate::engine::{Container, ProcessState};
use crate::labels::{epoch_of, replica_of};

/// All inputs of a plan.
#[derive(Debug)]
pub struct World<'a> {
    /// The state of this node that is not in the cluster state.
    pub facts: Facts<'a>,
    /// The cluster's records for this node.
    pub records: &'a NodeRecords<'a>,
    /// The in-memory state of each replica.
    pub memory: &'a mut BTreeMap<ReplicaId, ReplicaMemory>,
    /// The containers, grouped by [`by_replica`].
    pub by_replica: BTreeMap<ReplicaId, Vec<&'a Container>>,
    /// The replicas that have a container on this node, according to the container labels.
    pub present: BTreeSet<ReplicaId>,
}

impl<'a> World<'a> {
    /// Builds the inputs, and updates the in-memory state from them.
    pub fn new(
        records: &'a NodeRecords<'a>,
        facts: Facts<'a>,
        memory: &'a mut BTreeMap<ReplicaId, ReplicaMemory>,
    ) -> Self {
        let mut world = World {
            facts,
            records,
            memory,
            by_replica: by_replica(&records.wanted, facts.containers),
            present: facts.containers.values().filter_map(replica_of).collect(),
        };
        world.update_memory();
        world
    }

    /// Whether the replica must be skipped, because a step is in progress or its spec is missing.
    pub fn is_busy_or_blocked(&self, id: &ReplicaId) -> bool {
        self.facts.busy.contains(id) || self.records.blocked.contains(id)
    }

    /// Whether the cluster state or a local container refers to the replica.
    pub fn is_tracked(&self, id: &ReplicaId) -> bool {
        let NodeRecords { wanted, committed, .. } = self.records;
        wanted.contains_key(id) || committed.contains_key(id) || self.present.contains(id)
    }

    fn update_memory(&mut self) {
        let gone: Vec<ReplicaId> = self.memory.keys().filter(|id| !self.is_tracked(id)).cloned().collect();
        for id in gone {
            self.memory.remove(&id);
        }
        let (Facts { now, permits, .. }, records) = (self.facts, self.records);
        for (id, committed) in &records.committed {
            self.memory.entry(id.clone()).or_insert_with(|| ReplicaMemory::from_observed(committed));
        }
        for (id, wanted) in &records.wanted {
            let current = split(self, id).current;
            let needs_stop = wanted.desired.role == jaco_types::ReplicaRole::EndedRun
                || self.facts.shutdown_since_ms.is_some()
                || current
                    .zip(self.memory.get(id))
                    .is_some_and(|(current, memory)| must_restart(self, memory, current));
            let memory = self.memory.entry(id.clone()).or_default();
            memory.policy = RestartPolicy::of(wanted);
            memory.sync_generation(wanted.desired);
            memory.unstartable.retain(|container| self.facts.containers.contains_key(container));
            if let Some(current) = current {
                // The guard (the watchdog for exclusive containers) may have stopped the container before this loop
                // does. An exit without permission to run is not a failure.
                if !permits.may_run(current, now) {
                    memory.expected_stops.insert(current.id.clone());
                }
                if self.facts.is_on_locked_volume(current) {
                    memory.record_volume_lock(current);
                }
                memory.update(current, now, ExitCause::of(wanted, current, &self.facts));
                // A container that no longer needs a restart returns to routing. That is too late once it has received
                // its stop signal, because Docker kills it when its grace period ends.
                let is_being_stopped = self.facts.busy.contains(id) && memory.expected_stops.contains(&current.id);
                if !needs_stop && !is_being_stopped {
                    memory.withdrawing.remove(&current.id);
                }
            }
            memory.interruption = Interruption::advance(memory.interruption, current, &self.facts);
            let is_failing = memory.failures > 0;
            memory.record_dependencies(if is_failing { records.missing_dependencies(wanted) } else { BTreeSet::new() });
        }
    }
}

/// Returns the replica that a container belongs to, which is normally the one in its label. While a replica moves to
/// another node, a separate `.old` record keeps its container serving here. If only that record is desired on this
/// node, the container belongs to it.
pub fn owner_of(wanted: &BTreeMap<ReplicaId, WantedReplica<'_>>, container: &Container) -> Option<ReplicaId> {
    let id = replica_of(container)?;
    if wanted.contains_key(&id) {
        return Some(id);
    }
    let is_wanted = |copy: &ReplicaId| wanted.get(copy).is_some_and(|wanted| wanted.desired.is_old_copy());
    Some(id.old_copy().ok().filter(is_wanted).unwrap_or(id))
}

/// Groups containers by their [`owner_of`].
pub fn by_replica<'a>(
    wanted: &BTreeMap<ReplicaId, WantedReplica<'_>>,
    containers: &'a BTreeMap<String, Container>,
) -> BTreeMap<ReplicaId, Vec<&'a Container>> {
    let mut found: BTreeMap<ReplicaId, Vec<&Container>> = BTreeMap::new();
    for container in containers.values() {
        let Some(owner) = owner_of(wanted, container) else { continue };
        found.entry(owner).or_default().push(container);
    }
    found
}

/// A replica's containers, divided into the one to keep and those to replace.
#[derive(Debug)]
pub(crate) struct ReplicaContainers<'a> {
    /// The container that was created from the desired spec.
    pub(crate) current: Option<&'a Container>,
    /// All other containers of the replica, in order of preference for keeping them.
    pub(crate) outgoing: Vec<&'a Container>,
}

pub(crate) fn split<'a>(world: &World<'a>, id: &ReplicaId) -> ReplicaContainers<'a> {
    let containers = world.by_replica.get(id).into_iter().flatten().copied();
    let Some(wanted) = world.records.wanted.get(id) else {
        return ReplicaContainers { current: None, outgoing: containers.collect() };
    };
    let (mut matching, mut outgoing): (Vec<_>, Vec<_>) =
        containers.partition(|container| matches_spec(world, wanted, container));
    // Of several containers with the desired spec, prefer one without the `.old` suffix, then a running one, then the
    // newest.
    matching.sort_by_key(|c| (c.name.ends_with(OLD_SUFFIX), !c.is_up(), std::cmp::Reverse(c.created_at_ms)));
    let current = if matching.is_empty() { None } else { Some(matching.remove(0)) };
    outgoing.extend(matching);
    outgoing
        .sort_by_key(|c| (!is_serving(c, world.facts.now), c.kept_volumes().is_empty(), !c.is_up(), c.created_at_ms));
    ReplicaContainers { current, outgoing }
}

fn matches_spec(world: &World<'_>, wanted: &WantedReplica<'_>, container: &Container) -> bool {
    let hash: &SpecHash = &wanted.desired.spec_hash;
    // A shared namespace is lost permanently when the container that owns it is removed.
    let has_namespace_peers = container.namespace_peers.iter().all(|peer| world.facts.containers.contains_key(peer));
    let is_unstartable =
        world.memory.get(&wanted.desired.id).is_some_and(|memory| memory.unstartable.contains(&container.id));
    container.label(label::SPEC_HASH) == hash.as_str()
        && container.state != ProcessState::Dead
        && (container.is_up() || !is_unstartable)
        && !world.facts.retiring.contains(&container.id)
        && matches_epoch(world, wanted, container)
        && (container.is_up() || is_connected(wanted, container))
        && has_namespace_peers
        && (wanted.desired.is_old_copy() || !has_outdated_data(world, container))
}

/// Whether an operator has replaced an anonymous volume or file that the container mounts with another copy.
fn has_outdated_data(world: &World<'_>, container: &Container) -> bool {
    container.anonymous_data().any(|volume| world.records.view.is_superseded(volume, world.records.node))
}

/// Whether an exclusive container was created in the current epoch (fencing token) of its slot, the cluster-wide lock
/// on the replica. If this node does not own the slot, any epoch is accepted.
fn matches_epoch(world: &World<'_>, wanted: &WantedReplica<'_>, container: &Container) -> bool {
    let owned_epoch = if wanted.service.exclusive { world.facts.permits.epochs.get(&wanted.desired.id) } else { None };
    owned_epoch.is_none_or(|owned_epoch| epoch_of(container) == Some(owned_epoch.to_string().as_str()))
}

/// Whether the container is connected to all networks of its spec. Older Docker versions create a container in only one
/// network. If the daemon exits before it has connected the others, the container would start without them.
fn is_connected(wanted: &WantedReplica<'_>, container: &Container) -> bool {
    let mut joined = wanted.deployment.networks_of(wanted.service).into_iter();
    joined.all(|network| container.networks.contains_key(&network.scope.engine_name()))
}

/// Whether a running container must be restarted: it is unhealthy, its volume is being copied, or the namespace that it
/// shares was replaced.
pub(crate) fn must_restart(world: &World<'_>, memory: &ReplicaMemory, container: &Container) -> bool {
    memory.has_turned_unhealthy(container)
        || has_stale_namespace(world, container)
        || world.facts.is_on_locked_volume(container)
}

/// Whether the container that owns a shared namespace was restarted after this container started. The restart created a
/// new namespace, and this container is still in the old one.
fn has_stale_namespace(world: &World<'_>, container: &Container) -> bool {
    container
        .namespace_peers
        .iter()
        .filter_map(|peer| world.facts.containers.get(peer))
        .any(|peer| peer.is_up() && peer.started_at_ms > container.started_at_ms)
}
