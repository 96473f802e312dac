//! Runs blocking work without stalling the async runtime.

use jaco_types::UserError;
use tokio::sync::oneshot;

/// Runs blocking work in a detached thread, which does not prevent the process from exiting.
pub fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, UserError>> {
    let (sender, result) = oneshot::channel();
    std::thread::spawn(move || drop(sender.send(work())));
    async { result.await.map_err(|error| UserError::internal("a worker thread failed", error)) }
}
