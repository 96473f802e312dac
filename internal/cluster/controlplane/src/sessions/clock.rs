//! Provides the clock used to measure leases, which are time-limited permissions to run exclusive replicas.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jaco_state::Clock;
use rustix::time::{ClockId, clock_gettime};

/// Time since boot, including suspend. All processes on the machine read the same value, so the watchdog process that
/// stops exclusive replicas (the guard) can use a lease's expiry without conversion.
#[derive(Debug, Clone, Copy, Default)]
pub struct BootClock;

impl Clock for BootClock {
    fn now_ms(&self) -> u64 {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        super::millis(since_epoch)
    }

    fn monotonic(&self) -> Duration {
        let now = clock_gettime(ClockId::Boottime);
        let to_unsigned = |value: i64| u64::try_from(value).unwrap_or_default();
        Duration::from_secs(to_unsigned(now.tv_sec)) + Duration::from_nanos(to_unsigned(now.tv_nsec))
    }
}
