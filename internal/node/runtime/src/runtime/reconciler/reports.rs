//! Reports this node's replicas and status to the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use jaco_state::{ProposeError, Transaction};
use jaco_types::{ReplicaId, ReplicaObserved};
use tokio::time::Instant;

use super::containers::{EngineState, EngineUp};
use super::{RETRY_DELAY_MS, Reconciler, TaskResult};
use crate::now::Now;
use crate::plan::{NodeRecords, by_replica};
use crate::progress::count;
use crate::runtime::report;

impl Reconciler {
    pub(super) fn report_node(&mut self, records: &NodeRecords<'_>, now: Now) {
        let engine = match &self.engine {
            EngineState::Unknown => return,
            EngineState::Down(reason) => Err(reason.as_str()),
            // Docker responds, but its containers cannot be listed.
            EngineState::Up(EngineUp { list_failure: Some(reason), .. }) => Err(reason.as_str()),
            EngineState::Up(engine) if engine.listed => Ok(()),
            EngineState::Up(_) => return,
        };
        let is_reconciled = engine.is_ok() && self.has_complete_inventory() && !self.has_undesired_containers(records);
        self.shared.reconciled.store(is_reconciled, Ordering::Relaxed);
        let Some(network) = &self.network else { return };
        if !self.node_reporting.is_due(now) {
            return;
        }
        if let Some(transaction) = report::node_status(records.view, records.node, engine, network, is_reconciled) {
            self.node_reporting.begin();
            self.propose(transaction, TaskResult::NodeReported);
        }
    }

    pub(super) fn node_report_finished(&mut self, result: Result<(), ProposeError>, now: Now) {
        self.node_reporting.end();
        if !self.is_committed(result) {
            self.node_reporting.not_before = now.mono_ms + RETRY_DELAY_MS;
        }
    }

    /// Whether the local cluster state has caught up and every container could be inspected.
    pub(super) fn has_complete_inventory(&self) -> bool {
        self.caught_up && self.engine.up().is_some_and(|engine| !engine.has_unreadable)
    }

    /// Whether this node runs a container of this cluster whose replica is no longer assigned to it. A node that was
    /// down stops such containers before it becomes ready.
    ///
    /// A pending container operation (such as a start, stop or rename) for such a replica also counts, because after a
    /// boot the node starts its containers before it learns which of them were rescheduled.
    fn has_undesired_containers(&self, records: &NodeRecords<'_>) -> bool {
        let found = by_replica(&records.wanted, &self.containers);
        let up = found.iter().filter(|(_, found)| found.iter().any(|container| container.is_up()));
        up.map(|(id, _)| id).chain(&self.busy).any(|id| !records.is_desired(id))
    }

    /// Reports the replicas, and releases the cluster-wide locks of exclusive replicas that are gone. `present` lists
    /// the replicas with a container on this node.
    pub(super) fn report(
        &mut self,
        records: &NodeRecords<'_>,
        observed: &BTreeMap<ReplicaId, Option<ReplicaObserved>>,
        present: &BTreeSet<ReplicaId>,
        now: Now,
    ) {
        if !self.reporting.is_due(now) {
            return;
        }
        let mut transaction = report::difference(records.view, observed);
        if self.has_complete_inventory() {
            let is_local = |id: &ReplicaId| records.is_desired(id) || present.contains(id) || self.busy.contains(id);
            report::release_slots(&mut transaction, records.view, records.node, is_local);
        }
        if !transaction.is_empty() {
            self.reporting.begin();
            self.reporting.not_before = self.report_limiter.count(now, self.shared.report_interval);
            self.propose(transaction, TaskResult::Reported);
        }
    }

    pub(super) fn report_finished(&mut self, result: Result<(), ProposeError>, now: Now) {
        self.reporting.end();
        // A rejection means that a record changed concurrently. The next pass sees the change and may report
        // immediately.
        let is_conflict = matches!(result, Err(ProposeError::CheckFailed { .. }));
        if self.is_committed(result) {
            count(&self.shared.runner.stats.reports);
        } else if !is_conflict {
            self.reporting.not_before = now.mono_ms + RETRY_DELAY_MS;
        }
    }

    fn propose(&mut self, transaction: Transaction, done: fn(Result<(), ProposeError>) -> TaskResult) {
        let shared = Arc::clone(&self.shared);
        self.tasks.spawn(async move { done(shared.store.propose(transaction).await.map(|_| ())) });
    }

    /// Records the outcome of a report, logs the reason for a failure, and returns whether the report was committed.
    fn is_committed(&mut self, result: Result<(), ProposeError>) -> bool {
        match result {
            Ok(()) => {
                self.report_failures.recovered(Instant::now());
                true
            }
            // The record changed concurrently. The next report is built from the newer view.
            Err(error @ ProposeError::CheckFailed { .. }) => {
                tracing::debug!(%error, "a status report conflicted with a newer change");
                false
            }
            Err(error) => {
                if self.report_failures.failed(&error.to_string(), Instant::now()).is_some() {
                    tracing::warn!(%error, "cannot write the status report to the cluster state; retrying later");
                }
                false
            }
        }
    }
}
