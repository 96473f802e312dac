//! Provides the time through a trait, so that tests and the simulation can control it.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A source of time.
///
/// Wall time is for timestamps that users read. Deadlines, leases and grace periods use only [`Clock::monotonic`],
/// because wall time may jump.
pub trait Clock: Send + Sync + 'static {
    /// Returns the wall time in milliseconds since the Unix epoch. It may jump in either direction.
    fn now_ms(&self) -> u64;

    /// Returns the time since an arbitrary starting point. It never decreases.
    fn monotonic(&self) -> Duration;
}

/// The system clocks.
#[derive(Debug, Clone)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts now.
    pub fn new() -> Self {
        SystemClock { start: Instant::now() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        SystemClock::new()
    }
}

impl Clock for SystemClock {
    fn now_ms(&self) -> u64 {
        // A time before 1970 counts as 1970. Cluster time never moves backward, so it stands still until the clock is
        // corrected.
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}
