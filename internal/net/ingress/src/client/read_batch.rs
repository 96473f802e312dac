//! Limits how much the HTTP/2 library reads from a client at a time.
//!
//! Otherwise it would read everything that has arrived, and each frame would retain the entire buffer that it was read
//! into. The connection drains those frames between batches.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A batch ends after this many bytes. Even as tiny frames, they occupy only a fraction of a megabyte in the library.
const BATCH_BYTES: usize = 8 * 1024;

/// Counts the bytes of the current batch. Shared by a connection and its socket.
#[derive(Default)]
pub(crate) struct ReadBatch(AtomicUsize);

impl ReadBatch {
    /// Returns whether the batch has ended. If so, the socket stays pending without waking any task, and the connection
    /// must begin the next batch and read again.
    pub(crate) fn is_full(&self) -> bool {
        self.0.load(Relaxed) >= BATCH_BYTES
    }

    pub(crate) fn has_read(&self) -> bool {
        self.0.load(Relaxed) > 0
    }

    pub(crate) fn count(&self, bytes: usize) {
        self.0.fetch_add(bytes, Relaxed);
    }

    pub(crate) fn begin(&self) {
        self.0.store(0, Relaxed);
    }

    pub(crate) fn end(&self) {
        self.0.store(BATCH_BYTES, Relaxed);
    }
}
