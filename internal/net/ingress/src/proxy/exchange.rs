//! Bounds the memory of one request and its response, and detects a client that does not keep up.
//!
//! A response is forwarded chunk by chunk: the next chunk is fetched from the replica only after the previous one was
//! written to the client socket. However slowly a client reads, its response therefore holds two chunks: the current
//! one, and one that was read ahead. Memory for them is reserved before the request is forwarded, along with memory for
//! the request head and the buffered part of the body.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};

use crate::client::ClientConnection;
use crate::client::activity::{TimerDecision, set_since};

/// The state of one request and its response, shared by their bodies, the chunk being sent, and the stream timer. Times
/// are in microseconds of the ingress clock, and 0 means that nothing is pending.
pub(crate) struct Exchange {
    pub(crate) client: Arc<ClientConnection>,
    reserved: AtomicUsize,
    /// Since when a response chunk has been waiting for the client to read it.
    chunk_pending_since: AtomicU64,
    /// Bytes that had been sent on the entire connection at `chunk_pending_since`.
    sent_before_chunk: AtomicU64,
    /// Since when the ingress has been waiting for more of the request body. HTTP/2 only: an HTTP/1 connection handles
    /// one request at a time, so its `Activity` tracks this.
    awaiting_client_body_since: AtomicU64,
    /// Since when the ingress has been waiting for the replica to accept a chunk of the request body. HTTP/2 only, as
    /// above.
    awaiting_replica_read_since: AtomicU64,
    /// Whether the response has started. From then on, the request body may pause, as it does in bidirectional
    /// streaming calls.
    response_started: AtomicBool,
    /// Whether this is a call to an h2c replica with a body of unknown length.
    is_streaming_call: AtomicBool,
    /// The task that is waiting to fetch the next chunk.
    waiting_task: Mutex<Option<Waker>>,
}

impl Exchange {
    pub(crate) fn begin(client: &Arc<ClientConnection>) -> Arc<Self> {
        Arc::new(Exchange {
            client: Arc::clone(client),
            reserved: AtomicUsize::new(0),
            chunk_pending_since: AtomicU64::new(0),
            sent_before_chunk: AtomicU64::new(0),
            awaiting_client_body_since: AtomicU64::new(0),
            awaiting_replica_read_since: AtomicU64::new(0),
            response_started: AtomicBool::new(false),
            is_streaming_call: AtomicBool::new(false),
            waiting_task: Mutex::new(None),
        })
    }

    /// Reserves memory for a request, given the sizes of its head and body. Returns false if the per-client or total
    /// memory limit would be exceeded.
    pub(crate) fn reserve(&self, head: usize, body: Option<u64>) -> bool {
        self.reserve_more(self.client.worker.shared.limits.memory_of(head, body))
    }

    pub(crate) fn reserve_more(&self, bytes: usize) -> bool {
        let granted = self.client.reserve(bytes);
        if granted {
            self.reserved.fetch_add(bytes, Relaxed);
        }
        granted
    }

    /// Releases memory from [`Exchange::reserve_more`] before the request ends.
    pub(crate) fn release(&self, bytes: usize) {
        self.reserved.fetch_sub(bytes, Relaxed);
        self.client.release(bytes);
    }

    /// Records whether the ingress is waiting for the client to send more of the request body.
    pub(crate) fn set_awaiting_client_body(&self, is_waiting: bool) {
        let activity = &self.client.activity;
        if activity.is_multiplexed() {
            set_since(&self.awaiting_client_body_since, is_waiting, self.client.worker.shared.clock);
        } else {
            activity.set_awaiting_client_body(is_waiting);
        }
    }

    /// Records whether the ingress is waiting for the replica to accept a chunk of the request body.
    pub(crate) fn set_awaiting_replica_read(&self, is_waiting: bool) {
        let activity = &self.client.activity;
        if activity.is_multiplexed() {
            set_since(&self.awaiting_replica_read_since, is_waiting, self.client.worker.shared.clock);
        } else {
            activity.set_awaiting_replica_read(is_waiting);
        }
    }

