//! Tracks the activity of a client connection, and decides when it has been stalled or idle for too long.
//!
//! The tracking is cheap enough to update on every request, so one timer per connection is sufficient.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::client::read_batch::ReadBatch;
use crate::client::transport::Transport;
use crate::clock::Clock;
use crate::limits::Limits;

/// The current state of a client connection. Times are in microseconds of `clock`, and 0 means that the state does not
/// currently apply.
pub(crate) struct Activity {
    limits: Arc<Limits>,
    clock: Clock,
    /// Whether the connection uses HTTP/2, where bytes that arrive between requests are not necessarily the start of a
    /// request.
    multiplexed: bool,
    in_flight: AtomicU32,
    served: AtomicU32,
    idle_since: AtomicU64,
    head_since: AtomicU64,
    write_blocked_since: AtomicU64,
    awaiting_client_body_since: AtomicU64,
    awaiting_replica_read_since: AtomicU64,
    /// Whether a request body was dropped before its end.
    has_unread_body: AtomicBool,
    lingering_since: AtomicU64,
    /// Whether the stream is shutting down.
    shutting_down: AtomicBool,
    /// See [`Activity::with_shutdown_suppressed`].
    suppress_shutdown: AtomicBool,
    /// Bytes written to the client socket.
    bytes_written: AtomicU64,
}

/// What to do with a connection or stream whose timer has expired.
pub(crate) enum TimerDecision {
    /// Check again at this time.
    RecheckAt(Instant),
    /// Close it: the client is too slow or has been idle too long, or the replica is not reading the request.
    Close,
}

impl Activity {
    pub(crate) fn new(limits: Arc<Limits>, clock: Clock, multiplexed: bool) -> Self {
        let now = clock.now_micros();
        Activity {
            limits,
            clock,
            multiplexed,
            in_flight: AtomicU32::new(0),
            served: AtomicU32::new(0),
            idle_since: AtomicU64::new(now),
            head_since: AtomicU64::new(0),
            write_blocked_since: AtomicU64::new(0),
            awaiting_client_body_since: AtomicU64::new(0),
            awaiting_replica_read_since: AtomicU64::new(0),
            has_unread_body: AtomicBool::new(false),
            lingering_since: AtomicU64::new(0),
            shutting_down: AtomicBool::new(false),
            suppress_shutdown: AtomicBool::new(false),
            bytes_written: AtomicU64::new(0),
        }
    }

    /// Returns whether several requests share the connection, as in HTTP/2.
    pub(crate) fn is_multiplexed(&self) -> bool {
        self.multiplexed
    }

    /// Returns the number of bytes written to the client so far.
    pub(crate) fn bytes_sent(&self) -> u64 {
        self.bytes_written.load(Relaxed)
    }

    /// Records that a request head is complete. Returns the start time of the request.
    pub(crate) fn record_request_start(&self) -> u64 {
        self.in_flight.fetch_add(1, Relaxed);
        self.served.store(1, Relaxed);
        match self.head_since.swap(0, Relaxed) {
            0 => self.clock.now_micros(),
            since => since,
        }
    }

    pub(crate) fn record_request_end(&self, now: u64) {
        self.idle_since.store(now, Relaxed);
        self.in_flight.fetch_sub(1, Relaxed);
        self.awaiting_client_body_since.store(0, Relaxed);
        self.awaiting_replica_read_since.store(0, Relaxed);
    }

    /// Records that the client has accepted a response chunk.
    ///
    /// The last chunks may be sent after their request has ended, and the connection counts as idle only from then on.
    /// While a response makes progress, the request body may stall.
    pub(crate) fn record_response_progress(&self) {
        if self.in_flight.load(Relaxed) == 0 {
            self.idle_since.store(self.clock.now_micros(), Relaxed);
        }
        for body_since in [&self.awaiting_client_body_since, &self.awaiting_replica_read_since] {
            if body_since.load(Relaxed) != 0 {
                body_since.store(self.clock.now_micros(), Relaxed);
            }
        }
    }

    /// Records whether the ingress is waiting for the client to send more of the request body.
    pub(crate) fn set_awaiting_client_body(&self, is_waiting: bool) {
        set_since(&self.awaiting_client_body_since, is_waiting, self.clock);
    }

    /// Records whether the ingress is waiting for the replica to accept a chunk of the request body.
    pub(crate) fn set_awaiting_replica_read(&self, is_waiting: bool) {
        set_since(&self.awaiting_replica_read_since, is_waiting, self.clock);
    }

    /// Records that a request body was dropped before its end.
    pub(crate) fn record_unread_body(&self) {
        self.has_unread_body.store(true, Relaxed);
    }

    /// Returns the time since which there has been nothing to read or write, or `None` if the connection is busy.
    pub(super) fn idle_since(&self) -> Option<Instant> {
        let has_request = self.in_flight.load(Relaxed) > 0 || self.head_since.load(Relaxed) != 0;
        let has_pending_io = self.write_blocked_since.load(Relaxed) != 0 || self.has_unread_body.load(Relaxed);
        if has_request || has_pending_io || self.shutting_down.load(Relaxed) {
            return None;
        }
        Some(self.clock.instant(self.idle_since.load(Relaxed)))
    }

    /// Runs `work` with stream shutdown suppressed: a shutdown reports success but leaves the stream open.
    pub(super) fn with_shutdown_suppressed<T>(&self, work: impl FnOnce() -> T) -> T {
        self.suppress_shutdown.store(true, Relaxed);
        let result = work();
        self.suppress_shutdown.store(false, Relaxed);
        result
    }

