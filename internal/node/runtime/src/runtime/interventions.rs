//! Lets an operator's command override the reconciler for the duration of the command (an *intervention*). It can lock
//! volumes against writes, or run a one-off container.
//!
//! This state is only in memory. If the command or the daemon dies, containers that a lock stopped are restarted, and
//! one-off containers are removed.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{DeploymentRevision, ReplicaId, ReplicaRole, label};
use tokio::sync::watch;

use crate::engine::Container;
use crate::labels::replica_of;
use crate::plan::{NodeRecords, owner_of};

#[derive(Debug, Clone, Default)]
pub(crate) struct Interventions {
    /// The write locks that commands have requested. The volumes of one command are locked together.
    pub(super) write_locks: BTreeMap<BTreeSet<String>, WriteLock>,
    /// The containers of `jaco run`, which the reconciler ignores.
    pub(super) one_offs: BTreeSet<ReplicaId>,
}

#[derive(Debug, Clone)]
pub(super) struct WriteLock {
    pub(super) mode: LockMode,
    pub(super) state: LockState,
}

/// How the containers on the volumes are prevented from writing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LockMode {
    /// The reconciler stops them. The lock goes through [`LockState::Stopping`] to [`LockState::Idle`].
    Stop,
    /// The reconciler leaves them untouched, so that the command can freeze (pause) them. The lock goes through
    /// [`LockState::Settling`] to [`LockState::Settled`].
    Freeze,
}

/// The reconciler's progress in granting a write lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LockState {
    /// The reconciler has not seen it yet.
    Requested,
    /// Nothing is stopped until this job, migration or `jaco run` has finished. Stopping it would lose its work, and
    /// stopping only the other containers would prolong their downtime.
    Awaiting(ReplicaId),
    /// No container starts on the volumes, and running ones are being stopped.
    Stopping,
    /// No container runs on the volumes.
    Idle,
    /// No new step (a reconciler action, such as starting a container) begins for the replicas on the volumes, but one
    /// may still be in progress.
    Settling,
    /// These containers run on the volumes, and no other starts.
    Settled(Vec<String>),
}

/// This node's containers, and the replicas that have a step in progress.
pub(super) struct VolumeUsers<'a> {
    pub(super) records: &'a NodeRecords<'a>,
    pub(super) containers: &'a BTreeMap<String, Container>,
    pub(super) busy: &'a BTreeSet<ReplicaId>,
}

impl Interventions {
    /// Returns the volumes on which no container may run.
    pub(super) fn locked_volumes(&self) -> BTreeSet<String> {
        let active_locks =
            self.write_locks.iter().filter(|(_, lock)| matches!(lock.state, LockState::Stopping | LockState::Idle));
        active_locks.flat_map(|(volumes, _)| volumes.iter().cloned()).collect()
    }

    /// Returns the replicas for which no step may start, because their volumes are about to be frozen.
    pub(super) fn settled_replicas(
        &self,
        records: &NodeRecords<'_>,
        containers: &BTreeMap<String, Container>,
    ) -> BTreeSet<ReplicaId> {
        let active_locks = self
            .write_locks
            .iter()
            .filter(|(_, lock)| matches!(lock.state, LockState::Settling | LockState::Settled(_)));
        active_locks.flat_map(|(volumes, _)| replicas_on(volumes, records, containers)).collect()
    }

    /// Advances each lock as far as possible. Returns whether any changed.
    pub(super) fn advance_locks(&mut self, users: &VolumeUsers<'_>) -> bool {
        let mut has_changed = false;
        for (volumes, WriteLock { mode, state: lock_state }) in &mut self.write_locks {
            if matches!(lock_state, LockState::Idle | LockState::Settled(_)) {
                continue;
            }
            let is_starting = |id: &ReplicaId| users.busy.contains(id) || self.one_offs.contains(id);
            let mounting = users.containers.values().filter(|container| container.mounts_any(volumes));
            let active: Vec<Option<ReplicaId>> = mounting
                .filter(|container| !is_read_only_preview(container, volumes, users.records.view))
                .map(|container| (container.is_up(), replica_of(container)))
                .filter_map(|(is_up, id)| (is_up || id.as_ref().is_some_and(is_starting)).then_some(id))
                .collect();
            let is_task = |id: &&ReplicaId| {
                let wanted =
                    users.records.wanted.get(*id).filter(|wanted| wanted.desired.role != ReplicaRole::EndedRun);
                self.one_offs.contains(*id) || wanted.is_some_and(|wanted| wanted.is_task())
            };
            let next = match active.iter().flatten().find(is_task) {
                Some(task) if *lock_state != LockState::Stopping => LockState::Awaiting(task.clone()),
                _ if *mode == LockMode::Freeze => settle(volumes, users),
                _ if active.is_empty() => LockState::Idle,
                _ => LockState::Stopping,
            };
            has_changed |= std::mem::replace(lock_state, next.clone()) != next;
        }
        has_changed
    }
}

/// Whether the container belongs to a preview (a temporary copy of a deployment) that only reads the volumes. A lock
/// does not wait for it, because a job in a preview must not delay a production backup or restore.
fn is_read_only_preview(container: &Container, volumes: &BTreeSet<String>, view: &View) -> bool {
    let Ok(deployment) = container.label(label::DEPLOYMENT).parse() else { return false };
    // A job from an earlier revision may still be running.
    let specs = view.of_deployment::<DeploymentRevision>(&deployment).map(|revision| &revision.spec);
    let preview_volumes = specs.filter(|spec| spec.preview.is_some()).flat_map(|spec| spec.volumes.values());
    let shared = preview_volumes.filter(|volume| volume.external);
    shared.flat_map(|volume| &volume.literal_name).any(|name| volumes.contains(name))
}

/// Returns the replicas that have, or are about to have, a container on the volumes.
fn replicas_on(
    volumes: &BTreeSet<String>,
    records: &NodeRecords<'_>,
    containers: &BTreeMap<String, Container>,
) -> BTreeSet<ReplicaId> {
    let wanted = volumes.iter().flat_map(|volume| records.mounting(volume)).map(|wanted| wanted.desired.id.clone());
    let mounting = containers.values().filter(|container| container.mounts_any(volumes));
    wanted.chain(mounting.filter_map(|container| owner_of(&records.wanted, container))).collect()
}

/// Returns the next state of a freeze that is not waiting for a job, migration or `jaco run`.
fn settle(volumes: &BTreeSet<String>, users: &VolumeUsers<'_>) -> LockState {
    if !replicas_on(volumes, users.records, users.containers).is_disjoint(users.busy) {
        return LockState::Settling;
    }
    let running = users.containers.values().filter(|container| container.is_up() && container.mounts_any(volumes));
    LockState::Settled(running.map(|container| container.id.clone()).collect())
}

/// Ends an intervention when dropped.
#[must_use]
pub struct Intervention {
    all: watch::Sender<Interventions>,
    entries: Interventions,
}

impl Intervention {
    pub(super) fn begin(all: &watch::Sender<Interventions>, entries: Interventions) -> Self {
        all.send_modify(|all| {
            all.write_locks.extend(entries.write_locks.clone());
            all.one_offs.extend(entries.one_offs.clone());
        });
        Intervention { all: all.clone(), entries }
    }
}

impl Drop for Intervention {
    fn drop(&mut self) {
        self.all.send_modify(|all| {
            all.write_locks.retain(|volumes, _| !self.entries.write_locks.contains_key(volumes));
            all.one_offs.retain(|id| !self.entries.one_offs.contains(id));
        });
    }
}
