//! Measures how long a revoked token remains valid on this node.

use std::sync::Arc;

use jaco_state::{Batch, Clock, Event, Store, WatchFrom};
use jaco_task::TaskContext;
use jaco_types::Token;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};

/// The time from a token revocation until this node applies it.
#[derive(Clone)]
pub(crate) struct Revocations(pub(super) Histogram);

impl Revocations {
    pub(crate) fn new() -> Self {
        // 1 ms doubling to about 16 s; the target is at most 5 s.
        Revocations(Histogram::new(exponential_buckets(0.001, 2.0, 15)))
    }

    /// Watches the store until `context` stops.
    pub(crate) async fn follow(self, store: Arc<dyn Store>, clock: Arc<dyn Clock>, context: TaskContext) {
        let mut watcher = store.watch(WatchFrom::Now);
        loop {
            let event = tokio::select! {
                () = context.shutdown.cancelled() => return,
                event = watcher.next() => event,
            };
            match event {
                Some(Event::Batch(batch)) => self.observe(&batch, clock.now_ms()),
                // Record nothing for a snapshot of the cluster state, which does not show when this node could have
                // learned about a revocation.
                Some(Event::Snapshot(_)) => {}
                None => return context.shutdown.cancelled().await,
            }
        }
    }

    fn observe(&self, batch: &Batch, now_ms: u64) {
        for change in &batch.changes {
            let revoked_at = |token: Option<&Token>| token.and_then(|token| token.revoked_at_ms);
            if let (None, Some(at)) = (revoked_at(change.before()), revoked_at(change.after())) {
                self.0.observe(now_ms.saturating_sub(at) as f64 / 1000.0);
            }
        }
    }
}
