//! Marks unresponsive nodes as `unreachable` or `down`, and writes what the nodes report in their heartbeats to the
//! cluster state. Also evicts replicas from nodes that send heartbeats, but cannot run containers or are unreachable
//! over the WireGuard mesh, and moves floating IPs to healthy nodes.

use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::{Evictions, assign_floating_ips, evaluate_liveness};
use jaco_state::{ProposeError, Store, View, commit};
use jaco_task::{LoopBody, TaskContext};
use jaco_types::Node;

use crate::sessions::{SessionTable, publish};

/// The body of the liveness loop.
pub struct LivenessPass {
    store: Arc<dyn Store>,
    session_table: SessionTable,
    evictions: Evictions,
}

impl LivenessPass {
    pub(super) fn new(store: Arc<dyn Store>, session_table: SessionTable) -> Self {
        LivenessPass { store, session_table, evictions: Evictions::default() }
    }
}

impl LoopBody for LivenessPass {
    type Error = ProposeError;

    fn period(&self) -> Option<Duration> {
        super::follower_interval(&*self.store)
    }

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        let Some((term, sessions)) = self.session_table.tick() else { return Ok(()) };
        let view: View = self.store.view();
        let leader = self.session_table.local_node();
        let mut transactions = assign_floating_ips(&view, term, leader, &sessions);
        transactions.extend(evaluate_liveness(&view, term, leader, &sessions));
        transactions.extend(self.evictions.evaluate(&view, term, sessions.leading_for));
        let reports = self.session_table.reports();
        let reported = reports.iter().filter_map(|(node, report)| {
            let node = view.get::<Node>(&node.to_string())?;
            publish(&view, term, node, report)
        });
        transactions.extend(reported);
        for transaction in transactions {
            if context.shutdown.is_cancelled() {
                return Ok(());
            }
            commit(&self.store, transaction).await?;
        }
        Ok(())
    }
}
