//! Decides whether exclusive replicas, which must never run twice, may run on this node.
//!
//! Running one requires a time-limited *lease* from the leader, the replica's *slot* (a cluster-wide lock whose epoch
//! is a fencing token), and the *guard*, a watchdog process that stops the container when the lease expires.
//!
//! Invariants:
//! - An exclusive container is started only while the lease is valid, the container is registered with the guard, and
//!   the cluster has just confirmed that this node owns the slot ([`StartGate`]).
//! - An exclusive container that is running without a lease or slot is stopped before the leader may reassign the slot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Clock, View};
use jaco_types::{ExclusiveSlot, NodeId, ReplicaId};
use tokio::sync::watch;

use crate::container::DEFAULT_GRACE_PERIOD;
use crate::engine::Container;
use crate::labels::{epoch_of, replica_of};
use crate::now::Now;

mod start;

pub(crate) use start::{StartDenied, StartGate};

/// An exclusive container is started only if the lease is valid for at least this much longer, because Docker needs
/// time to start it.
const START_MARGIN_MS: u64 = 1_000;
/// The part of the stop deadline that is reserved for the final SIGKILL to take effect.
const STOP_MARGIN_MS: u64 = 1_000;

/// A lease granted by the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The expiry time, on the boot-time clock.
    pub expires_at: Duration,
    /// Every exclusive container must be stopped within this time after the lease expires, or within its own stop
    /// timeout if that is shorter.
    pub stop_within: Duration,
}

impl Lease {
    /// Whether the lease is valid long enough after `boot_time`, a time on the boot-time clock, for Docker to start a
    /// container.
    pub(crate) fn covers_start(&self, boot_time: Duration) -> bool {
        boot_time.saturating_add(Duration::from_millis(START_MARGIN_MS)) < self.expires_at
    }
}

/// A shared handle to this node's latest lease.
#[derive(Debug, Clone, Default)]
pub struct LeaseHandle(Arc<watch::Sender<Option<Lease>>>);

impl LeaseHandle {
    /// Stores a new lease, unless it expires earlier than the current one.
    pub fn renew(&self, lease: Lease) {
        self.0.send_if_modified(|current| {
            let is_newer = current.is_none_or(|current| current.expires_at < lease.expires_at);
            if is_newer {
                *current = Some(lease);
            }
            is_newer
        });
    }

    /// Returns the latest lease, which may have expired.
    pub fn get(&self) -> Option<Lease> {
        *self.0.borrow()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Lease>> {
        self.0.subscribe()
    }
}

/// The guard's instructions: the lease, and the containers to stop when it expires.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GuardOrders {
    /// The lease, if there is one.
    pub lease: Option<Lease>,
    /// The exclusive containers by ID, each with its stop timeout after the lease expires. [`Lease::stop_within`]
    /// applies if it is shorter.
    pub containers: BTreeMap<String, Duration>,
}

/// A separate process that stops exclusive containers when the lease expires, even if this process hangs or crashes.
pub trait Guard: Send + Sync + 'static {
    /// Returns the last orders that the guard received since the host booted, including those from an earlier daemon
    /// process.
    fn orders(&self) -> GuardOrders;
    /// Sends the guard new orders. On return, the guard has them and keeps them even if this process crashes. Must be
    /// fast, because it blocks the control loop.
    ///
    /// # Errors
    /// Returns why the guard is unavailable. No exclusive replica is started until it is available.
    fn set_orders(&self, orders: &GuardOrders) -> Result<(), String>;
}

/// The components that exclusive replicas need. A runtime without them never starts an exclusive replica.
#[derive(Clone)]
pub struct Exclusive {
    /// The node's lease, renewed through its heartbeat stream to the leader.
    pub lease: LeaseHandle,
    /// The boot-time clock, on which leases expire.
    pub clock: Arc<dyn Clock>,
    /// The guard.
    pub guard: Arc<dyn Guard>,
}

/// The node's permission to run exclusive replicas, as of one reconcile pass. Times are in milliseconds of
/// [`Now::mono_ms`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExclusivePermits {
    /// When the lease expires, or `None` without a lease.
    pub lease_until: Option<u64>,
    /// Every exclusive container must be stopped within this time after the lease expires.
    pub stop_within: Duration,
    /// The epochs of the slots that this node owns, by replica.
    pub epochs: BTreeMap<ReplicaId, u64>,
    /// Whether the guard is running and accepted its last orders.
    pub is_guard_ready: bool,
    /// Why the guard is unavailable. Set only once it has been missing for longer than it needs to start.
    pub guard_error: Option<String>,
}

impl ExclusivePermits {
    /// Derives a node's permits from its lease and the slots in the view. `boot_time` is the time of the pass on the
    /// boot-time clock.
    pub(crate) fn new(
        view: &View,
        node: NodeId,
        lease: Option<Lease>,
        now: Now,
        boot_time: Duration,
        is_guard_ready: bool,
    ) -> Self {
        let to_mono_ms = |at: Duration| {
            now.mono_ms
                .saturating_add(millis(at.saturating_sub(boot_time)))
                .saturating_sub(millis(boot_time.saturating_sub(at)))
        };
        let slots = view.on_node::<ExclusiveSlot>(node).filter(|slot| !slot.released);
        ExclusivePermits {
            lease_until: lease.map(|lease| to_mono_ms(lease.expires_at)),
            stop_within: lease.map(|lease| lease.stop_within).unwrap_or_default(),
            epochs: slots.map(|slot| (slot.replica.clone(), slot.epoch)).collect(),
            is_guard_ready,
            guard_error: None,
        }
    }

    /// Whether the lease is still valid.
    pub fn has_lease(&self, now: Now) -> bool {
        self.lease_until.is_some_and(|expires_at| now.mono_ms < expires_at)
    }

    /// Whether this container may run: it is not exclusive, or the lease is valid and the node owns the slot in the
    /// container's epoch.
    pub fn may_run(&self, container: &Container, now: Now) -> bool {
        let Some(epoch) = epoch_of(container) else { return true };
        let owned_epoch = replica_of(container).and_then(|id| self.epochs.get(&id));
        self.has_lease(now) && owned_epoch.is_some_and(|owned_epoch| owned_epoch.to_string() == epoch)
    }

    /// Whether an exclusive replica may be created and started.
    pub fn may_start(&self, id: &ReplicaId, now: Now) -> bool {
        let has_lease =
            self.lease_until.is_some_and(|expires_at| now.mono_ms.saturating_add(START_MARGIN_MS) < expires_at);
        self.is_guard_ready && has_lease && self.epochs.contains_key(id)
    }

    /// Returns the grace period for stopping a container now: `container_grace`, capped at the time left until its stop
    /// deadline. Rounded down to whole seconds, because Docker rounds up.
    pub fn grace(&self, container_grace: Option<Duration>, now: Now) -> Duration {
        let time_to_stop = ExclusiveSlot::time_to_stop(container_grace).min(self.stop_within);
        let stop_by =
            self.lease_until.map_or(now.mono_ms, |expires_at| expires_at.saturating_add(millis(time_to_stop)));
        let remaining_ms = stop_by.saturating_sub(now.mono_ms).saturating_sub(STOP_MARGIN_MS);
        container_grace.unwrap_or(DEFAULT_GRACE_PERIOD).min(Duration::from_secs(remaining_ms / 1_000))
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
