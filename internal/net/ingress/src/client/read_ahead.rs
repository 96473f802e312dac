//! Accounts for the memory of the request bodies that one HTTP/2 connection buffers for replicas.
//!
//! The flow control windows are large, so that uploads are fast over high-latency links. Each upload reserves only
//! [`UPLOAD_BYTES`]. A connection that buffers more borrows from a node-wide pool, and is not read while that pool is
//! exhausted.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use crate::client::ClientConnection;
use crate::client::admission::Budget;
use crate::client::http2_body::BodyHandle;
use crate::limits::UPLOAD_BYTES;
use crate::proxy::exchange::Exchange;

/// Memory is borrowed in steps of this size, so that ordinary uploads rarely update the shared memory counters.
const STEP_BYTES: usize = 512 * 1024;

/// Maximum number of uploads per connection that may each buffer [`UPLOAD_BYTES`] without borrowing from the pool.
const MAX_COUNTED_UPLOADS: usize = 16;

pub(super) struct ReadAhead {
    client: Arc<ClientConnection>,
    uploads: Vec<(BodyHandle, Weak<Exchange>)>,
    /// Bytes buffered for [bidirectional](Exchange::is_bidirectional) requests.
    bidirectional_bytes: usize,
    /// The connection's share of the pool.
    pool_usage: Budget,
    /// Bytes borrowed from the pool.
    borrowed: usize,
    /// Bytes reserved from the client's request memory.
    reserved: usize,
}

impl ReadAhead {
    pub(super) fn new(client: Arc<ClientConnection>) -> Self {
        ReadAhead {
            client,
            uploads: Vec::new(),
            bidirectional_bytes: 0,
            pool_usage: Budget::default(),
            borrowed: 0,
            reserved: 0,
        }
    }

    pub(super) fn add(&mut self, upload: BodyHandle, exchange: &Arc<Exchange>) {
        self.uploads.push((upload, Arc::downgrade(exchange)));
    }

    /// Returns the bytes buffered for bidirectional requests, rounded down to whole steps.
    pub(super) fn bidirectional_bytes(&self) -> usize {
        self.bidirectional_bytes / STEP_BYTES * STEP_BYTES
    }

    /// Collects the frames that have arrived. Ready when memory is reserved for all buffered bytes, so that more may be
    /// read.
    pub(super) fn poll_reserved(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut bytes = 0;
        self.bidirectional_bytes = 0;
        self.uploads.retain(|(upload, exchange)| {
            let Some(buffered) = upload.collect() else { return false };
            bytes += buffered;
            if exchange.upgrade().is_some_and(|exchange| exchange.is_bidirectional()) {
                self.bidirectional_bytes += buffered;
            }
            true
        });
        let needed = bytes.saturating_sub(self.uploads.len().min(MAX_COUNTED_UPLOADS) * UPLOAD_BYTES);
        // Keep one more step than needed, so that small changes do not update the shared memory counters every time.
        self.shrink_to(if needed == 0 { 0 } else { needed.next_multiple_of(STEP_BYTES) + STEP_BYTES });
        if needed > 0 {
            self.uploads.iter().for_each(|(upload, _)| upload.wake_on_read(cx.waker()));
        }
        if self.reserve(needed) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Reserves memory for `needed` bytes. A bidirectional request must not wait for the pool: the client's window
    /// updates for the response would remain unread, so the replica would never read the body. It uses the client's own
    /// memory budget instead.
    fn reserve(&mut self, needed: usize) -> bool {
        let shared = &self.client.worker.shared;
        // There is no per-connection limit here, because the flow control window already sets one.
        let max = (shared.limits.read_ahead, usize::MAX);
        while self.borrowed + self.reserved < needed {
            if shared.read_ahead.reserve(&self.pool_usage, STEP_BYTES, max) {
                self.borrowed += STEP_BYTES;
            } else if self.bidirectional_bytes > 0 && self.client.reserve(STEP_BYTES) {
                self.reserved += STEP_BYTES;
            } else {
                return false;
            }
        }
        true
    }

    /// Releases the memory above `bytes`. The client's memory is released first, because its other requests need it.
    fn shrink_to(&mut self, bytes: usize) {
        let surplus = (self.borrowed + self.reserved).saturating_sub(bytes);
        if surplus == 0 {
            return;
        }
        let from_client = surplus.min(self.reserved);
        self.reserved -= from_client;
        self.client.release(from_client);
        self.borrowed -= surplus - from_client;
        self.client.worker.shared.read_ahead.release(&self.pool_usage, surplus - from_client);
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
