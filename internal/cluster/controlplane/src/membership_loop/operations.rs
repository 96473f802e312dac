//! Runs the control loop that drains and removes nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use jaco_scheduler::NodeOperations;
use jaco_state::{ProposeError, Store, commit};
use jaco_task::{LoopBody, TaskContext};
use jaco_types::NodeOperation;

use super::RaftMembership;
use crate::sessions::SessionTable;

/// Maximum number of consecutive passes. Each builds on the commits of the previous one.
const MAX_PASSES: usize = 16;

/// The body of the drain and removal loop. It keeps only timers in memory; requests and their progress are stored in
/// the cluster state.
pub struct OperationsPass {
    store: Arc<dyn Store>,
    session_table: SessionTable,
    raft: Arc<dyn RaftMembership>,
    operations: NodeOperations,
    term: u64,
}

impl OperationsPass {
    pub(super) fn new(store: Arc<dyn Store>, session_table: SessionTable, raft: Arc<dyn RaftMembership>) -> Self {
        OperationsPass { store, session_table, raft, operations: NodeOperations::new(), term: 0 }
    }
}

impl LoopBody for OperationsPass {
    type Error = ProposeError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        for _ in 0..MAX_PASSES {
            let Some((term, _)) = self.session_table.liveness() else { return Ok(()) };
            if self.term != term {
                self.operations.reset();
                self.term = term;
            }
            let view = self.store.view();
            if context.shutdown.is_cancelled() || view.list::<NodeOperation>().next().is_none() {
                return Ok(());
            }
            let status = self.raft.status();
            // Until a removal is committed, the node is still a Raft member, although the status no longer lists it.
            if status.is_changing_membership {
                return Ok(());
            }
            let raft_members: BTreeSet<_> = status.members.iter().map(|member| member.node_id).collect();
            let plan = self.operations.pass(&view, term, self.session_table.now(), &raft_members);
            if plan.transactions.is_empty() {
                return Ok(());
            }
            for transaction in plan.transactions {
                commit(&self.store, transaction).await?;
            }
        }
        Ok(())
    }
}
