//! Deletes the slots (lock records) of exclusive replicas (which must never run twice) that no longer exist. Otherwise,
//! every replica that was ever exclusive would leave a record in the cluster state.

use std::collections::BTreeSet;

use jaco_state::{Change, Transaction, View};
use jaco_types::{Actor, ExclusiveSlot, ReplicaDesired, ReplicaId};

use crate::exclusive::{MayStart, available_from};
use crate::facts::Facts;

/// Maximum number of slots that one transaction deletes. The next pass deletes the rest.
const MAX_SLOTS_PER_TRANSACTION: usize = 500;

/// The slots that have no replica. Updated incrementally from view to view, so that a pass does not scan all slots.
#[derive(Debug, Clone, Default)]
pub(crate) struct UnusedSlots(BTreeSet<ReplicaId>);

impl UnusedSlots {
    /// Handles a changed slot.
    pub(crate) fn on_slot_change(&mut self, change: &Change, view: &View) {
        let slots = [change.before::<ExclusiveSlot>(), change.after::<ExclusiveSlot>()];
        slots.into_iter().flatten().for_each(|slot| self.refresh(&slot.replica, view));
    }

    /// Handles a created, changed or deleted replica.
    pub(crate) fn on_replica_change(&mut self, change: &Change, view: &View) {
        let replicas = [change.before::<ReplicaDesired>(), change.after::<ReplicaDesired>()];
        replicas.into_iter().flatten().for_each(|replica| self.refresh(&replica.id, view));
    }

    fn refresh(&mut self, id: &ReplicaId, view: &View) {
        let is_unused =
            view.get::<ExclusiveSlot>(id.as_str()).is_some() && view.get::<ReplicaDesired>(id.as_str()).is_none();
        if is_unused {
            self.0.insert(id.clone());
        } else {
            self.0.remove(id);
        }
    }

    /// Deletes the slots whose last owner can no longer be running the replica.
    pub(crate) fn plan(&self, view: &View, term: u64, facts: &Facts) -> Option<Transaction> {
        let mut transaction = Transaction::new(Actor::System);
        transaction.check_term(term);
        let slots = self.0.iter().filter_map(|id| view.get::<ExclusiveSlot>(id.as_str()));
        for slot in slots.filter(|slot| available_from(slot, facts) == MayStart::Now).take(MAX_SLOTS_PER_TRANSACTION) {
            let key = slot.replica.as_str();
            transaction.check_absent::<ReplicaDesired>(key);
            transaction.check_unchanged::<ExclusiveSlot>(key, view.version::<ExclusiveSlot>(key));
            transaction.delete::<ExclusiveSlot>(key);
        }
        (!transaction.writes.is_empty()).then_some(transaction)
    }
}
