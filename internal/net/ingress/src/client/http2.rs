//! Runs an HTTP/2 client connection: accepts its requests, buffers their bodies, and detects a dead client.
//!
//! It uses `h2`, the library beneath hyper, because hyper releases the flow control window as soon as a frame is read
//! (ADR 4).

use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use h2::server::{self, SendResponse};
use h2::{Ping, PingPong, RecvStream};
use http::Request;
use http::header::CONTENT_LENGTH;
use tokio::time::{Instant, Sleep};

use crate::client::ClientConnection;
use crate::client::activity::ClientStream;
use crate::client::http2_body::Http2Body;
use crate::client::read_ahead::ReadAhead;
use crate::client::read_batch::ReadBatch;
use crate::limits::Limits;
use crate::proxy::exchange::{Chunk, Exchange};
use crate::proxy::streams;

/// The connection window grows by at most this many stream windows, so that streams whose bodies a replica is not
/// reading do not use up the window of the other streams.
const MAX_BLOCKED_STREAMS: u32 = 16;
/// The largest window that the protocol allows.
const MAX_WINDOW: u32 = (1 << 31) - 1;

pub(super) struct Http2Connection {
    inner: server::Connection<ClientStream, Chunk>,
    client: Arc<ClientConnection>,
    batch: Arc<ReadBatch>,
    read_ahead: ReadAhead,
    /// Whether reading is paused because no memory is available for more body data.
    is_paused: bool,
    /// The connection-level flow control window.
    window: u32,
    keep_alive: KeepAlive,
}

impl Http2Connection {
    /// Waits for the client's preface. `stream` must count its reads in `batch`.
    pub(super) async fn open(
        client: Arc<ClientConnection>,
        stream: ClientStream,
        batch: Arc<ReadBatch>,
    ) -> Result<Self, h2::Error> {
        let limits = &client.worker.shared.limits;
        let mut inner = server::Builder::new()
            .max_header_list_size(u32::try_from(limits.header_bytes).unwrap_or(u32::MAX))
            .max_concurrent_streams(limits.http2_streams)
            // When a deadline expires, a gRPC client cancels all its calls at once. Many more resets than that in one
            // batch indicate an attack.
            .max_pending_accept_reset_streams(2 * limits.http2_streams as usize)
            .initial_window_size(limits.http2_stream_window)
            .initial_connection_window_size(limits.http2_window)
            .handshake(stream)
            .await?;
        let keep_alive = KeepAlive::new(inner.ping_pong(), limits);
        let window = limits.http2_window;
        Ok(Http2Connection {
            inner,
            read_ahead: ReadAhead::new(Arc::clone(&client)),
            is_paused: false,
            window,
            client,
            batch,
            keep_alive,
        })
    }

    /// Sends GOAWAY, so that the client starts no more requests on this connection.
    pub(super) fn go_away(&mut self) {
        self.inner.graceful_shutdown();
    }

    /// Ready when the connection has closed.
    pub(super) fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        loop {
            while let Poll::Ready(accepted) = self.inner.poll_accept(cx) {
                let Some((request, mut reply)) = accepted.transpose()? else { return Poll::Ready(Ok(())) };
                // A request that is already canceled must not cause any work for a replica.
                if reply.poll_reset(cx).is_pending() {
                    self.begin(request, reply);
                }
            }
            if !self.is_paused && self.batch.has_read() {
                self.keep_alive.record_activity();
            }
            self.is_paused = self.read_ahead.poll_reserved(cx).is_pending();
            self.adjust_window();
            if self.is_paused {
                self.batch.end();
                break;
            }
            let may_have_more = self.batch.is_full();
            self.batch.begin();
            if !may_have_more {
                break;
            }
        }
        self.keep_alive.poll_timeout(cx).map(Ok)
    }

    /// Adjusts the connection window. A replica may leave the body of a streaming call unread for a long time, and such
    /// calls must not use up the window that other requests need.
    fn adjust_window(&mut self) {
        let limits = &self.client.worker.shared.limits;
        let max = limits.http2_stream_window.saturating_mul(MAX_BLOCKED_STREAMS);
        let blocked = u32::try_from(self.read_ahead.bidirectional_bytes()).map_or(max, |bytes| bytes.min(max));
        let window = limits.http2_window.saturating_add(blocked).min(MAX_WINDOW);
        if window != self.window {
            self.window = window;
            self.inner.set_target_window_size(window);
        }
    }

    fn begin(&mut self, request: Request<RecvStream>, reply: SendResponse<Chunk>) {
        // The library resets a stream whose data does not match this header.
        let length = request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
        let exchange = Exchange::begin(&self.client);
        let request = request.map(|stream| {
            if stream.is_end_stream() {
                return None;
            }
            let (body, handle) = Http2Body::new(stream, length);
            self.read_ahead.add(handle, &exchange);
            Some(body)
        });
        streams::spawn(exchange, request, reply);
    }
}

/// Pings an inactive client to check that it is still alive. A bidirectional streaming call has no other timeout.
struct KeepAlive {
    inner: Option<PingPong>,
    interval: Duration,
    timeout: Duration,
    last_read_at: Instant,
    is_ping_pending: bool,
    timer: Pin<Box<Sleep>>,
}

impl KeepAlive {
    fn new(inner: Option<PingPong>, limits: &Limits) -> Self {
        let interval = limits.stall_timeout;
        let timeout = limits.ping_timeout;
        let timer = Box::pin(tokio::time::sleep(interval));
        KeepAlive { inner, interval, timeout, last_read_at: Instant::now(), is_ping_pending: false, timer }
    }

    fn record_activity(&mut self) {
        (self.last_read_at, self.is_ping_pending) = (Instant::now(), false);
    }

    /// Ready when the client has sent nothing since a ping, and the ping timeout has expired.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            ready!(self.timer.as_mut().poll(cx));
            let now = Instant::now();
            let due = self.last_read_at + self.interval;
            if self.is_ping_pending {
                return Poll::Ready(());
            }
            if now < due {
                self.timer.as_mut().reset(due);
                continue;
            }
            if let Some(inner) = &mut self.inner {
                // The previous pong must be consumed before a new ping can be sent. If that pong never arrived, no new
                // ping is sent and the outstanding one is awaited instead.
                let _pong = inner.poll_pong(cx);
                let _sent = inner.send_ping(Ping::opaque());
            }
            self.is_ping_pending = true;
            self.timer.as_mut().reset(now + self.timeout);
        }
    }
}
