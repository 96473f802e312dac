//! Computes the delays before a node's next heartbeat and next session. Performs no I/O.

use std::time::Duration;

use super::{HEARTBEAT_INTERVAL, millis};

/// Maximum delay before the next session if the last one did not fail. It doubles with each failure, up to
/// [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// A timer may fire this much before the full second that it was set for, since timers do not use the wall clock.
const TIMER_TOLERANCE: Duration = Duration::from_millis(10);

/// Returns the time until the next full wall-clock second, so that the heartbeats of all nodes arrive together and one
/// Raft round confirms them. A wrong clock only costs the leader an extra round.
pub(super) fn until_heartbeat(now_ms: u64) -> Duration {
    let until_second = HEARTBEAT_INTERVAL.saturating_sub(Duration::from_millis(now_ms % millis(HEARTBEAT_INTERVAL)));
    if until_second > TIMER_TOLERANCE { until_second } else { HEARTBEAT_INTERVAL }
}

/// Returns the backoff after this many consecutive failures. `took` is the duration of the last attempt, and `jitter` a
/// random number from 0 to 1.
pub(super) fn until_session(failures: u32, took: Duration, jitter: f64) -> Duration {
    let wait = INITIAL_BACKOFF.saturating_mul(1 << failures.min(8)).min(MAX_BACKOFF).mul_f64(jitter.clamp(0.0, 1.0));
    // A disconnected node has already waited for its connection timeout. Healthy sessions, in contrast, end on all
    // nodes at once and need the full jitter.
    if failures > 1 { wait.saturating_sub(took) } else { wait }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_due_at_the_next_full_second_and_not_twice_for_it() {
        let delays = [5_000, 5_001, 5_700, 5_999].map(|now_ms| until_heartbeat(now_ms).as_millis());
        assert_eq!(delays, [1_000, 999, 300, 1_000]);
    }

    #[test]
    fn the_wait_for_a_connection_counts_as_the_wait_before_the_next_attempt() {
        let wait = |failures, took_ms| until_session(failures, Duration::from_millis(took_ms), 0.5).as_millis();
        assert_eq!([wait(0, 60_000), wait(1, 60_000)], [125, 250]);
        assert_eq!([wait(2, 0), wait(u32::MAX, 100), wait(2, 1_000)], [500, 400, 0]);
    }
}