    pub(crate) fn mark_response_started(&self) {
        self.response_started.store(true, Relaxed);
    }

    pub(crate) fn mark_streaming_call(&self) {
        self.is_streaming_call.store(true, Relaxed);
    }

    /// Returns whether the replica may leave the request body unread for a long time, for example until the client has
    /// read more of the response.
    pub(crate) fn is_bidirectional(&self) -> bool {
        self.response_started.load(Relaxed) || self.is_streaming_call.load(Relaxed)
    }

    fn waiting_task(&self) -> MutexGuard<'_, Option<Waker>> {
        self.waiting_task.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ready when the next chunk may be fetched.
    pub(crate) fn poll_chunk_sent(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.chunk_pending_since.load(Relaxed) != 0 {
            // Check again under the lock: if the chunk is being sent right now, the waker must be registered in time to
            // be woken.
            let mut waiting_task = self.waiting_task();
            if self.chunk_pending_since.load(Relaxed) != 0 {
                *waiting_task = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
        Poll::Ready(())
    }

    /// Wraps a response chunk. The next chunk is fetched only after this one is dropped.
    pub(crate) fn track_chunk(self: &Arc<Self>, data: Bytes) -> Chunk {
        self.sent_before_chunk.store(self.client.activity.bytes_sent(), Relaxed);
        self.chunk_pending_since.store(self.client.worker.shared.clock.now_micros(), Relaxed);
        let length = data.len();
        if let Some(stats) = self.client.worker.stats() {
            stats.waiting_bytes.fetch_add(length as u64, Relaxed);
        }
        Chunk { data, tracking: Some((Arc::clone(self), length)) }
    }

    fn record_chunk_sent(&self, length: usize) {
        if let Some(stats) = self.client.worker.stats() {
            stats.waiting_bytes.fetch_sub(length as u64, Relaxed);
        }
        self.client.activity.record_response_progress();
        let mut waiting_task = self.waiting_task();
        self.chunk_pending_since.store(0, Relaxed);
        let task = waiting_task.take();
        drop(waiting_task);
        if let Some(task) = task {
            task.wake();
        }
    }

    /// Decides whether this stream may continue at `now`.
    pub(crate) fn decision(&self, now: Instant) -> TimerDecision {
        let shared = &self.client.worker.shared;
        let timeout = shared.limits.stall_timeout;
        let waited = |since: &AtomicU64| match since.load(Relaxed) {
            0 => Duration::ZERO,
            since => now.saturating_duration_since(shared.clock.instant(since)),
        };
        let upload = if self.response_started.load(Relaxed) {
            Duration::ZERO
        } else {
            waited(&self.awaiting_client_body_since).max(waited(&self.awaiting_replica_read_since))
        };
        let download = waited(&self.chunk_pending_since);
        let sent = self.client.activity.bytes_sent().saturating_sub(self.sent_before_chunk.load(Relaxed));
        if upload >= timeout || (download >= timeout && !shared.limits.is_slow_network(download, sent)) {
            return TimerDecision::Close;
        }
        // A chunk that is delayed by a slow network is checked again after another full `timeout`.
        let longest = if download < timeout { upload.max(download) } else { upload };
        TimerDecision::RecheckAt(now + timeout - longest)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.client.release(self.reserved.load(Relaxed));
    }
}

/// A response chunk that is being written to the client socket.
pub(crate) struct Chunk {
    data: Bytes,
    /// The chunk's exchange and length, or `None` for the short bodies that the ingress generates itself.
    tracking: Option<(Arc<Exchange>, usize)>,
}

impl From<Bytes> for Chunk {
    fn from(text: Bytes) -> Self {
        Chunk { data: text, tracking: None }
    }
}

impl Buf for Chunk {
    fn remaining(&self) -> usize {
        self.data.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.data.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.data.advance(count);
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if let Some((exchange, length)) = self.tracking.take() {
            exchange.record_chunk_sent(length);
        }
    }
}
