//! Runs CPU-bound work on the blocking pool.
//!
//! Parsing, comparing, encrypting or redacting a large manifest can take a second. On Tokio's worker threads, that
//! would delay the nodes' heartbeats and all other calls.
//!
//! `block_in_place` is not an alternative: it lets a worker thread exit, which sends the parent-death signal to the
//! builds that it started.

use std::sync::Arc;

use jaco_controlplane::Deployments;
use jaco_types::{ErrorCode, UserError};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

use crate::Api;

/// The maximum number of concurrent deployment changes. Each uses a thread, which competes with Raft for the CPUs.
pub(crate) const MAX_CONCURRENT_CHANGES: usize = 8;
const FAILURE_MESSAGE: &str = "cannot process the request";

impl Api {
    /// Runs `work` when a CPU is free. The wait can be long, so the caller must hold no lock.
    pub(crate) async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Api) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let api = self.clone();
        run_blocking(&self.inner.cpu_permits, move || work(&api)).await
    }

    /// Runs a change that encrypts or decrypts revisions, until it completes or its call is canceled.
    ///
    /// It does not take a CPU permit, because it also waits for Raft: without a quorum, changes would block all other
    /// offloaded work.
    pub(crate) async fn offload_change<T: Send + 'static>(
        &self,
        change: impl AsyncFnOnce(&Deployments) -> Result<T, UserError> + Send + 'static,
    ) -> Result<T, UserError> {
        let deployments = self.parts().deployments.clone();
        let cancellation = CancellationToken::new();
        let _cancel_on_drop = cancellation.clone().drop_guard();
        run_blocking(&self.inner.change_permits, move || {
            Handle::current().block_on(async {
                tokio::select! {
                    // Check for cancellation first, because a timer panics if it is polled after Tokio has shut down.
                    biased;
                    () = cancellation.cancelled() => Err(UserError::new(ErrorCode::Internal, "the call was canceled")),
                    outcome = change(&deployments) => outcome,
                }
            })
        })
        .await
    }
}

async fn run_blocking<T: Send + 'static>(
    permits: &Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, UserError> + Send + 'static,
) -> Result<T, UserError> {
    let permit = permits.clone().acquire_owned().await.map_err(|error| UserError::internal(FAILURE_MESSAGE, error))?;
    let span = tracing::Span::current();
    let task = tokio::task::spawn_blocking(move || {
        // The work may continue after its call is canceled, and must hold the permit until it finishes.
        let _permit = permit;
        span.in_scope(work)
    });
    // A panic message may quote the manifest, including its secrets.
    task.await.map_err(|_panic| UserError::internal(FAILURE_MESSAGE, "the task panicked or was canceled"))?
}
