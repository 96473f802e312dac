//! Serves the streams of an HTTP/2 connection, each with a timer of its own.
//!
//! A stream that its client neglects must not end the others.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Instant;

use hyper::rt::Executor;

use crate::client::ClientConnection;
use crate::client::activity::TimerDecision;
use crate::proxy::exchange::Exchange;

tokio::task_local! {
    /// The exchange of the stream that the current task serves.
    static EXCHANGE: Arc<Exchange>;
}

/// The exchange of the current HTTP/2 stream, or a new one for an HTTP/1 request.
pub(crate) fn exchange_of(client: &Arc<ClientConnection>) -> Arc<Exchange> {
    EXCHANGE.try_with(Arc::clone).unwrap_or_else(|_outside| Exchange::begin(client))
}

/// Runs each stream as a task of the connection's worker.
#[derive(Clone)]
pub(crate) struct StreamExecutor(pub(crate) Arc<ClientConnection>);

impl<F> Executor<F> for StreamExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, stream: F) {
        let exchange = Exchange::begin(&self.0);
        let watched = watch(Arc::clone(&exchange), stream);
        self.0.worker.clients.spawn(EXCHANGE.scope(exchange, watched));
    }
}

/// Serves a stream until it is done or its client has stalled.
async fn watch(exchange: Arc<Exchange>, stream: impl Future<Output = ()>) {
    let patience = exchange.client.worker.shared.limits.stall_timeout;
    let mut stream = pin!(stream);
    let mut timer = pin!(tokio::time::sleep(patience));
    poll_fn(|cx| {
        loop {
            // A stream that is given up is polled once more. If hyper already has a part of its answer, only an error of the body resets
            // the stream; otherwise dropping the stream does.
            if stream.as_mut().poll(cx).is_ready() || exchange.is_given_up() {
                return Poll::Ready(());
            }
            ready!(timer.as_mut().poll(cx));
            match exchange.decision(Instant::now()) {
                TimerDecision::Until(next) => timer.as_mut().reset(next.into()),
                TimerDecision::Close => exchange.give_up(),
            }
        }
    })
    .await;
}
