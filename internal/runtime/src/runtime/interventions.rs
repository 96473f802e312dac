//! Lets an operator's command change what the reconciler does, for as long as the command lasts.
//!
//! This state is in memory only. So when the command or the daemon dies, held containers start again, and one-off containers are removed.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{ReplicaId, ReplicaRole};
use tokio::sync::watch;

use crate::engine::Container;
use crate::labels::replica_of;
use crate::plan::Records;

#[derive(Debug, Clone, Default)]
pub(crate) struct Interventions {
    /// The volumes that commands want for themselves. The volumes of one command are held together.
    pub(super) holds: BTreeMap<BTreeSet<String>, Hold>,
    /// The containers of `jaco run`, which the reconciler leaves alone.
    pub(super) one_offs: BTreeSet<ReplicaId>,
}

/// How far the reconciler has come with a hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Hold {
    /// The reconciler has not seen it yet.
    Requested,
    /// Nothing is stopped before this job, migration or `jaco run` has ended. It would lose its work, or keep the others down.
    Awaiting(ReplicaId),
    /// No container starts on the volumes, and those that run are being stopped.
    Stopping,
    /// No container runs on the volumes.
    Idle,
}

/// The containers of this node, and the replicas that have a step under way.
pub(super) struct Users<'a> {
    pub(super) records: &'a Records<'a>,
    pub(super) containers: &'a BTreeMap<String, Container>,
    pub(super) busy: &'a BTreeSet<ReplicaId>,
}

impl Interventions {
    /// The volumes on which no container may run.
    pub(super) fn held_volumes(&self) -> BTreeSet<String> {
        let in_force = self.holds.iter().filter(|(_, hold)| matches!(hold, Hold::Stopping | Hold::Idle));
        in_force.flat_map(|(volumes, _)| volumes.iter().cloned()).collect()
    }

    /// Takes each hold as far as it can go now. Returns whether one has changed.
    pub(super) fn advance_holds(&mut self, users: &Users<'_>) -> bool {
        let mut has_changed = false;
        for (volumes, hold) in self.holds.iter_mut().filter(|(_, hold)| **hold != Hold::Idle) {
            let is_starting = |id: &ReplicaId| users.busy.contains(id) || self.one_offs.contains(id);
            let mounting = users.containers.values().filter(|container| container.mounts_any(volumes));
            let active: Vec<Option<ReplicaId>> = mounting
                .map(|container| (container.is_up(), replica_of(container)))
                .filter_map(|(is_up, id)| (is_up || id.as_ref().is_some_and(is_starting)).then_some(id))
                .collect();
            let is_task = |id: &&ReplicaId| {
                let wanted =
                    users.records.wanted.get(*id).filter(|wanted| wanted.desired.role != ReplicaRole::EndedRun);
                self.one_offs.contains(*id) || wanted.is_some_and(|wanted| wanted.is_task())
            };
            let next = match active.iter().flatten().find(is_task) {
                Some(task) if *hold != Hold::Stopping => Hold::Awaiting(task.clone()),
                _ if active.is_empty() => Hold::Idle,
                _ => Hold::Stopping,
            };
            has_changed |= std::mem::replace(hold, next.clone()) != next;
        }
        has_changed
    }
}

/// Ends an intervention when dropped.
#[must_use]
pub struct Intervention {
    all: watch::Sender<Interventions>,
    own: Interventions,
}

impl Intervention {
    pub(super) fn begin(all: &watch::Sender<Interventions>, own: Interventions) -> Self {
        all.send_modify(|all| {
            all.holds.extend(own.holds.clone());
            all.one_offs.extend(own.one_offs.clone());
        });
        Intervention { all: all.clone(), own }
    }
}

impl Drop for Intervention {
    fn drop(&mut self) {
        self.all.send_modify(|all| {
            all.holds.retain(|volumes, _| !self.own.holds.contains_key(volumes));
            all.one_offs.retain(|id| !self.own.one_offs.contains(id));
        });
    }
}
