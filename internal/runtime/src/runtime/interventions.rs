//! Lets an operator's command change what the reconciler does, for as long as the command lasts.
//!
//! This state is in memory only. So when the command or the daemon dies, held containers start again, and one-off containers are removed.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::ReplicaId;
use tokio::sync::watch;

use crate::labels::replica_of;
use crate::plan::Facts;

#[derive(Debug, Clone, Default)]
pub(crate) struct Interventions {
    /// The volumes on which no container may run, each with whether the reconciler has got there.
    pub(super) held_volumes: BTreeMap<String, bool>,
    /// The containers of `jaco run`, which the reconciler leaves alone.
    pub(super) one_offs: BTreeSet<ReplicaId>,
}

impl Interventions {
    /// Marks the held volumes whose containers are down and not being started. Returns whether there was one.
    pub(super) fn confirm_holds(&mut self, facts: &Facts<'_>) -> bool {
        let is_starting = |id: ReplicaId| facts.busy.contains(&id) || self.one_offs.contains(&id);
        let mut has_confirmed = false;
        for (volume, is_idle) in
            self.held_volumes.iter_mut().filter(|(volume, is_idle)| !**is_idle && facts.held_volumes.contains(*volume))
        {
            let mut users = facts.containers.values().filter(|container| container.sources.contains(volume));
            *is_idle = !users.any(|container| container.is_up() || replica_of(container).is_some_and(is_starting));
            has_confirmed |= *is_idle;
        }
        has_confirmed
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
            all.held_volumes.extend(own.held_volumes.clone());
            all.one_offs.extend(own.one_offs.clone());
        });
        Intervention { all: all.clone(), own }
    }
}

impl Drop for Intervention {
    fn drop(&mut self) {
        self.all.send_modify(|all| {
            all.held_volumes.retain(|volume, _| !self.own.held_volumes.contains_key(volume));
            all.one_offs.retain(|id| !self.own.one_offs.contains(id));
        });
    }
}
