//! Runs the scheduler on the leader, reconciling desired replicas with deployments, nodes and the replica states that
//! the nodes report.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use jaco_scheduler::{Facts, Plan, Planner};
use jaco_state::{Leadership, ProposeError, Store, Transaction, View, commit};
use jaco_task::{LoopBody, LoopSpec, Supervisor, TaskContext};
use jaco_types::Component;
use tokio::time::Instant;

use crate::sessions::{Handover, SessionTable, handovers};
use crate::wake::wake_on_changes;

/// Maximum number of consecutive passes before yielding to other tasks. Each pass builds on the commits of the previous
/// one.
const MAX_PASSES: u32 = 64;
/// Planning blocks its thread, which may be the only one that serves the nodes. The pause after a pass is this many
/// times as long as the pass, so that the nodes can finish the work that hundreds of deployments are waiting for.
const PAUSE_FACTOR: u32 = 4;
/// Shorter passes get no pause, which would only slow down rollouts.
const MIN_SLOW_PASS: Duration = Duration::from_millis(5);
/// Limits the delay that a pause adds to a failover.
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// This node's scheduler. It plans and proposes only while the node is the leader. Cheap to clone.
#[derive(Clone)]
pub struct Scheduling {
    store: Arc<dyn Store>,
    counters: Arc<Counters>,
    /// Provides node capacities, and the leases that let nodes run exclusive replicas (which must never run twice).
    /// With `None`, the scheduler plans without them.
    sessions: Option<SessionTable>,
}

/// The body of the scheduler loop, with a planner that caches the last view.
pub struct SchedulingPass {
    scheduling: Scheduling,
    planner: Planner,
    paused_until: Option<Instant>,
}

#[derive(Default)]
struct Counters {
    passes: AtomicU64,
    commits: AtomicU64,
    rejections: AtomicU64,
}

/// Scheduler counters since the daemon started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SchedulingStats {
    /// Planning passes.
    pub passes: u64,
    /// Transactions committed.
    pub commits: u64,
    /// Transactions rejected because the state had changed.
    pub rejections: u64,
}

/// A plan could not be committed.
#[derive(Debug, thiserror::Error)]
#[error("cannot commit a scheduling plan: {0}")]
pub struct SchedulingError(ProposeError);

impl Scheduling {
    /// Creates a scheduler for this store.
    pub fn new(store: Arc<dyn Store>) -> Self {
        Scheduling { store, counters: Arc::default(), sessions: None }
    }

    /// Uses this node's session table for leases and capacities.
    #[must_use]
    pub fn with_sessions(self, sessions: SessionTable) -> Self {
        Scheduling { sessions: Some(sessions), ..self }
    }

    /// Returns the counters since the daemon started.
    pub fn stats(&self) -> SchedulingStats {
        SchedulingStats {
            passes: self.counters.passes.load(Ordering::Relaxed),
            commits: self.counters.commits.load(Ordering::Relaxed),
            rejections: self.counters.rejections.load(Ordering::Relaxed),
        }
    }

    /// Returns a body for the scheduler loop.
    pub fn pass(&self) -> SchedulingPass {
        SchedulingPass { scheduling: self.clone(), planner: Planner::new(), paused_until: None }
    }

