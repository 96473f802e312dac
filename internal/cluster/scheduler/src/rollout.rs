//! Decides the next step of a rollout from its record, its policy and the health of its replicas. Does no I/O.
//!
//! # Rollouts end to end
//!
//! A new revision must replace a service's containers while the service keeps serving, and a bad revision must be
//! rolled back without an operator. An apply, a rollback or a command such as `jaco scale` only makes a revision the
//! *active* one, and activates its routes, ports and names. The *last stable revision* (`outcomes.baseline`) is the
//! last one whose rollouts all completed, and the transition from it to the active revision is the *deployment update*.
//! During an update, a service gets a [`Rollout`] record if it has something to verify: replicas with changed settings,
//! or a newly published port. So does a service that worked before and has no replicas left, for example after a rename
//! or while it is scaled to zero. A service that is simply new gets no record.
//!
//! Three components cooperate, and communicate only through records in the cluster state:
//!
//! 1. **The scheduler** on the leader sets the pace. It gives a batch of `parallelism` serving replicas the new spec, a
//!    new generation (the number that makes a node create a new container) and a
//!    [`HealthVerification`](jaco_types::HealthVerification), which requests health verification. The next batch starts
//!    when no verification is in progress, `delay` has passed, and the service's dependencies are ready. A replica that
//!    is not serving is replaced immediately, because that costs no capacity. Neither happens during a pause, or while
//!    the service waits for a *migration*: a `pre_deploy` job, or a dependency that must complete.
//! 2. **The daemon** on the replica's node performs the verification (see the planning code of `jaco-runtime`). The new
//!    container must become healthy, serve for `monitor` and, if it has no health check, accept connections on the
//!    ports of its routes. Until then, the replica's status record (its *observation*) reports the verification as open
//!    or failed. With `start-first`, the old container serves until the verification passes. With `stop-first`, it
//!    stops before the new one starts. That is the default for a stateful service, and the only order for a service
//!    whose containers cannot overlap.
//! 3. **The API** reports the outcome to clients: waiting, reached or failed (`render/outcome.rs` in `jaco-api`). It
//!    only reads the records, so interrupting `jaco apply --wait` does not affect a rollout.
//!
//! ## States
//!
//! ```text
//!                   no replica is outdated or being verified
//! --> in progress ------------------------------------> completed
//!      |   ^   |
//!      |   |   +-- failure with `rollback`; operator -> aborted: the last stable revision is active again,
//!      v   |                                            and new rollouts roll back to it
//!      paused ---- operator --------------------------> aborted
//! ```
//!
//! - A *failure* is a ratio of failed verifications above `max_failure_ratio`, a new port that no node can open, or a
//!   route above its `max_5xx`. `failure_action` selects whether to abort, pause or continue. A failed `pre_deploy` job
//!   aborts regardless of `failure_action`. A changed dependency that cannot start aborts the waiting rollouts that
//!   have `failure_action: rollback`.
//! - With `rollback`, a failure aborts only if the service worked before and the last stable revision exists and is not
//!   the active one. Otherwise, the rollout stays in progress: the failed replicas keep retrying, and no further batch
//!   starts.
//! - A service with `max_5xx` on a route completes only after its responses have been monitored for ten seconds.
//! - An operator can pause and resume. An abort becomes a pause if it is not allowed, or if another deployment has
//!   claimed its routes, ports or names. After a failed `pre_deploy` job, nothing is paused: the changed services keep
//!   waiting.
//! - During a pause, a replica that must be rescheduled keeps its spec, and a new stateless replica uses the spec of
//!   the last stable revision.
//! - A rollout *holds* while a replica is down for an unrelated reason, such as a lost node that it cannot leave.
//! - An apply restarts open rollouts. A command that leaves a service's containers unchanged carries its rollout over.
//!   An abort rolls back the whole deployment, so it also undoes a `jaco scale` that was issued during the update.
//!
//! The active revision becomes the last stable revision when its `pre_deploy` jobs have succeeded, one of its replicas
//! has worked (or it has none to run), each global service has a node, and no rollout is open. The rollout of a service
//! that was already broken and still fails is ignored here.
//!
//! ## Invariants
//!
//! - An abort is a single transaction that includes the routes, ports and names of the last stable revision. Otherwise,
//!   requests could be routed to a service that is gone.
//! - Only an operator can reactivate an aborted revision, and an abort always targets the last stable revision.
//!   Otherwise, two bad revisions could replace each other forever.
//! - A rollout whose replicas have all failed does not complete, even with `failure_action: continue`. Otherwise, the
//!   next abort would roll back to a revision that never worked.
//! - An automatic abort never starts a stopped service. Nor does it roll back to a revision with host access if the
//!   identity behind the active revision lacks that permission: the failed containers may have left code in a volume,
//!   which would then run with the older revision's privileges.
//! - No changed service starts before the `pre_deploy` jobs have succeeded, unless they depend on it. A rollback does
//!   not run these jobs, because an old migration does not know a newer schema. For the same reason, it skips one-shot
//!   services (those that run to completion) that had completed.
//! - A replica that an apply removes is normally kept until the update completes, so that it is still running after an
//!   abort. It is removed immediately if a new container may need its name, ports, reserved resources or data.
//! - The last stable revision is never pruned, however many bad revisions follow it. Otherwise, a rollback would be
//!   impossible.
//!
//! ## Crashes
//!
//! - *The leader.* All progress is in the cluster state, even the start of a `delay`, so the next leader continues
//!   where this one stopped. Each transaction checks the term and the deployment's record, so a step that was planned
//!   before a pause, an abort or an apply cannot be committed after it. A pass that needs several transactions may be
//!   committed only in part. Such a pass never advances the last stable revision, and the next pass does the rest.
//! - *A node's daemon.* It finds the old and new containers by their names and labels, and reads the failures so far
//!   from the committed observation. The verification request is part of the desired replica, so the verification runs
//!   again.
//! - *A whole node.* Its replicas are rescheduled where allowed, with the new spec unless the rollout is paused or
//!   waiting for a migration. The rollout holds for the other replicas.
//!
//! ## Files
//!
//! | File | Responsibility |
//! |---|---|
//! | this file | decides the next step from the number of replicas in each condition |
//! | `service/rolling.rs` | starts a rollout, counts its replicas, updates its record, and chooses the batch |
//! | `service/timed_wait.rs` | distinguishes a `delay` from error rate monitoring in the record |
//! | `deployment_update.rs` | compares the active and last stable revisions, and decides when only an operator may roll back |
//! | `deployment.rs` | turns a failed rollout into an abort, and advances the last stable revision |
//! | `intent/rollouts.rs` | builds the transactions for pause, resume and abort |
//! | `jobs/pre_deploy.rs`, `one_shots.rs` | handle migrations in updates and rollbacks |
//! | `failure.rs`, `error_rate.rs` | describe failures, and detect increases in 5xx responses |

