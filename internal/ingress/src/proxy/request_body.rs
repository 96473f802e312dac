//! Streams the body of a request from the client to an upstream, without ever holding all of it.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tokio_util::sync::CancellationToken;

use crate::proxy::exchange::Exchange;
use crate::routes::live_route::RouteState;
use crate::upstream::body::{RequestBody, UploadError};
use crate::upstream::executor::OWN_END;

/// The progress of a request's body: whether reading it failed, and the task that sends it.
#[derive(Default)]
pub(crate) struct Upload {
    failure: AtomicU8,
    /// The client may be silent for any length of time.
    may_pause: AtomicBool,
    /// Ends the task that sends the body, when it is sent over HTTP/2.
    task: OnceLock<CancellationToken>,
    /// The route that counts its bytes, and their limit.
    route: OnceLock<(Arc<RouteState>, Option<u64>)>,
}

impl Upload {
    const BROKEN: u8 = 1;
    const TOO_LARGE: u8 = 2;

    /// Call it before the body is read.
    pub(crate) fn set_route(&self, route: &Arc<RouteState>, limit: Option<u64>) {
        self.route.get_or_init(|| (Arc::clone(route), limit));
    }

    pub(crate) fn allow_pauses(&self) {
        self.may_pause.store(true, Relaxed);
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.failure.load(Relaxed) == Self::BROKEN
    }

    pub(crate) fn is_too_large(&self) -> bool {
        self.failure.load(Relaxed) == Self::TOO_LARGE
    }
}

/// Ends an upload when it is dropped, together with the answer. Otherwise an upstream that takes no more of the body would keep the
/// upload's memory occupied for ever.
pub(crate) struct EndsUpload(pub(crate) Arc<Upload>);

impl Drop for EndsUpload {
    fn drop(&mut self) {
        if let Some(task) = self.0.task.get() {
            task.cancel();
        }
    }
}

struct Streamed {
    incoming: Incoming,
    received_bytes: u64,
    /// Over HTTP/2: it waits for the client.
    is_starved: bool,
    exchange: Arc<Exchange>,
    upload: Arc<Upload>,
}

/// Prepares a client's body for an upstream. A request without a body has no upload.
pub(crate) fn stream_body(incoming: Incoming, exchange: &Arc<Exchange>) -> (RequestBody, Option<Arc<Upload>>) {
    if incoming.is_end_stream() {
        return (RequestBody::Empty, None);
    }
    exchange.client.unread.upload_begins();
    let upload = Arc::new(Upload::default());
    let streamed = Streamed {
        incoming,
        received_bytes: 0,
        is_starved: false,
        exchange: Arc::clone(exchange),
        upload: Arc::clone(&upload),
    };
    (RequestBody::Streamed(Box::pin(streamed)), Some(upload))
}

impl Body for Streamed {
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

impl Streamed {
    fn next_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.incoming).poll_frame(cx);
        if self.exchange.client.activity.is_multiplexed() {
            self.set_starved(polled.is_pending());
            if let Poll::Ready(Some(Ok(frame))) = &polled
                && let Some(data) = frame.data_ref().filter(|data| !data.is_empty())
            {
                self.exchange.client.unread.frame_taken(&self.exchange.client, data.len());
            }
        }
        polled
    }

    fn set_starved(&mut self, starved: bool) {
        if self.is_starved != starved {
            self.is_starved = starved;
            self.exchange.client.unread.set_starved(starved);
        }
    }

    /// Throws away the frames that have arrived, as no replica will take them: they must not go on counting as waiting.
    fn discard(&mut self) {
        let mut cx = Context::from_waker(Waker::noop());
        while let Poll::Ready(Some(Ok(_frame))) = self.next_frame(&mut cx) {}
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        if self.upload.task.get().is_none() {
            // Over HTTP/1 there is no such task: there the upload ends with its connection.
            let _is_http1 = OWN_END.try_with(|end| self.upload.task.set(end.clone()));
        }
        // This is called only after the connection to the replica has taken the piece before.
        self.exchange.body_offered(false);
        let polled = self.next_frame(cx);
        self.exchange.body_awaited(polled.is_pending() && !self.upload.may_pause.load(Relaxed));
        let Some(frame) = ready!(polled) else { return Poll::Ready(None) };
        let frame = match frame {
            Ok(frame) => frame,
            Err(error) => {
                self.upload.failure.store(Upload::BROKEN, Relaxed);
                return Poll::Ready(Some(Err(error.into())));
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
        self.exchange.body_offered(true);
        Poll::Ready(Some(Ok(frame)))
    }
}

impl Drop for Streamed {
    fn drop(&mut self) {
        let client = Arc::clone(&self.exchange.client);
        if !self.incoming.is_end_stream() {
            client.activity.left_unread();
            if client.activity.is_multiplexed() {
                self.discard();
            }
        }
        // A dropped body is neither awaited from the client nor offered to the replica.
        self.exchange.body_awaited(false);
        self.exchange.body_offered(false);
        self.set_starved(false);
        client.unread.upload_ends(&client);
    }
}
