//! Detects response timeouts on an ordered stream.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

/// Tracks the requests on one stream that are still waiting for a response.
pub(crate) struct ResponseDeadline {
    timeout: Duration,
    pending: Mutex<Pending>,
    request_sent: Notify,
}

struct Pending {
    requests: u64,
    /// When the wait for the next response started.
    since: Instant,
}

impl ResponseDeadline {
    pub(crate) fn new(timeout: Duration) -> Self {
        let pending = Mutex::new(Pending { requests: 0, since: Instant::now() });
        ResponseDeadline { timeout, pending, request_sent: Notify::new() }
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts a request that was sent.
    pub(crate) fn request_sent(&self) {
        let mut pending = self.lock();
        if pending.requests == 0 {
            pending.since = Instant::now();
        }
        pending.requests += 1;
        drop(pending);
        self.request_sent.notify_one();
    }

    /// Counts a received response, and restarts the timeout for the next one.
    pub(crate) fn response_received(&self) {
        let mut pending = self.lock();
        pending.requests = pending.requests.saturating_sub(1);
        pending.since = Instant::now();
    }

    /// Resolves when a response has timed out.
    pub(crate) async fn exceeded(&self) {
        loop {
            let due = {
                let pending = self.lock();
                (pending.requests > 0).then(|| pending.since + self.timeout)
            };
            match due {
                Some(due) if due <= Instant::now() => return,
                Some(due) => tokio::time::sleep_until(due).await,
                None => self.request_sent.notified().await,
            }
        }
    }
}
