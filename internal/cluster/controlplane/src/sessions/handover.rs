//! Finds the exclusive slots that a transaction takes from their owners. See [`super::lease_holdback`] for why they
//! matter.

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

/// Returns whether leases are currently withheld from a node. Drops handovers whose slot has since been written,
/// because they are settled.
pub(super) fn is_withheld(handovers: &mut Vec<Handover>, view: &View, node: NodeId) -> bool {
    handovers.retain(|handover| view.version::<ExclusiveSlot>(&handover.slot) == handover.version);
    handovers.iter().any(|handover| handover.owner == node)
}
