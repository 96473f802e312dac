//! Confirms with a quorum that this node is still the leader, before it responds to heartbeats. One quorum read covers
//! all heartbeats that are pending when it starts.

use std::convert::Infallible;
use std::time::Duration;

use jaco_state::Leadership;
use jaco_task::TaskContext;

use super::SessionTable;

/// Heartbeats that arrive within this window are confirmed together. Their leases are correspondingly shorter.
const BATCH_WINDOW: Duration = Duration::from_millis(50);
/// A slower confirmation counts as failed, because the leases would have nearly expired.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

impl SessionTable {
    /// Confirms and responds to heartbeats until `context` stops. Exactly one instance must run on every node, or
    /// heartbeats get no response.
    ///
    /// # Errors
    /// Never fails; the return type is required of all services.
    pub async fn confirm(&self, context: TaskContext) -> Result<(), Infallible> {
        loop {
            tokio::select! {
                () = context.shutdown.cancelled() => return Ok(()),
                () = self.inner.heartbeat_arrived.notified() => {}
            }
            tokio::time::sleep(BATCH_WINDOW).await;
            let waiting = std::mem::take(&mut self.state().pending);
            if waiting.is_empty() {
                continue;
            }
            let confirmed_term = self.confirm_leadership().await;
            self.reply(waiting, confirmed_term);
        }
    }

    /// Performs a quorum read. Returns the term if the read confirms that this node is the leader.
    async fn confirm_leadership(&self) -> Option<u64> {
        let term = self.leading_term()?;
        let read = tokio::time::timeout(CONFIRM_TIMEOUT, self.inner.store.linearizable_view()).await;
        read.ok()?.ok()?;
        // Another leader may have served the read, so check that this node is still the leader in the same term.
        (self.inner.store.leadership() == Leadership::Leader { term }).then_some(term)
    }
}
