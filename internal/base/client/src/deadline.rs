//! Provides the deadline that bounds all network activity of a command, including retries.

use std::time::Duration;

use tokio::time::Instant;

/// The instant at which a call times out. Calls that run until they are cancelled have none.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    at: Option<Instant>,
    timeout: Duration,
}

impl Deadline {
    /// Returns a deadline that expires `timeout` from now.
    pub fn after(timeout: Duration) -> Self {
        Deadline { at: Instant::now().checked_add(timeout), timeout }
    }

    /// Returns a deadline that never expires.
    pub fn none() -> Self {
        Deadline { at: None, timeout: Duration::MAX }
    }

    /// Returns the original timeout.
    pub fn timeout(self) -> Duration {
        self.timeout
    }

    /// Returns the expiry instant, or `None` if there is no deadline.
    pub fn at(self) -> Option<Instant> {
        self.at
    }

    /// Returns the remaining time: zero after expiry, `None` if there is no deadline.
    pub fn remaining(self) -> Option<Duration> {
        self.at.map(|at| at.saturating_duration_since(Instant::now()))
    }

    /// Returns whether the deadline has passed.
    pub fn has_passed(self) -> bool {
        self.remaining().is_some_and(|remaining| remaining.is_zero())
    }

    /// Runs the future until the deadline. On timeout, drops the future and returns `None`.
    pub async fn limit<F: Future>(self, future: F) -> Option<F::Output> {
        match self.at {
            Some(at) => tokio::time::timeout_at(at, future).await.ok(),
            None => Some(future.await),
        }
    }
}
