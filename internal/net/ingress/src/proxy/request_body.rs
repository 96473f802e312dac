//! Streams a request body from the client to an upstream, without ever buffering all of it.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use crate::client::http2_body::Http2Body;
use crate::proxy::exchange::Exchange;
use crate::routes::live_route::RouteState;
use crate::upstream::body::{RequestBody, UploadError};
use crate::upstream::executor::CANCEL_TOKEN;

/// A request body as received from the client.
pub(crate) enum ClientBody {
    Http1(Incoming),
    Http2(Http2Body),
}

impl ClientBody {
    /// Returns `None` for a request without a body.
    pub(crate) fn from_http1(incoming: Incoming) -> Option<Self> {
        (!incoming.is_end_stream()).then_some(ClientBody::Http1(incoming))
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        match self {
            ClientBody::Http1(body) => Pin::new(body).poll_frame(cx).map_err(|_broken| UploadError::client_aborted()),
            ClientBody::Http2(body) => Pin::new(body).poll_frame(cx).map_err(|_broken| UploadError::client_aborted()),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ClientBody::Http1(body) => body.is_end_stream(),
            ClientBody::Http2(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ClientBody::Http1(body) => body.size_hint(),
            ClientBody::Http2(body) => body.size_hint(),
        }
    }
}

/// The progress of a request body: whether reading it failed, and the task that sends it.
#[derive(Default)]
pub(crate) struct Upload {
    failure: AtomicU8,
    /// Whether the body belongs to a bidirectional streaming call, in which the client may be idle indefinitely.
    is_streaming_call: AtomicBool,
    /// Cancels the task that sends the body, if it is sent over HTTP/2.
    cancel_token: Mutex<Option<CancellationToken>>,
    exchange: Weak<Exchange>,
    /// The route that counts the body's bytes, and the size limit.
    route: OnceLock<(Arc<RouteState>, Option<u64>)>,
}

impl Upload {
    const BROKEN: u8 = 1;
    const TOO_LARGE: u8 = 2;

    /// Sets the route and the size limit. Call this before the body is read.
    pub(crate) fn set_route(&self, route: &Arc<RouteState>, limit: Option<u64>) {
        self.route.get_or_init(|| (Arc::clone(route), limit));
    }

    pub(crate) fn mark_streaming_call(&self) {
        self.is_streaming_call.store(true, Relaxed);
    }

    fn cancel_token(&self) -> MutexGuard<'_, Option<CancellationToken>> {
        self.cancel_token.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records that the current task sends the body. HTTP/1 has no such task, because the upload ends with its
    /// connection.
    pub(super) fn record_task(&self) {
        let _is_http1 = CANCEL_TOKEN.try_with(|token| *self.cancel_token() = Some(token.clone()));
    }

    /// Reserves more memory, at most until the request ends. Returns false if the client's memory limit does not allow
    /// it.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        self.exchange.upgrade().is_none_or(|exchange| exchange.reserve_more(bytes))
    }

    pub(super) fn release(&self, bytes: usize) {
        if let Some(exchange) = self.exchange.upgrade() {
            exchange.release(bytes);
        }
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.failure.load(Relaxed) == Self::BROKEN
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.failure.load(Relaxed) == Self::TOO_LARGE
    }
}

/// Cancels an upload when dropped. The guard is dropped with the response. Otherwise an upstream that stops reading the
/// body would pin the upload's memory forever.
pub(crate) struct UploadGuard(pub(crate) Arc<Upload>);

impl Drop for UploadGuard {
    fn drop(&mut self) {
        if let Some(cancel_token) = self.0.cancel_token().take() {
            cancel_token.cancel();
        }
    }
}

struct StreamedBody {
    incoming: ClientBody,
    received_bytes: u64,
    /// Whether the body was read to the end. `is_end_stream` does not report this for a chunked body.
    has_ended: bool,
    exchange: Arc<Exchange>,
    upload: Arc<Upload>,
}

/// Prepares a client's body for an upstream. A request without a body has no upload.
pub(crate) fn stream_body(body: Option<ClientBody>, exchange: &Arc<Exchange>) -> (RequestBody, Option<Arc<Upload>>) {
    let Some(incoming) = body else { return (RequestBody::Empty, None) };
    let upload = Arc::new(Upload { exchange: Arc::downgrade(exchange), ..Upload::default() });
    let streamed = StreamedBody {
        incoming,
        received_bytes: 0,
        has_ended: false,
        exchange: Arc::clone(exchange),
        upload: Arc::clone(&upload),
    };
    (RequestBody::Streamed(Box::pin(streamed)), Some(upload))
}

impl Body for StreamedBody {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        self.get_mut().poll(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

impl StreamedBody {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        // This is called only after the upstream connection has accepted the previous chunk.
        self.exchange.set_awaiting_replica_read(false);
        let is_streaming_call = self.upload.is_streaming_call.load(Relaxed);
        if is_streaming_call {
            self.exchange.mark_streaming_call();
        }
        let polled = self.incoming.poll_frame(cx);
        self.exchange.set_awaiting_client_body(polled.is_pending() && !is_streaming_call);
        let Some(frame) = ready!(polled) else {
            self.has_ended = true;
            return Poll::Ready(None);
        };
        let frame = match frame {
            Ok(frame) => frame,
            Err(error) => {
                self.upload.failure.store(Upload::BROKEN, Relaxed);
                return Poll::Ready(Some(Err(error)));
            }
        };
        if let (Some((route, limit)), Some(data)) = (self.upload.route.get(), frame.data_ref()) {
            self.received_bytes += data.len() as u64;
            if let Some(counters) = route.counters.get(self.exchange.client.worker.index) {
                counters.received_bytes.fetch_add(data.len() as u64, Relaxed);
            }
            if limit.is_some_and(|limit| self.received_bytes > limit) {
                self.upload.failure.store(Upload::TOO_LARGE, Relaxed);
                return Poll::Ready(Some(Err(UploadError::TooLarge)));
            }
        }
        self.exchange.set_awaiting_replica_read(true);
        Poll::Ready(Some(Ok(frame)))
    }
}

impl Drop for StreamedBody {
    fn drop(&mut self) {
        if !self.has_ended && !self.incoming.is_end_stream() {
            self.exchange.client.activity.record_unread_body();
        }
        // Stop both stall timers.
        self.exchange.set_awaiting_client_body(false);
        self.exchange.set_awaiting_replica_read(false);
    }
}
