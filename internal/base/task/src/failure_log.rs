//! Decides when a repeated failure is logged again.

use std::time::Duration;

use tokio::time::Instant;

/// How often an unchanged failure is logged again.
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);

/// Decides which consecutive failures are logged: the first, each that differs from the previous one, and one every ten
/// minutes.
///
/// It logs nothing itself, so code outside of tasks can use it for its own repeated failures.
#[derive(Debug, Default)]
pub struct FailureLog {
    current: Option<CurrentFailure>,
}

#[derive(Debug)]
struct CurrentFailure {
    message: String,
    since: Instant,
    logged_at: Instant,
    count: u64,
}

/// The details to log with a failure, in addition to its message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailureReport {
    /// The number of consecutive occurrences of this failure, including this one.
    pub count: u64,
    /// How long the failure has persisted.
    pub duration: Duration,
}

impl FailureLog {
    /// Records a failure. Returns `Some` if it should be logged now.
    pub fn failed(&mut self, message: &str, now: Instant) -> Option<FailureReport> {
        match &mut self.current {
            Some(current) if current.message == message => {
                current.count += 1;
                if now.duration_since(current.logged_at) < REMINDER_INTERVAL {
                    return None;
                }
                current.logged_at = now;
                Some(FailureReport { count: current.count, duration: now.duration_since(current.since) })
            }
            Some(_) | None => {
                self.current =
                    Some(CurrentFailure { message: message.to_owned(), since: now, logged_at: now, count: 1 });
                Some(FailureReport { count: 1, duration: Duration::ZERO })
            }
        }
    }

    /// Records a success. Returns `Some` if it ends a series of failures, which should be logged.
    pub fn recovered(&mut self, now: Instant) -> Option<FailureReport> {
        let current = self.current.take()?;
        Some(FailureReport { count: current.count, duration: now.duration_since(current.since) })
    }
}
