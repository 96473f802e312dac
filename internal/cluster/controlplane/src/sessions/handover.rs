//! Finds the exclusive slots that a transaction takes from their owners. A slot records which node may run a replica
//! that must never run twice. [`super::lease_holdback`] withholds leases from these owners.

use jaco_state::{Transaction, View, Write};
use jaco_types::{Entity, ExclusiveSlot, Kind, NodeId, Stored};

/// A slot that a transaction takes from an owner that has not released it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Handover {
    slot: String,
    pub(super) owner: NodeId,
    /// The version of the slot record that the decision was based on.
    version: Option<u64>,
}

/// Returns the slots that a transaction takes from their owners. `view` is the view that it was planned from.
pub(crate) fn handovers(view: &View, transaction: &Transaction) -> Vec<Handover> {
    let revoked = transaction.writes.iter().filter_map(|write| {
        let (key, next_owner) = match write {
            Write::Put(Entity::ExclusiveSlot(slot)) => (slot.key(), Some(slot.owner)),
            Write::Delete { kind: Kind::ExclusiveSlot, key } => (key.clone(), None),
            Write::Put(_) | Write::Delete { .. } => return None,
        };
        let held_slot = view
            .get::<ExclusiveSlot>(&key)
            .filter(|held_slot| !held_slot.released && Some(held_slot.owner) != next_owner)?;
        Some(Handover { owner: held_slot.owner, version: view.version::<ExclusiveSlot>(&key), slot: key })
    });
    revoked.collect()
}

/// Returns whether leases are currently withheld from a node. First drops completed handovers: those whose slot record
/// has changed since the decision.
pub(super) fn is_withheld(handovers: &mut Vec<Handover>, view: &View, node: NodeId) -> bool {
    handovers.retain(|handover| view.version::<ExclusiveSlot>(&handover.slot) == handover.version);
    handovers.iter().any(|handover| handover.owner == node)
}
