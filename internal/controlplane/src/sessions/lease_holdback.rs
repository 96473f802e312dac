//! Withholds leases from a node while an exclusive slot is being taken from it.
//!
//! The leader decides on a new owner by the last lease that it gave to the present one, and the decision is committed a little
//! later. A lease in between would let the present owner start a container, because it does not read the decision yet. The next
//! owner would start its container as well. So the present owner gets no lease until the decision is committed or has failed.

use jaco_scheduler::Leases;
use jaco_state::{Transaction, View, Write};
use jaco_types::{Entity, ExclusiveSlot, Kind, NodeId, Stored};

use super::SessionTable;

/// A slot that a transaction takes from an owner that has not released it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Handover {
    slot: String,
    owner: NodeId,
    /// Version of the slot's record that the decision was made by.
    version: Option<u64>,
}

/// The slots that a transaction takes from their owners. `view` is the view that it was planned by.
pub(crate) fn handovers(view: &View, transaction: &Transaction) -> Vec<Handover> {
    let taken = transaction.writes.iter().filter_map(|write| {
        let (key, next) = match write {
            Write::Put(Entity::ExclusiveSlot(slot)) => (slot.key(), Some(slot.owner)),
            Write::Delete { kind: Kind::ExclusiveSlot, key } => (key.clone(), None),
            Write::Put(_) | Write::Delete { .. } => return None,
        };
        let held = view.get::<ExclusiveSlot>(&key).filter(|held| !held.released && Some(held.owner) != next)?;
        Some(Handover { owner: held.owner, version: view.version::<ExclusiveSlot>(&key), slot: key })
    });
    taken.collect()
}

/// Whether a node gets no lease for now. Forgets the handovers whose slot was written since, because they are decided.
pub(super) fn is_withheld(handovers: &mut Vec<Handover>, view: &View, node: NodeId) -> bool {
    handovers.retain(|handover| view.version::<ExclusiveSlot>(&handover.slot) == handover.version);
    handovers.iter().any(|handover| handover.owner == node)
}

impl SessionTable {
    /// Gives no lease to these owners from now on. Returns false, and changes nothing, when one of them has got a lease
    /// since `decided` was read: then the decision is void.
    ///
    /// This lasts until the slot is written, [`SessionTable::stop_withholding`] is called, or the term ends: no later
    /// leader gives a lease before it has applied everything of this term.
    pub(crate) fn withhold(&self, handovers: &[Handover], decided: &Leases) -> bool {
        let mut state = self.state();
        let leased_at = |owner: &NodeId| state.leased_at.get(owner) == decided.leased_at.get(owner);
        // In another term it is not known which leases were given in the term of the decision.
        let is_void = state.elected != decided.elected || !handovers.iter().all(|handover| leased_at(&handover.owner));
        if !is_void {
            for handover in handovers.iter().filter(|handover| !state.withheld.contains(handover)).collect::<Vec<_>>() {
                state.withheld.push(handover.clone());
            }
        }
        !is_void
    }

    /// Gives leases to these owners again. To be called once the result of the decision is certain.
    pub(crate) fn stop_withholding(&self, handovers: &[Handover]) {
        self.state().withheld.retain(|withheld| !handovers.contains(withheld));
    }
}
