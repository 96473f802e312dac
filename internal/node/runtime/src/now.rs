//! Captures the time of one reconcile pass on the wall clock and the monotonic clock.

use std::time::Duration;

/// The time on both clocks, in milliseconds. Docker's timestamps use the wall clock, and deadlines use the monotonic
/// clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// The wall clock, since the Unix epoch.
    pub wall_ms: u64,
    /// The monotonic clock, since an arbitrary start.
    pub mono_ms: u64,
}

impl Now {
    /// Returns the monotonic time after this delay, in milliseconds.
    pub(crate) fn after(self, delay: Duration) -> u64 {
        self.mono_ms.saturating_add(u64::try_from(delay.as_millis()).unwrap_or(u64::MAX))
    }
}

/// Measures the time since a wall clock timestamp, unaffected by later changes to the wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Stopwatch {
    /// The elapsed time at the monotonic time `at_ms`.
    offset_ms: u64,
    at_ms: u64,
}

impl Stopwatch {
    /// Starts measuring from `wall_ms`. A timestamp in the future means that the clock was set back; the absolute
    /// difference is used, so that no timer waits for the clock to catch up.
    pub(crate) fn since(wall_ms: u64, now: Now) -> Self {
        Stopwatch { offset_ms: now.wall_ms.abs_diff(wall_ms), at_ms: now.mono_ms }
    }

    pub(crate) fn elapsed_ms(self, now: Now) -> u64 {
        self.offset_ms.saturating_add(now.mono_ms.saturating_sub(self.at_ms))
    }
}