    /// Commits one transaction of a plan computed from `view` and `facts`.
    ///
    /// If the transaction takes an exclusive replica's lock record (its slot) from a node, that node gets no lease
    /// until the transaction commits or fails. If the node received a lease after planning, nothing is proposed and the
    /// next pass replans. A failed precondition is not an error: the state has changed, and the next pass replans.
    async fn commit(&self, view: &View, facts: &Facts, transaction: Transaction) -> Result<(), SchedulingError> {
        let slot_handovers = handovers(view, &transaction);
        if let (false, Some(sessions), Some(leases)) = (slot_handovers.is_empty(), &self.sessions, &facts.leases)
            && !sessions.withhold(&slot_handovers, leases)
        {
            return Ok(());
        }
        let committed = commit(&self.store, transaction).await;
        self.resume_leases_if_decided(&slot_handovers, &committed);
        let counter =
            if committed.map_err(SchedulingError)? { &self.counters.commits } else { &self.counters.rejections };
        counter.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Stops withholding leases once the outcome of the proposal is known.
    fn resume_leases_if_decided<T>(&self, slot_handovers: &[Handover], proposed: &Result<T, ProposeError>) {
        let is_decided = match proposed {
            Err(ProposeError::OutcomeUnknown | ProposeError::Stopped) => false,
            Ok(_)
            | Err(
                ProposeError::CheckFailed { .. }
                | ProposeError::NoLeader
                | ProposeError::QuorumLost
                | ProposeError::DiskFull
                | ProposeError::NodeRemoved
                | ProposeError::RequestTooOld
                | ProposeError::NotPermitted { .. }
                | ProposeError::TooLarge { .. }
                | ProposeError::QuotaExceeded { .. }
                | ProposeError::Unencodable { .. },
            ) => true,
        };
        if let (true, Some(sessions)) = (is_decided, &self.sessions) {
            sessions.stop_withholding(slot_handovers);
        }
    }

    /// Starts the scheduler loop. Must be called inside a tokio runtime.
    pub fn spawn(&self, supervisor: &Supervisor, spec: LoopSpec) {
        let store = Arc::clone(&self.store);
        supervisor.spawn_woken_loop(spec, self.pass(), move |wake| {
            wake_on_changes(Arc::clone(&store), wake, Component::Scheduler)
        });
    }
}

impl LoopBody for SchedulingPass {
    type Error = SchedulingError;

    /// Plans until nothing is left to do. Returns early on shutdown or loss of leadership.
    async fn run(&mut self, context: &TaskContext) -> Result<(), SchedulingError> {
        for _ in 0..MAX_PASSES {
            if let Some(until) = self.paused_until.take() {
                context.shutdown.run_until_cancelled(tokio::time::sleep_until(until)).await;
            }
            let Leadership::Leader { term } = self.scheduling.store.leadership() else { return Ok(()) };
            let view = self.scheduling.store.view();
            if view.cluster().is_none() || context.shutdown.is_cancelled() {
                return Ok(());
            }
            self.scheduling.counters.passes.fetch_add(1, Ordering::Relaxed);
            let facts = self.scheduling.sessions.as_ref().map(SessionTable::facts).unwrap_or_default();
            let started = Instant::now();
            let Plan { transactions, next_pass_at: again_at } = self.planner.plan_with(&view, term, &facts);
            let took = started.elapsed();
            self.paused_until = (took >= MIN_SLOW_PASS).then(|| Instant::now() + (took * PAUSE_FACTOR).min(MAX_PAUSE));
            if let Some(at) = again_at {
                context.run_again_at(Instant::now() + at.saturating_sub(facts.now));
            }
            if transactions.is_empty() {
                return Ok(());
            }
            let mut committed = 0;
            let mut rejected = None;
            for transaction in transactions {
                match self.scheduling.commit(&view, &facts, transaction).await {
                    Ok(()) => committed += 1,
                    // The error affects only one deployment, and must not block the others.
                    Err(SchedulingError(error)) if is_transaction_specific(&error) => {
                        tracing::warn!(%error, "skipping a deployment because its changes were rejected");
                        rejected = Some(SchedulingError(error));
                    }
                    Err(error) => return Err(error),
                }
            }
            if let (0, Some(error)) = (committed, rejected) {
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Returns whether a proposal failed because of its own content, so that a different one may still succeed.
fn is_transaction_specific(error: &ProposeError) -> bool {
    match error {
        ProposeError::CheckFailed { .. }
        | ProposeError::RequestTooOld
        | ProposeError::NotPermitted { .. }
        | ProposeError::TooLarge { .. }
        | ProposeError::QuotaExceeded { .. }
        | ProposeError::Unencodable { .. } => true,
        ProposeError::OutcomeUnknown
        | ProposeError::Stopped
        | ProposeError::NoLeader
        | ProposeError::QuorumLost
        | ProposeError::DiskFull
        | ProposeError::NodeRemoved => false,
    }
}
