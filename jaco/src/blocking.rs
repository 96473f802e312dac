//! Runs blocking work beside the asynchronous code.

use jaco_types::UserError;
use tokio::sync::oneshot;

/// Runs blocking work in a thread that does not keep the program from ending.
pub fn in_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, UserError>> {
    let (sender, result) = oneshot::channel();
    std::thread::spawn(move || drop(sender.send(work())));
    async { result.await.map_err(|error| UserError::internal("a thread has failed", error)) }
}
