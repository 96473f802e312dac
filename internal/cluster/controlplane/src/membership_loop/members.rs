//! Reconciles Raft membership with the node records, one step at a time.
//!
//! Also raises the cluster's feature level (the version of its stored formats), and transfers leadership when this
//! node's disk is slow, hung or full.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::{MembershipStep, membership_step, remove_never_reported};
use jaco_state::{ProposeError, Store, View, commit};
use jaco_task::{LoopBody, TaskContext};
use jaco_types::{CLUSTER_KEY, Node, NodeId, Upgrade};

use super::{RaftMembership, decide, level};
use crate::sessions::{NodeReport, SessionTable};
use jaco_consensus::{MembershipError, Status};

/// Maximum number of steps per pass. The next pass follows soon.
const MAX_STEPS: usize = 32;
/// A node that joined but never reported is removed after this timeout.
const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(600);

/// Why a pass failed.
#[derive(Debug, thiserror::Error)]
pub enum MembershipPassError {
    /// A Raft membership change failed.
    #[error("Raft membership change {step:?} failed: {source}")]
    Step {
        /// The step.
        step: MembershipStep,
        /// The cause.
        #[source]
        source: MembershipError,
    },
    /// Raft did not accept a node's new address.
    #[error("cannot update the Raft address of node {node}: {source}")]
    Address {
        /// The node.
        node: NodeId,
        /// The cause.
        #[source]
        source: MembershipError,
    },
    /// A voter change that a previous leader left unfinished could not be completed.
    #[error("cannot complete an interrupted voter change: {source}")]
    Unfinished {
        /// The cause.
        #[source]
        source: MembershipError,
    },
    /// A record could not be written.
    #[error(transparent)]
    Commit(#[from] ProposeError),
}

/// The body of the membership loop.
pub struct MembershipPass {
    store: Arc<dyn Store>,
    session_table: SessionTable,
    raft: Arc<dyn RaftMembership>,
    /// Nodes that joined but never reported, and when this term started waiting for them, on the clock of the session
    /// table, which records the heartbeats.
    awaited_since: BTreeMap<NodeId, Duration>,
    term: u64,
    /// The version of the upgrade record, and when this loop first saw it, on the session table's clock.
    upgrade_seen: (Option<u64>, Duration),
}

impl MembershipPass {
    pub(super) fn new(store: Arc<dyn Store>, session_table: SessionTable, raft: Arc<dyn RaftMembership>) -> Self {
        MembershipPass {
            store,
            session_table,
            raft,
            awaited_since: BTreeMap::new(),
            term: 0,
            upgrade_seen: (None, Duration::ZERO),
        }
    }

    async fn apply_step(&self, view: &View, status: &Status, step: MembershipStep) -> Result<(), MembershipPassError> {
        tracing::info!(?step, "changing Raft membership");
        let voters_with = |node: NodeId| status.voters.iter().copied().chain([node]).collect::<BTreeSet<_>>();
        let voters_without = |node: NodeId| status.voters.iter().copied().filter(|voter| *voter != node).collect();
        let result = match step {
            MembershipStep::AddLearner(node) => match decide::target(view, node) {
                Some(target) => self.raft.add_learner(target).await.map(|_| ()),
                None => Ok(()),
            },
            MembershipStep::Promote(node) => self.raft.change_voters(voters_with(node)).await.map(|_| ()),
            MembershipStep::Demote(node) => self.raft.change_voters(voters_without(node)).await.map(|_| ()),
            MembershipStep::Remove(node) => self.raft.remove_member(node).await.map(|_| ()),
            MembershipStep::TransferLeadership(node) => self.raft.transfer_leadership(node).await,
        };
        result.map_err(|source| MembershipPassError::Step { step, source })
    }

    /// Returns the reports received after the last upgrade ended. An older report may come from a daemon that failed
    /// its post-upgrade health check.
    fn reports_since_upgrade(&mut self, view: &View) -> BTreeMap<NodeId, NodeReport> {
        let version = view.version::<Upgrade>(CLUSTER_KEY);
        if self.upgrade_seen.0 != version {
            self.upgrade_seen = (version, self.session_table.now());
        }
        let mut reports = self.session_table.reports();
        reports.retain(|_, report| report.last_seen >= self.upgrade_seen.1);
        reports
    }

    /// Removes nodes that joined long ago but never reported.
    async fn remove_unreported_nodes(&mut self, view: &View, term: u64) -> Result<(), MembershipPassError> {
        let now = self.session_table.now();
        let reports = self.session_table.reports();
        let mut awaited_since = BTreeMap::new();
        for node in view
            .list::<Node>()
            .filter(|node| !reports.contains_key(&node.id) && node.id != self.session_table.local_node())
        {
            let Some(transaction) = remove_never_reported(view, term, node) else { continue };
            let since = self.awaited_since.get(&node.id).copied().unwrap_or(now);
            awaited_since.insert(node.id, since);
            if now.saturating_sub(since) >= FIRST_REPORT_TIMEOUT {
                commit(&self.store, transaction).await?;
            }
        }
        self.awaited_since = awaited_since;
        Ok(())
    }
}

impl LoopBody for MembershipPass {
    type Error = MembershipPassError;

    fn period(&self) -> Option<Duration> {
        super::follower_interval(&*self.store)
    }

    async fn run(&mut self, context: &TaskContext) -> Result<(), MembershipPassError> {
        for _ in 0..MAX_STEPS {
            let Some((term, sessions)) = self.session_table.liveness() else { return Ok(()) };
            let view = self.store.view();
            let status = self.raft.status();
            if let Some(voters) = &status.pending_voters {
                // A previous leader failed in the middle of the change. Only the current leader can complete it.
                let changed = self.raft.change_voters(voters.iter().copied().collect()).await;
                changed.map_err(|source| MembershipPassError::Unfinished { source })?;
                continue;
            }
            if view.cluster().is_none() || status.is_changing_membership || context.shutdown.is_cancelled() {
                return Ok(());
            }
            if self.term != term {
                self.awaited_since.clear();
                self.term = term;
            }
            self.remove_unreported_nodes(&view, term).await?;
            let local_node = self.session_table.local_node();
            if let Some(to) = decide::healthier_leader(&status, &self.session_table.reports(), local_node) {
                let full = status.log.disk_full;
                tracing::warn!(%to, full, "transferring leadership because this node's disk is slow, hung or full");
                let step = MembershipStep::TransferLeadership(to);
                return self.apply_step(&view, &status, step).await;
            }
            if let Some(raise) = level::raise(&view, term, &self.reports_since_upgrade(&view)) {
                if commit(&self.store, raise).await? {
                    tracing::info!("raised the cluster's feature level, which all nodes now support");
                }
                continue;
            }
            if let Some(node) = decide::demoted(&view, &status) {
                commit(&self.store, jaco_scheduler::intent::finish_demotion(&view, term, node)).await?;
                continue;
            }
            if let Some(target) = decide::changed_address(&view, &status) {
                let node = target.node_id;
                let result = self.raft.add_learner(target).await;
                result.map_err(|source| MembershipPassError::Address { node, source })?;
                continue;
            }
            let (members, unknown_members) = decide::members(&view, &status, &sessions, local_node);
            let Some(step) = membership_step(&members, &unknown_members, local_node) else { return Ok(()) };
            self.apply_step(&view, &status, step).await?;
        }
        Ok(())
    }
}
