//! Runs CPU-bound work on the blocking pool.
//!
//! Parsing, comparing or redacting a large manifest can take longer than the leader's lease. On the runtime's own threads, that would
//! delay raft's heartbeats and cause an election.
//!
//! `block_in_place` is no alternative: it lets a worker thread exit, which sends the parent-death signal to the builds that it started.

use jaco_types::UserError;

use crate::Api;

const FAILED: &str = "the request could not be processed";

impl Api {
    /// Runs `work` when a CPU is free. The wait can be long, so the caller must hold no lock.
    pub(crate) async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Api) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let permit = self.inner.cpus.clone().acquire_owned().await;
        let permit = permit.map_err(|error| UserError::internal(FAILED, error))?;
        let api = self.clone();
        let task = tokio::task::spawn_blocking(move || {
            // The work continues when its call is cancelled, and must count until it ends.
            let _permit = permit;
            work(&api)
        });
        // The text of a panic may quote the manifest, with its secrets.
        task.await.map_err(|_panic| UserError::internal(FAILED, "its task panicked"))?
    }
}
