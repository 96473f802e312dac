//! Streams a response body to the client. When the body ends, records the request and releases the upstream connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::{Buf, Bytes};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio::sync::OwnedSemaphorePermit;

use crate::client::admission::ClientGuard;
use crate::dashboard::Chunks;
use crate::proxy::compress::Encoder;
use crate::proxy::exchange::{Chunk, Exchange};
use crate::proxy::recorder::RequestRecorder;
use crate::proxy::request_body::UploadGuard;
use crate::upstream::http2_pool::Http2Connection;
use crate::upstream::{Http1Connection, InFlightGuard};
use crate::worker::Worker;

/// An upstream connection that a request is using.
pub(crate) struct BorrowedConnection {
    pub(crate) worker: Arc<Worker>,
    pub(crate) target: InFlightGuard,
    /// `None` for HTTP/2, whose connections are shared.
    pub(crate) connection: Option<Http1Connection>,
    /// HTTP/2 only: the stream's slot on a connection, and its permit for a large flow control window (see
    /// `Limits::remote_responses`).
    pub(crate) _stream: Option<Box<(Http2Connection, Option<OwnedSemaphorePermit>)>>,
    /// `None` for a request without a body.
    pub(crate) _upload: Option<UploadGuard>,
}

impl BorrowedConnection {
    /// Returns the connection to the pool. Dropping it instead closes an HTTP/1 connection.
    pub(crate) fn release(self) {
        if let Some(connection) = self.connection {
            let max_idle = self.worker.shared.limits.upstream_idle;
            self.target.upstream().put_http1(self.worker.index, connection, Instant::now(), max_idle);
        }
    }
}

/// A response body that is being sent to the client.
pub(crate) struct ResponseBody {
    source: Source,
    pub(super) encoder: Option<Box<Encoder>>,
    /// Records the request when it is dropped with the body.
    recorder: Option<RequestRecorder>,
}

enum Source {
    Text(Option<Bytes>),
    Upstream { incoming: Incoming, borrowed: Option<BorrowedConnection>, exchange: Arc<Exchange> },
    Dashboard { chunks: Chunks, exchange: Arc<Exchange>, _slot: ClientGuard },
}

/// Why a response body ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ResponseError {
    /// The upstream aborted the response.
    #[error("the upstream response was interrupted")]
    Upstream(#[from] hyper::Error),
    /// The daemon aborted the response.
    #[error("the dashboard response was interrupted")]
    Dashboard,
    /// The encoder failed.
    #[error("cannot compress the response")]
    Encoder(#[from] std::io::Error),
}

impl ResponseBody {
    pub(crate) fn text(text: Bytes) -> Self {
        ResponseBody { source: Source::Text(Some(text)), encoder: None, recorder: None }
    }

    pub(crate) fn empty() -> Self {
        ResponseBody { source: Source::Text(None), encoder: None, recorder: None }
    }

    pub(crate) fn upstream(incoming: Incoming, borrowed: BorrowedConnection, exchange: Arc<Exchange>) -> Self {
        let mut borrowed = Some(borrowed);
        if incoming.is_end_stream()
            && let Some(borrowed) = borrowed.take()
        {
            borrowed.release();
        }
        ResponseBody { source: Source::Upstream { incoming, borrowed, exchange }, encoder: None, recorder: None }
    }

    pub(crate) fn dashboard(chunks: Chunks, exchange: Arc<Exchange>, slot: ClientGuard) -> Self {
        ResponseBody { source: Source::Dashboard { chunks, exchange, _slot: slot }, encoder: None, recorder: None }
    }

    /// Records the request when this body ends.
    pub(crate) fn with_recorder(mut self, recorder: RequestRecorder) -> Self {
        self.recorder = Some(recorder);
        self
    }

    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Chunk>>, ResponseError>> {
        let (incoming, borrowed, exchange) = match &mut self.source {
            Source::Text(text) => return Poll::Ready(Ok(text.take().map(|text| Frame::data(text.into())))),
            Source::Upstream { incoming, borrowed, exchange } => (incoming, borrowed, exchange),
            Source::Dashboard { chunks, exchange, .. } => {
                ready!(exchange.poll_chunk_sent(cx));
                let chunk = ready!(chunks.poll_recv(cx)).ok_or(ResponseError::Dashboard)?;
                let frame = chunk.map(|data| Frame::data(exchange.track_chunk(data)));
                if frame.is_none() {
                    self.source = Source::Text(None);
                }
                return Poll::Ready(Ok(frame));
            }
        };
        ready!(exchange.poll_chunk_sent(cx));
        let mut frame = ready!(Pin::new(&mut *incoming).poll_frame(cx)).transpose()?;
        if (frame.is_none() || incoming.is_end_stream())
            && let Some(borrowed) = borrowed.take()
        {
            borrowed.release();
        }
        if let (Some(encoder), Some(data)) = (&mut self.encoder, frame.as_mut().and_then(Frame::data_mut)) {
            *data = encoder.encode(data)?;
        } else if let Some(encoder) = self.encoder.take() {
            // The data has ended. Trailers are dropped, but a response that announces trailers is never compressed.
            self.source = Source::Text(None);
            return Poll::Ready(Ok(Some(Frame::data(encoder.finish()?.into()))));
        }
        Poll::Ready(Ok(frame.map(|frame| frame.map_data(|data| exchange.track_chunk(data)))))
    }
}

impl Body for ResponseBody {
    type Data = Chunk;
    type Error = ResponseError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Chunk>, ResponseError>>> {
        let frame = ready!(self.poll_source(cx))?;
        if let (Some(recorder), Some(chunk)) = (&mut self.recorder, frame.as_ref().and_then(Frame::data_ref)) {
            recorder.sent_bytes += chunk.remaining() as u64;
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Text(text) => text.is_none(),
            Source::Upstream { incoming, .. } => incoming.is_end_stream() && self.encoder.is_none(),
            Source::Dashboard { .. } => false,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64)),
            Source::Upstream { .. } if self.encoder.is_some() => SizeHint::default(),
            Source::Upstream { incoming, .. } => incoming.size_hint(),
            Source::Dashboard { .. } => SizeHint::default(),
        }
    }
}
