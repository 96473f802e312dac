//! Defines the interface between a listener and its server, for both the control socket and TCP ports.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The maximum number of accepted connections that wait to be served.
const MAX_QUEUED_CONNECTIONS: usize = 16;

/// The delay after the process runs out of file descriptors. Meanwhile, connections wait in the listen backlog.
pub(super) const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A listener that accepts connections while `accepting` is polled.
pub(crate) struct Listening<C> {
    /// The accepted connections.
    pub(crate) connections: ReceiverStream<C>,
    /// Completes when the listener is stopped or can no longer accept connections.
    pub(crate) accepting: BoxFuture<'static, io::Result<()>>,
    /// Closes every connection when it is dropped.
    pub(crate) closer: DropGuard,
}

impl<C> Listening<C> {
    /// `accept` receives the queue for its connections, and the token that must close them.
    pub(super) fn new<F>(accept: impl FnOnce(mpsc::Sender<C>, CancellationToken) -> F) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let (queue, connections) = mpsc::channel(MAX_QUEUED_CONNECTIONS);
        let closed = CancellationToken::new();
        Listening {
            connections: ReceiverStream::new(connections),
            accepting: Box::pin(accept(queue, closed.clone())),
            closer: closed.drop_guard(),
        }
    }
}

/// Returns whether this process or the system has too many open files. The condition is temporary, so it does not stop
/// a listener.
pub(super) fn is_out_of_descriptors(error: &io::Error) -> bool {
    const ENFILE: i32 = 23;
    const EMFILE: i32 = 24;
    matches!(error.raw_os_error(), Some(EMFILE | ENFILE))
}
