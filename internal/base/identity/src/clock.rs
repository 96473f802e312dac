//! Provides the wall clock used to check certificate validity, so that tests can replace it.

use std::time::{SystemTime, UNIX_EPOCH};

/// A source of wall time.
///
/// Every `Fn() -> u64` implements it, so that callers can pass clocks of their own types.
pub trait WallClock: Send + Sync + 'static {
    /// Returns the milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;
}

impl<F: Fn() -> u64 + Send + Sync + 'static> WallClock for F {
    fn now_ms(&self) -> u64 {
        self()
    }
}

/// The system clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemWallClock;

impl WallClock for SystemWallClock {
    fn now_ms(&self) -> u64 {
        // A clock before 1970 counts as 1970. No certificate is valid then, so nothing is trusted until the clock is corrected.
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
    }
}
