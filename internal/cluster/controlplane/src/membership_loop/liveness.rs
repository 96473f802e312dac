//! Marks unresponsive nodes as `unreachable` or `down`, evicts those that cannot serve, and publishes what nodes report
//! in their sessions.

use std::sync::Arc;
use std::time::Duration;

use jaco_scheduler::{Evictions, evaluate_liveness};
use jaco_state::{ProposeError, Store, View, commit};
use jaco_task::{LoopBody, TaskContext};
use jaco_types::Node;

use crate::sessions::{SessionTable, publish};

/// The body of the liveness loop.
pub struct LivenessPass {
    store: Arc<dyn Store>,
    table: SessionTable,
    evictions: Evictions,
}

impl LivenessPass {
    pub(super) fn new(store: Arc<dyn Store>, table: SessionTable) -> Self {
        LivenessPass { store, table, evictions: Evictions::default() }
    }
}

impl LoopBody for LivenessPass {
    type Error = ProposeError;

    fn period(&self) -> Option<Duration> {
        super::follower_interval(&*self.store)
    }

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        let Some((term, sessions)) = self.table.tick() else { return Ok(()) };
        let view: View = self.store.view();
        let mut transactions = evaluate_liveness(&view, term, self.table.own(), &sessions);
        transactions.extend(self.evictions.evaluate(&view, term, sessions.leading_for));
        let reports = self.table.reports();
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