    fn record_read(&self) {
        if !self.multiplexed && self.in_flight.load(Relaxed) == 0 && self.head_since.load(Relaxed) == 0 {
            self.head_since.store(self.clock.now_micros(), Relaxed);
        }
    }

    /// Decides whether the connection may stay open at `now`.
    pub(crate) fn decision(&self, now: Instant) -> TimerDecision {
        let limits = &self.limits;
        let mut next = now + limits.stall_timeout.min(limits.idle_timeout).min(limits.header_timeout);
        let idle = self.in_flight.load(Relaxed) == 0;
        let is_first_request = self.served.load(Relaxed) == 0;
        let head_since = self.head_since.load(Relaxed);
        let timeout = if is_first_request && !self.multiplexed { limits.header_timeout } else { limits.idle_timeout };
        let timeouts: [(bool, u64, Duration); 6] = [
            (idle && head_since == 0, self.idle_since.load(Relaxed), timeout),
            (idle, head_since, limits.header_timeout),
            (true, self.write_blocked_since.load(Relaxed), limits.stall_timeout),
            (!idle, self.awaiting_client_body_since.load(Relaxed), limits.stall_timeout),
            (!idle, self.awaiting_replica_read_since.load(Relaxed), limits.stall_timeout),
            (true, self.lingering_since.load(Relaxed), limits.header_timeout),
        ];
        for (applies, since, limit) in timeouts {
            if applies && since != 0 {
                let end = self.clock.instant(since) + limit;
                if end <= now {
                    return TimerDecision::Close;
                }
                next = next.min(end);
            }
        }
        TimerDecision::RecheckAt(next)
    }
}

pub(crate) fn set_since(since: &AtomicU64, set: bool, clock: Clock) {
    let marked = since.load(Relaxed) != 0;
    if set && !marked {
        since.store(clock.now_micros(), Relaxed);
    } else if !set && marked {
        since.store(0, Relaxed);
    }
}

/// A client socket that reports to an [`Activity`]. `prefix` holds the bytes that were read to detect the protocol.
pub(crate) struct ClientStream {
    stream: Transport,
    prefix: Bytes,
    activity: Arc<Activity>,
    /// Limits the bytes that are read at a time. Only for HTTP/2.
    batch: Option<Arc<ReadBatch>>,
}

impl ClientStream {
    pub(crate) fn new(
        stream: Transport,
        prefix: Bytes,
        activity: Arc<Activity>,
        batch: Option<Arc<ReadBatch>>,
    ) -> Self {
        if !prefix.is_empty() {
            activity.record_read();
        }
        ClientStream { stream, prefix, activity, batch }
    }

    /// Pushes bytes back, to be read again as the start of a request. The prefix is reallocated even for an empty
    /// slice, because an empty prefix still holds its old buffer.
    pub(super) fn put_back(&mut self, bytes: &[u8]) {
        self.prefix = [bytes, &self.prefix].concat().into();
        if !self.prefix.is_empty() {
            self.activity.record_read();
        }
    }

    /// Ready when the client has sent a byte, which is not consumed, or has closed the connection.
    pub(super) fn poll_next_byte(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut byte = [0];
        let mut read = ReadBuf::new(&mut byte);
        ready!(Pin::new(&mut *self).poll_read(cx, &mut read))?;
        self.put_back(read.filled());
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.prefix.has_remaining() {
            let length = self.prefix.len().min(buf.remaining());
            buf.put_slice(&self.prefix.split_to(length));
            return Poll::Ready(Ok(()));
        }
        if self.batch.as_ref().is_some_and(|batch| batch.is_full()) {
            return Poll::Pending;
        }
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        if polled.is_ready() && buf.filled().len() > before {
            self.activity.record_read();
            if let Some(batch) = &self.batch {
                batch.count(buf.filled().len() - before);
            }
        }
        polled
    }
}

impl ClientStream {
    fn record_write(&self, polled: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        set_since(&self.activity.write_blocked_since, polled.is_pending(), self.activity.clock);
        if let Poll::Ready(Ok(length)) = polled {
            self.activity.bytes_written.fetch_add(length as u64, Relaxed);
        }
        polled
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.record_write(polled)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.record_write(polled)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        // TLS has its own buffer, so the writes may succeed although the client does not read. The flush then blocks
        // instead.
        if matches!(self.stream, Transport::Tls(_)) {
            set_since(&self.activity.write_blocked_since, polled.is_pending(), self.activity.clock);
        }
        polled
    }

    /// Closes the connection. Closing a socket with unread bytes sends a reset, which may reach the client before the
    /// response (RFC 9112, 9.6). The rest of a dropped body is therefore read and discarded, until the client stops
    /// sending or the connection times out.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.activity.suppress_shutdown.load(Relaxed) {
            return Poll::Ready(Ok(()));
        }
        self.activity.shutting_down.store(true, Relaxed);
        if self.activity.lingering_since.load(Relaxed) == 0 {
            ready!(Pin::new(&mut self.stream).poll_shutdown(cx))?;
            if !self.activity.has_unread_body.load(Relaxed) {
                return Poll::Ready(Ok(()));
            }
            set_since(&self.activity.lingering_since, true, self.activity.clock);
        }
        let mut discarded = [0; 8 * 1024];
        loop {
            let mut buf = ReadBuf::new(&mut discarded);
            let read = ready!(Pin::new(&mut self.stream).poll_read(cx, &mut buf));
            if read.is_err() || buf.filled().is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}
