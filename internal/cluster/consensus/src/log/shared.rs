//! Holds the state that a [`FileLog`](super::FileLog) shares with its threads.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use super::index::{Index, Location};
use super::record::{LogId, Vote};
use super::segment::SEGMENT_HEADER;
use super::space::Space;

pub(super) struct Shared {
    pub(super) memory: Mutex<Memory>,
    pub(super) space: Space,
    pub(super) appended_bytes: AtomicU64,
    pub(super) failure: OnceLock<(io::ErrorKind, String)>,
    pub(super) stopped: AtomicBool,
    pub(super) queued: AtomicU64,
    pub(super) tail: AtomicU64,
    pub(super) size: AtomicU64,
    pub(super) segments: AtomicU64,
    pub(super) reserved_bytes: AtomicU64,
    pub(super) last_sync_nanos: AtomicU64,
    pub(super) syncs: AtomicU64,
    pub(super) io_started_at: Mutex<Option<Instant>>,
}

/// The in-memory state of the log, including pending writes.
pub(super) struct Memory {
    pub(super) index: Index,
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
}

impl Shared {
    pub(super) fn memory(&self) -> MutexGuard<'_, Memory> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the newest entry that is known to be committed.
    pub(super) fn committed(&self) -> Option<LogId> {
        self.memory().committed
    }

    /// Records the first error. Every later write fails with it.
    pub(super) fn fail(&self, error: &io::Error) {
        if self.failure.set((error.kind(), error.to_string())).is_ok() {
            tracing::error!(%error, "cannot write the Raft log; rejecting all further writes");
        }
        self.stop();
    }

    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Release);
        self.space.stop();
    }

    pub(super) fn stopped(&self) -> io::Error {
        match self.failure.get() {
            Some((kind, reason)) => io::Error::new(*kind, format!("the Raft log failed earlier: {reason}")),
            None => io::Error::other("the Raft log is closed"),
        }
    }

    pub(super) fn queue_is_empty(&self) -> bool {
        self.queued.load(Ordering::Acquire) == 0
    }

    pub(super) fn record_dequeued(&self) {
        self.queued.fetch_sub(1, Ordering::AcqRel);
    }

    /// Runs a disk operation and tracks its duration, so that [`Shared::pending_io`] reveals one that hangs.
    pub(super) fn timed<T>(&self, call: impl FnOnce() -> T) -> T {
        let set = |since| *self.io_started_at.lock().unwrap_or_else(PoisonError::into_inner) = since;
        set(Some(Instant::now()));
        let result = call();
        set(None);
        result
    }

    pub(super) fn pending_io(&self) -> Duration {
        self.io_started_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn record_sync(&self, duration: Duration) {
        self.last_sync_nanos.store(duration.as_nanos() as u64, Ordering::Relaxed);
        self.syncs.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn record_written(&self, locations: &[(LogId, Location)], cache_bytes: u64, tail: u32) {
        self.tail.store(tail.into(), Ordering::Release);
        self.memory().index.mark_written(locations, cache_bytes);
    }

    pub(super) fn segments_removed(&self, count: u64) {
        self.segments.fetch_sub(count, Ordering::Relaxed);
    }

    pub(super) fn segment_started(&self, size: u64) {
        self.size.store(size, Ordering::Release);
        self.segments.fetch_add(1, Ordering::Relaxed);
        self.tail.store(SEGMENT_HEADER.into(), Ordering::Release);
    }
}