use jaco_types::{FailureAction, Rollout, RolloutPolicy, RolloutState};

use crate::facts::millis;

/// The number of a service's replicas in each condition. Every replica is counted exactly once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ReplicaCounts {
    /// Serving with an earlier spec.
    pub(crate) outdated: u32,
    /// Undergoing health verification, or about to start.
    pub(crate) starting: u32,
    /// Serving with the new spec, after passing health verification.
    pub(crate) verified: u32,
    /// Failed health verification.
    pub(crate) failed: u32,
    /// Down for a reason unrelated to the new spec.
    pub(crate) down: u32,
}

impl ReplicaCounts {
    pub(crate) fn total(self) -> u32 {
        self.outdated + self.starting + self.verified + self.failed + self.down
    }
}

/// The next step of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Replace this many serving replicas.
    Replace(u32),
    /// Wait for the current batch or for an operator.
    Wait,
    /// Wait until `delay` has passed or, after the last batch, until error rate monitoring has finished.
    Delay {
        since_ms: u64,
        until_ms: u64,
    },
    /// Wait until the replicas that are down have recovered.
    Hold,
    Pause,
    /// Roll back to the last stable revision, if possible.
    Abort,
    Complete,
}

pub(crate) fn next_step(rollout: &Rollout, policy: &RolloutPolicy, counts: ReplicaCounts, now_ms: u64) -> Decision {
    if rollout.state != RolloutState::InProgress {
        return Decision::Wait;
    }
    let too_many_failed =
        u64::from(counts.failed) * 1000 > u64::from(counts.total()) * u64::from(policy.max_failure_permille);
    match policy.failure_action {
        FailureAction::Rollback if too_many_failed => return Decision::Abort,
        FailureAction::Pause if too_many_failed => return Decision::Pause,
        FailureAction::Rollback | FailureAction::Pause | FailureAction::Continue => {}
    }
    if counts.down > 0 {
        return Decision::Hold;
    }
    // Even with `failure_action: continue`, an update does not complete until one of its replicas works. Otherwise, a
    // broken revision would become the last stable revision.
    let has_only_failed = counts.failed > 0 && counts.failed == counts.total();
    if counts.starting > 0 || has_only_failed {
        return Decision::Wait;
    }
    if counts.outdated == 0 {
        return Decision::Complete;
    }
    // A time in the future was written by a leader whose clock was ahead. In that case, the delay restarts.
    let since_ms = rollout.batch_ended_at_ms.map_or(now_ms, |ended| ended.min(now_ms));
    let until_ms = since_ms.saturating_add(policy.delay.map_or(0, millis));
    if now_ms < until_ms && counts.outdated < counts.total() {
        return Decision::Delay { since_ms, until_ms };
    }
    Decision::Replace(match policy.parallelism {
        Some(0) => counts.outdated,
        parallelism => parallelism.unwrap_or(1),
    })
}
