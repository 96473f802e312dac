//! Holds the state that all connections of one thread share: tasks, counters and random numbers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::shared::Shared;
use crate::stats::WorkerStats;

/// One worker thread: a current-thread runtime with its client and upstream connections.
pub(crate) struct Worker {
    pub(crate) index: usize,
    pub(crate) shared: Arc<Shared>,
    /// Tasks of client connections, and of their streams and tunnels.
    pub(crate) clients: TaskTracker,
    /// Tasks of upstream connections.
    pub(crate) upstreams: TaskTracker,
    /// Canceled when shutdown begins.
    pub(crate) draining: CancellationToken,
    random: AtomicU64,
}

impl Worker {
    pub(crate) fn new(index: usize, shared: Arc<Shared>) -> Self {
        Worker {
            index,
            // A child token has its own lock, so the connections of different workers do not contend.
            draining: shared.stop.draining.child_token(),
            shared,
            clients: TaskTracker::new(),
            upstreams: TaskTracker::new(),
            random: AtomicU64::new(rand::random::<u64>() | 1),
        }
    }

    pub(crate) fn stats(&self) -> Option<&WorkerStats> {
        self.shared.stats.get(self.index)
    }

    /// Returns whether connections are closed after their current request. It is cheap to call for every request.
    pub(crate) fn ends_keep_alive(&self) -> bool {
        self.shared.stop.is_draining.load(Relaxed) || self.shared.keep_alive_suspensions.load(Relaxed) > 0
    }

    /// Resolves when [`Worker::ends_keep_alive`] becomes true.
    pub(crate) async fn until_keep_alive_ends(&self) {
        let Some(suspended) = self.shared.keep_alive_suspended.get(self.index).map(Notify::notified) else { return };
        if !self.ends_keep_alive() {
            self.draining.run_until_cancelled(suspended).await;
        }
    }

    /// Returns a random number. xorshift64* is good enough for load balancing, and only this worker uses the state.
    pub(crate) fn random(&self) -> u64 {
        let mut state = self.random.load(Relaxed);
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        self.random.store(state, Relaxed);
        state.wrapping_mul(0x2545_F491_4F6C_DD1D)
    }

    /// Records that a client connection has closed.
    pub(crate) fn record_closed(&self) {
        if let Some(stats) = self.stats() {
            stats.closed.fetch_add(1, Relaxed);
        }
    }
}
