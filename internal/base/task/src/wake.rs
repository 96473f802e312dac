//! Wakes control loops when something has changed.

use std::sync::{Arc, Mutex, PoisonError};

use futures_util::FutureExt;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Wakes one control loop. Every task that holds a clone can trigger another run.
///
/// It is created before the loop, so that two loops can wake each other. Any number of notifications before the loop's
/// next run result in a single run. Each `Wake` belongs to one loop.
#[derive(Debug, Clone, Default)]
pub struct Wake {
    inner: Arc<Inner>,
}

#[derive(Debug, Default)]
struct Inner {
    notify: Notify,
    /// The time of the oldest notification that no run has handled yet.
    since: Mutex<Option<Instant>>,
}

impl Wake {
    /// Creates a `Wake` with no pending notification.
    pub fn new() -> Self {
        Wake::default()
    }

    /// Triggers another run of the loop. Never blocks, and is cheap enough to call for every event.
    pub fn notify(&self) {
        {
            let mut since = self.inner.since.lock().unwrap_or_else(PoisonError::into_inner);
            if since.is_none() {
                *since = Some(Instant::now());
            }
        }
        self.inner.notify.notify_one();
    }

    /// Completes when a notification is pending.
    pub(crate) async fn notified(&self) {
        self.inner.notify.notified().await;
    }

    /// Returns the time of the oldest pending notification.
    pub(crate) fn pending_since(&self) -> Option<Instant> {
        *self.inner.since.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Marks all notifications so far as handled by the run that is starting, and returns the time of the oldest.
    ///
    /// `notify` is cleared before `since`. A notification between these two steps causes an unnecessary run at worst,
    /// and is never lost.
    pub(crate) fn take_pending(&self) -> Option<Instant> {
        let _ = self.inner.notify.notified().now_or_never();
        self.inner.since.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}
