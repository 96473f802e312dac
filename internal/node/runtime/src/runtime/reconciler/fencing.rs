//! Registers this node's exclusive containers with the guard, the watchdog process that stops them when the node's
//! lease expires, and wakes the reconciler at that expiry.
//!
//! The guard's *orders* are the lease and the list of containers. A *slot* is the cluster-wide lock on an exclusive
//! replica, which must never run twice.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::View;
use jaco_task::FailureLog;
use jaco_types::ExclusiveSlot;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Activity, NEVER, RETRY_DELAY_MS, Reconciler};
use crate::act::Job;
use crate::engine::{Container, ProcessState};
use crate::labels::{epoch_of, replica_of};
use crate::lease::{ExclusivePermits, Guard, GuardOrders, Lease};
use crate::now::Now;
use crate::plan::{Plan, Step, World};
use crate::runtime::Shared;

/// How long a guard may take to start before it counts as missing. This is longer than the daemon waits for the service
/// manager to start one.
const GUARD_START_TIMEOUT_MS: u64 = 5_000;

/// The control loop's view of the guard.
pub(super) struct GuardState {
    /// The last orders that the guard accepted.
    pub(super) orders: GuardOrders,
    /// Schedules resending the same orders, which happens only after a failure.
    pub(super) retry: Activity,
    /// Whether the guard accepted the last orders.
    guarded: bool,
    /// The monotonic time of the first orders that the guard did not accept.
    failing_since: Option<u64>,
    /// Why the guard is unavailable. Set only once it has been missing for longer than it needs to start.
    error: Option<String>,
    failures: FailureLog,
}

impl GuardState {
    /// Adopts the orders that the guard received from an earlier daemon process. Their lease remains valid, and their
    /// containers stay guarded until the first full listing.
    pub(super) fn adopt(shared: &Shared) -> Self {
        let orders = shared.exclusive.as_ref().map(|exclusive| exclusive.guard.orders()).unwrap_or_default();
        if let (Some(exclusive), Some(lease)) = (&shared.exclusive, orders.lease) {
            exclusive.lease.renew(lease);
        }
        GuardState {
            orders,
            retry: Activity::default(),
            guarded: false,
            failing_since: None,
            error: None,
            failures: FailureLog::default(),
        }
    }

    /// Sends the guard new orders. This blocks the loop, so no orders are in flight between passes.
    fn send(&mut self, guard: &dyn Guard, orders: GuardOrders, now: Now) {
        let result = guard.set_orders(&orders);
        self.guarded = result.is_ok();
        match result {
            Ok(()) => {
                self.orders = orders;
                self.retry.not_before = NEVER;
                self.failing_since = None;
                self.error = None;
                self.failures.recovered(Instant::now());
            }
            Err(reason) => {
                self.retry.not_before = now.mono_ms.saturating_add(RETRY_DELAY_MS);
                let since = *self.failing_since.get_or_insert(now.mono_ms);
                if now.mono_ms.saturating_sub(since) >= GUARD_START_TIMEOUT_MS {
                    if self.failures.failed(&reason, Instant::now()).is_some() {
                        tracing::error!(
                            %reason,
                            "the watchdog process (`jacod guard`) is unavailable; cannot start replicas of services \
                             with `exclusive: true`"
                        );
                    }
                    self.error = Some(reason);
                }
            }
        }
    }
}

/// Completes when the lease is renewed. Never completes without a receiver.
pub(super) async fn renewed(receiver: Option<&mut watch::Receiver<Option<Lease>>>) {
    let renewed = match receiver {
        Some(receiver) => receiver.changed().await,
        None => std::future::pending().await,
    };
    if renewed.is_err() {
        // The lease will never be renewed again. The loop still wakes when it expires, because that is a deadline.
        std::future::pending::<()>().await;
    }
}

/// Returns the containers to register with the guard: exclusive containers that are running or may be soon.
pub(super) fn guarded(world: &World<'_>, plan: &Plan) -> BTreeMap<String, Duration> {
    let is_starting = |container: &Container| {
        plan.steps.iter().any(|(_, step)| matches!(step, Step::Start { container: id, .. } if *id == container.id))
    };
    let is_busy = |container: &Container| replica_of(container).is_some_and(|id| world.is_busy_or_blocked(&id));
    let exclusive = world.facts.containers.values().filter(|container| epoch_of(container).is_some());
    exclusive
        // A container that is changing state, or whose replica has a step in progress, may be running at any moment.
        .filter(|container| {
            container.is_up() || is_starting(container) || is_busy(container) || is_transitioning(container)
        })
        .map(|container| (container.id.clone(), ExclusiveSlot::time_to_stop(container.stop_grace)))
        .collect()
}

fn is_transitioning(container: &Container) -> bool {
    container.state == ProcessState::Transitioning
}

/// Returns the lease expiry as a deadline for the loop, or `None` if it has passed or this node owns no exclusive slot.
pub(super) fn lease_expiry(permits: &ExclusivePermits, now: Now) -> Option<u64> {
    permits.lease_until.filter(|until| *until > now.mono_ms && !permits.epochs.is_empty())
}

/// Whether this step starts an exclusive container.
pub(super) fn is_exclusive_start(job: &Job) -> bool {
    matches!(job.step, Step::Start { .. }) && job.target.as_ref().is_some_and(|target| target.epoch.is_some())
}

impl Reconciler {
    /// Whether the loop must wake when the lease is renewed. A node without exclusive replicas need not.
    pub(super) fn needs_lease_renewals(&self) -> bool {
        let node = self.shared.node;
        let view = self.shared.store.view();
        !self.guard.orders.containers.is_empty() || view.on_node::<ExclusiveSlot>(node).any(|slot| !slot.released)
    }

    /// Returns the node's current permission to run exclusive replicas. If this node owns an exclusive slot, also
    /// resends the guard's orders when a retry is due.
    pub(super) fn permits(&mut self, view: &View, now: Now) -> ExclusivePermits {
        let Some(exclusive) = &self.shared.exclusive else { return ExclusivePermits::default() };
        let lease = exclusive.lease.get();
        let boot_time = exclusive.clock.monotonic();
        let mut permits = ExclusivePermits::new(view, self.shared.node, lease, now, boot_time, true);
        if !permits.epochs.is_empty() && self.guard.retry.is_due(now) {
            let orders = GuardOrders { lease, containers: self.guard.orders.containers.clone() };
            self.guard.send(exclusive.guard.as_ref(), orders, now);
        }
        permits.is_guard_ready = self.guard.guarded;
        permits.guard_error.clone_from(&self.guard.error);
        permits
    }

    /// Registers these containers with the guard. Returns false on failure, in which case no exclusive container may
    /// start.
    pub(super) fn update_guard(&mut self, containers: BTreeMap<String, Duration>) -> bool {
        let Some(exclusive) = &self.shared.exclusive else { return false };
        let orders = GuardOrders { lease: exclusive.lease.get(), containers };
        let accepted = &self.guard.orders;
        let is_unchanged =
            orders.containers == accepted.containers && (orders.containers.is_empty() || orders == *accepted);
        if !is_unchanged {
            let now = self.now();
            self.guard.send(exclusive.guard.as_ref(), orders, now);
        }
        self.guard.guarded
    }
}
