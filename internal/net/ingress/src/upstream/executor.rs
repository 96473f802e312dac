//! Runs the tasks of upstream HTTP/2 connections so that each can be canceled.

use hyper::rt::Executor;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

tokio::task_local! {
    /// The token that cancels the current task. The HTTP/2 library sends each upload in its own task, and offers no
    /// other way to cancel it.
    pub(crate) static CANCEL_TOKEN: CancellationToken;
}

/// Runs the tasks that the HTTP/2 library spawns as tasks of the worker.
#[derive(Clone)]
pub(crate) struct TrackedExecutor(pub(crate) TaskTracker);

impl<F> Executor<F> for TrackedExecutor
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, task: F) {
        let token = CancellationToken::new();
        self.0.spawn(CANCEL_TOKEN.scope(token.clone(), async move {
            tokio::select! {
                () = token.cancelled() => {}
                _done = task => {}
            }
        }));
    }
}
