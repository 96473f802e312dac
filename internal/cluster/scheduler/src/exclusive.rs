//! Decides which node may run an exclusive replica, one that must never run twice. Does no I/O.
//!
//! Each exclusive replica has a slot: a lock record that names the only node that may run it.
//! `docs/adr/0009-exclusive-wait.md` describes the rules.
//!
//! Invariant: a slot changes owner only after the old owner has confirmed that its container is gone, or after a
//! fencing delay. After that delay, the container cannot still be running, regardless of the old owner's clock, daemon
//! and network.

use std::time::Duration;

use jaco_types::{ExclusiveSlot, NodeId, ReplicaId};

use crate::facts::Facts;

/// Whether a node may acquire a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MayStart {
    /// Immediately: the node already owns the slot, the slot is free, or its owner can no longer be running the
    /// replica.
    Now,
    /// Not before this time on the leader's clock, unless the owner confirms earlier that its container is gone.
    NotBefore(Duration),
    /// Not until the owner confirms that its container is gone, because it is unknown when its lease (its time-limited
    /// permission to run the replica) expires.
    WhenReleased,
}

/// Whether `node` may run the replica of this slot. `slot` is `None` if the replica has never had one.
pub fn may_start(slot: Option<&ExclusiveSlot>, node: NodeId, facts: &Facts) -> MayStart {
    slot.filter(|slot| slot.owner != node).map_or(MayStart::Now, |slot| available_from(slot, facts))
}

/// Returns when a node other than the slot's owner may run the replica.
pub(crate) fn available_from(slot: &ExclusiveSlot, facts: &Facts) -> MayStart {
    if slot.released {
        return MayStart::Now;
    }
    // The owner is a node from before a cluster restore or recovery. No leader since then has granted it a lease, so
    // the expiry of its lease is unknown.
    if slot.owner == ExclusiveSlot::OLD_INCARNATION {
        return MayStart::WhenReleased;
    }
    let Some(leases) = &facts.leases else { return MayStart::WhenReleased };
    let leased_at = leases.leased_at.get(&slot.owner).copied();
    let until = leased_at
        .map_or(leases.elected_at, |at| at.max(leases.elected_at))
        .saturating_add(leases.terms.fencing_delay(slot.stop_within));
    if facts.now >= until { MayStart::Now } else { MayStart::NotBefore(until) }
}

/// The assignment of an exclusive replica to a node.
#[derive(Debug, Clone, Copy)]
pub struct Assignment<'a> {
    /// The replica.
    pub replica: &'a ReplicaId,
    /// The node that will run it.
    pub node: NodeId,
    /// How long the container that will run there may take to stop ([`ExclusiveSlot::time_to_stop`]).
    pub stop_within: Duration,
    /// Whether the same transaction creates the replica's record.
    pub is_new: bool,
    /// Whether the node has reported that this container is running and that all earlier containers, which might take
    /// longer to stop, have exited.
    pub older_containers_stopped: bool,
}

/// Returns the slot to store for an assignment, or `None` if the stored slot is already correct.
///
/// The slot may be written only if [`may_start`] allows the assignment, with a check that the slot is unchanged, and in
/// the same transaction as the replica's record. `index` is the Raft log index of the cluster state that the decision
/// is based on. A new epoch (the slot's fencing token) is at least `index`, so that epochs do not restart after a
/// slot's record is deleted.
///
/// A slot that keeps its owner is still rewritten whenever the replica's record is created anew. The owner may have
/// released the slot for the earlier record in a write that is still in flight. That write is then rejected, because it
/// checks the slot's version. `stop_within` grows immediately, and shrinks only when no container that needs the longer
/// time can be running on the node.
pub fn acquire(slot: Option<&ExclusiveSlot>, assignment: &Assignment<'_>, index: u64) -> Option<ExclusiveSlot> {
    let Assignment { replica, node, stop_within, is_new, older_containers_stopped } = *assignment;
    if let Some(owned) = slot.filter(|slot| slot.owner == node && !slot.released) {
        let stop_within = match owned.stop_within {
            _ if older_containers_stopped => Some(stop_within),
            Some(stored) => Some(stored.max(stop_within)),
            None => None,
        };
        let next = ExclusiveSlot { stop_within, ..owned.clone() };
        return (is_new || next != *owned).then_some(next);
    }
    let epoch = slot.map_or(1, |slot| slot.epoch.saturating_add(1)).max(index);
    Some(ExclusiveSlot {
        replica: replica.clone(),
        owner: node,
        epoch,
        stop_within: Some(stop_within),
        released: false,
    })
}
