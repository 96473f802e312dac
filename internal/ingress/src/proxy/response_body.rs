//! Streams an answer's body to the client; at its end, counts the request and frees the upstream connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

use crate::client::ClientConnection;
use crate::proxy::exchange::{Exchange, NotTaken, Piece};
use crate::proxy::request_body::EndsUpload;
use crate::upstream::{Http1Connection, InFlightGuard};
use crate::worker::Worker;

/// Counts a request when this is dropped, at the end of its answer.
pub(crate) struct Tally {
    client: Arc<ClientConnection>,
    began: u64,
    pub(crate) status: u16,
}

impl Tally {
    pub(crate) fn begin(client: &Arc<ClientConnection>) -> Self {
        let began = client.activity.request_begins();
        // 499 is the usual code for a client that left before there was an answer.
        Tally { client: Arc::clone(client), began, status: 499 }
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        let now = self.client.worker.shared.clock.now_micros();
        self.client.activity.request_ends(now);
        if let Some(stats) = self.client.worker.stats() {
            stats.finish(self.status, now.saturating_sub(self.began));
        }
    }
}

/// A connection to an upstream while one request uses it.
pub(crate) struct BorrowedConnection {
    pub(crate) worker: Arc<Worker>,
    pub(crate) target: InFlightGuard,
    /// `None` for HTTP/2, whose connections are shared.
    pub(crate) connection: Option<Http1Connection>,
    /// `None` for a request without a body.
    pub(crate) upload: Option<EndsUpload>,
}

impl BorrowedConnection {
    /// Gives the connection back for the next request. Dropping this instead closes an HTTP/1 connection.
    pub(crate) fn give_back(self) {
        if let Some(connection) = self.connection {
            let bound = self.worker.shared.limits.upstream_idle;
            self.target.upstream().put_http1(self.worker.index, connection, Instant::now(), bound);
        }
    }
}

/// An answer's body on its way to the client.
pub(crate) struct ResponseBody {
    source: Source,
    /// Dropped with the body, which counts the request.
    tally: Option<Tally>,
}

enum Source {
    Text(Option<Bytes>),
    Upstream { incoming: Incoming, borrowed: Option<BorrowedConnection>, exchange: Arc<Exchange> },
}

/// Why an answer's body ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AnswerError {
    /// The upstream's side broke off.
    #[error("the upstream's answer broke off")]
    Upstream(#[from] hyper::Error),
    /// The client's side has stalled.
    #[error(transparent)]
    Client(#[from] NotTaken),
}

impl ResponseBody {
    pub(crate) fn text(text: Bytes) -> Self {
        ResponseBody { source: Source::Text(Some(text)), tally: None }
    }

    pub(crate) fn empty() -> Self {
        ResponseBody { source: Source::Text(None), tally: None }
    }

    pub(crate) fn upstream(incoming: Incoming, borrowed: BorrowedConnection, exchange: Arc<Exchange>) -> Self {
        let mut borrowed = Some(borrowed);
        if incoming.is_end_stream()
            && let Some(borrowed) = borrowed.take()
        {
            borrowed.give_back();
        }
        ResponseBody { source: Source::Upstream { incoming, borrowed, exchange }, tally: None }
    }

    /// Counts the request when this body ends.
    pub(crate) fn with_tally(mut self, tally: Tally) -> Self {
        self.tally = Some(tally);
        self
    }
}

impl Body for ResponseBody {
    type Data = Piece;
    type Error = AnswerError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Piece>, AnswerError>>> {
        match &mut self.get_mut().source {
            Source::Text(text) => Poll::Ready(text.take().map(|text| Ok(Frame::data(text.into())))),
            Source::Upstream { incoming, borrowed, exchange } => {
                ready!(exchange.poll_taken(cx))?;
                let frame = ready!(Pin::new(&mut *incoming).poll_frame(cx));
                let finished = match &frame {
                    Some(Ok(_)) => incoming.is_end_stream(),
                    Some(Err(_)) => false,
                    None => true,
                };
                if finished && let Some(borrowed) = borrowed.take() {
                    borrowed.give_back();
                }
                let frame = frame.map(|frame| frame.map(|frame| frame.map_data(|data| exchange.hand_over(data))));
                Poll::Ready(frame.map(|frame| frame.map_err(AnswerError::from)))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Text(text) => text.is_none(),
            Source::Upstream { incoming, .. } => incoming.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64)),
            Source::Upstream { incoming, .. } => incoming.size_hint(),
        }
    }
}
