//! Frees the subnets that workers keep without needing them, while this node is the leader.

use std::sync::Arc;

use jaco_state::{Leadership, ProposeError, Store, commit};
use jaco_task::{LoopBody, TaskContext};
use tokio::time::Instant;

use crate::workers::UnusedSubnets;

pub(super) struct Pass {
    store: Arc<dyn Store>,
    unused: UnusedSubnets,
    started: Instant,
}

impl Pass {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Pass { store, unused: UnusedSubnets::default(), started: Instant::now() }
    }
}

impl LoopBody for Pass {
    type Error = ProposeError;

    async fn run(&mut self, context: &TaskContext) -> Result<(), ProposeError> {
        let Leadership::Leader { term } = self.store.leadership() else {
            self.unused = UnusedSubnets::default();
            return Ok(());
        };
        if let Some(transaction) = self.unused.pass(&self.store.view(), term, self.started.elapsed()) {
            commit(&self.store, transaction).await?;
            context.run_again_at(Instant::now());
        }
        Ok(())
    }
}
