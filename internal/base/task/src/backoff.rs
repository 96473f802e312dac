//! Computes how long a failed task waits before its next attempt.

use std::sync::Arc;
use std::time::Duration;

/// A source of numbers in `0.0..1.0` that randomize retry delays.
pub(crate) type Jitter = Arc<dyn Fn() -> f64 + Send + Sync>;

/// Exponential backoff: the delay doubles with each consecutive failure, up to a maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub initial: Duration,
    /// The maximum delay.
    pub max: Duration,
}

impl Backoff {
    /// Creates a backoff that grows from `initial` to `max`.
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Backoff { initial, max }
    }

    /// Returns the delay after this many consecutive failures: between half of the exponential value and all of it.
    ///
    /// `jitter` is a number in `0.0..1.0` that randomizes half of the delay, so that tasks that failed together do not
    /// all retry together ("equal jitter" in the AWS architecture blog's comparison of exponential backoffs). The delay
    /// is zero if there was no failure.
    pub fn delay(&self, failures: u32, jitter: f64) -> Duration {
        if failures == 0 {
            return Duration::ZERO;
        }
        let doublings = (failures - 1).min(31);
        let full = self.initial.saturating_mul(1_u32 << doublings).min(self.max);
        let half = full / 2;
        half + half.mul_f64(jitter.clamp(0.0, 1.0))
    }
}

impl Default for Backoff {
    /// Half a second to thirty seconds.
    fn default() -> Self {
        Backoff::new(Duration::from_millis(500), Duration::from_secs(30))
    }
}
