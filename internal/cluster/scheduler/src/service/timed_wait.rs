//! Reads and writes the timed wait in a rollout's record: the `delay` between batches, or the monitoring of error rates
//! after the last batch.
//!
//! The record has a single field for the start of either wait, and only the reason distinguishes them. The next leader
//! may run another release, so the reason text for [`TimedWait::ErrorRate`] must not change.

use jaco_types::Rollout;

const DELAY_REASON: &str = "it is waiting for its `delay`";

/// A wait that starts when a batch ends. Times are in milliseconds since the Unix epoch.
#[derive(Debug, Clone, Copy)]
pub(super) enum TimedWait {
    /// Between two batches, until `delay` has passed.
    Delay { since_ms: u64 },
    /// After the last batch, while the routes' error rates are monitored.
    ErrorRate { since_ms: u64 },
}

impl TimedWait {
    /// Returns the wait whose start is stored in the record.
    pub(super) fn of(rollout: &Rollout) -> Option<Self> {
        let since_ms = rollout.batch_ended_at_ms?;
        let monitors_errors = rollout.reason == Rollout::ERROR_RATE_REASON;
        Some(if monitors_errors { TimedWait::ErrorRate { since_ms } } else { TimedWait::Delay { since_ms } })
    }

    /// Writes the wait's start time and reason to the record.
    pub(super) fn write_to(self, rollout: &mut Rollout) {
        let (since_ms, reason) = match self {
            TimedWait::Delay { since_ms } => (since_ms, DELAY_REASON),
            TimedWait::ErrorRate { since_ms } => (since_ms, Rollout::ERROR_RATE_REASON),
        };
        rollout.batch_ended_at_ms = Some(since_ms);
        reason.clone_into(&mut rollout.reason);
    }
}
