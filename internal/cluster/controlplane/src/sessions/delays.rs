//! Computes the delays before a node's next heartbeat and before it reconnects its heartbeat stream (session). Performs
//! no I/O.

use std::time::Duration;

use super::{HEARTBEAT_INTERVAL, millis};

/// Maximum delay before reconnecting after a session that did not fail. The delay doubles with each failure, up to
/// [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// How early a timer may fire relative to its target wall-clock second, since timers do not use the wall clock.
const TIMER_TOLERANCE: Duration = Duration::from_millis(10);

/// Returns the time until the next full wall-clock second, so that the heartbeats of all nodes arrive together and one
/// Raft round confirms them. A wrong clock only costs the leader an extra round.
pub(super) fn heartbeat_delay(now_ms: u64) -> Duration {
    let until_second = HEARTBEAT_INTERVAL.saturating_sub(Duration::from_millis(now_ms % millis(HEARTBEAT_INTERVAL)));
    if until_second > TIMER_TOLERANCE { until_second } else { HEARTBEAT_INTERVAL }
}

/// Returns the backoff after this many consecutive failures. `attempt_duration` is how long the last attempt took, and
/// `jitter` is a random number from 0 to 1.
pub(super) fn reconnect_delay(failures: u32, attempt_duration: Duration, jitter: f64) -> Duration {
    let delay = INITIAL_BACKOFF.saturating_mul(1 << failures.min(8)).min(MAX_BACKOFF).mul_f64(jitter.clamp(0.0, 1.0));
    // After repeated failures, the connection timeout already counts toward the delay. A first failure can hit all
    // nodes at once, so it needs the full jitter.
    if failures > 1 { delay.saturating_sub(attempt_duration) } else { delay }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_due_at_the_next_full_second_and_not_twice_for_it() {
        let delays = [5_000, 5_001, 5_700, 5_999].map(|now_ms| heartbeat_delay(now_ms).as_millis());
        assert_eq!(delays, [1_000, 999, 300, 1_000]);
    }

    #[test]
    fn the_wait_for_a_connection_counts_as_the_wait_before_the_next_attempt() {
        let delay = |failures, took_ms| reconnect_delay(failures, Duration::from_millis(took_ms), 0.5).as_millis();
        assert_eq!([delay(0, 60_000), delay(1, 60_000)], [125, 250]);
        assert_eq!([delay(2, 0), delay(u32::MAX, 100), delay(2, 1_000)], [500, 400, 0]);
    }
}
