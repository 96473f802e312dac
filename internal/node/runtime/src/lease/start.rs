//! Confirms with the cluster, immediately before an exclusive container (one that must never run twice) starts, that
//! this node still owns its slot (the cluster-wide lock on the replica).
//!
//! This node's copy of the cluster state may be stale, and the slot may already belong to another node. The slot is
//! therefore read with a linearizable read, and the lease (the leader's time-limited permission to run exclusive
//! containers) must cover both that read and the start.
//!
//! After the read, no other node can acquire the slot until this node's lease and the following stop deadline have
//! expired, or this node releases the slot. The node never releases a slot while a step for its replica is in progress.

use std::sync::Arc;
use std::time::Duration;

use jaco_state::{ProposeError, Store, View};
use jaco_types::{ExclusiveSlot, NodeId, ReplicaId};

use super::Exclusive;

/// The timeout for the linearizable read, which uses up lease time.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks whether an exclusive container may start on this node.
pub(crate) struct StartGate {
    store: Arc<dyn Store>,
    node: NodeId,
    exclusive: Option<Exclusive>,
}

fn epoch_text(epoch: Option<u64>) -> String {
    epoch.map_or_else(|| "without an epoch".to_owned(), |epoch| format!("for epoch {epoch}"))
}

/// Why an exclusive container may not be started.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StartDenied {
    /// There is no lease, or it expires too soon.
    #[error("this node's lease is missing or expires too soon to start an exclusive replica")]
    NoLease,
    /// The linearizable read failed.
    #[error("cannot ask the cluster which node may run the exclusive replica")]
    ReadFailed(#[source] ProposeError),
    /// The cluster did not respond in time.
    #[error("the cluster did not confirm within {} s that this node may run the replica", READ_TIMEOUT.as_secs())]
    TimedOut,
    /// No node owns the slot, and only the leader may assign it.
    #[error("the leader has not assigned the exclusive replica to any node")]
    Unassigned,
    /// Another node owns the slot.
    #[error("the exclusive replica is assigned to node {owner}")]
    OwnedByOtherNode {
        /// The owning node.
        owner: NodeId,
    },
    /// The container was created for an earlier epoch (fencing token) of the slot.
    #[error("the replica is in epoch {slot_epoch}, but the container was created {}", epoch_text(*container_epoch))]
    EpochMismatch {
        /// The slot's epoch.
        slot_epoch: u64,
        /// The container's epoch, if it has one.
        container_epoch: Option<u64>,
    },
    /// The container may take longer to stop than the cluster waits before it reassigns the slot.
    #[error("the container may take {stop_timeout:?} to stop, but a failover waits only {allowed:?} for it")]
    StopTooSlow {
        /// The container's stop timeout.
        stop_timeout: Duration,
        /// The time that the slot allows.
        allowed: Duration,
    },
}

impl StartGate {
    /// Creates the gate. Without `exclusive`, every start is denied.
    pub(crate) fn new(store: Arc<dyn Store>, node: NodeId, exclusive: Option<Exclusive>) -> Self {
        StartGate { store, node, exclusive }
    }

    /// Checks that a container that was created in this epoch, with this stop grace period, may start now.
    pub(crate) async fn confirm(
        &self,
        replica: &ReplicaId,
        container_epoch: Option<u64>,
        grace: Option<Duration>,
    ) -> Result<(), StartDenied> {
        self.check_lease()?;
        let read = tokio::time::timeout(READ_TIMEOUT, self.store.linearizable_view()).await;
        let view = read.map_err(|_elapsed| StartDenied::TimedOut)?.map_err(StartDenied::ReadFailed)?;
        self.check_slot(&view, replica, container_epoch, ExclusiveSlot::time_to_stop(grace))?;
        self.check_lease()
    }

    /// Checks that the latest lease lasts long enough for a start.
    fn check_lease(&self) -> Result<(), StartDenied> {
        let exclusive = self.exclusive.as_ref().ok_or(StartDenied::NoLease)?;
        let now = exclusive.clock.monotonic();
        exclusive.lease.get().filter(|lease| lease.covers_start(now)).map(|_| ()).ok_or(StartDenied::NoLease)
    }

    fn check_slot(
        &self,
        view: &View,
        replica: &ReplicaId,
        container_epoch: Option<u64>,
        stop_timeout: Duration,
    ) -> Result<(), StartDenied> {
        let slot =
            view.get::<ExclusiveSlot>(replica.as_str()).filter(|slot| !slot.released).ok_or(StartDenied::Unassigned)?;
        if slot.owner != self.node {
            return Err(StartDenied::OwnedByOtherNode { owner: slot.owner });
        }
        if container_epoch != Some(slot.epoch) {
            return Err(StartDenied::EpochMismatch { slot_epoch: slot.epoch, container_epoch });
        }
        match slot.stop_within {
            Some(allowed) if allowed < stop_timeout => Err(StartDenied::StopTooSlow { stop_timeout, allowed }),
            Some(_) | None => Ok(()),
        }
    }
}
