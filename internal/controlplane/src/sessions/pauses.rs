//! Decides when a node sends its next heartbeat, and when it opens its next session. Pure.

use std::time::Duration;

use super::{HEARTBEAT, millis};

/// A timer may end this long before the full second that it was set for, since the wall clock is another clock.
const EARLY: Duration = Duration::from_millis(10);

/// The time until the next full second of the wall clock. So the heartbeats of all nodes arrive together, and one round of raft confirms
/// them. A wrong clock only costs the leader a further round.
pub(super) fn until_heartbeat(now_ms: u64) -> Duration {
    let until_second = HEARTBEAT.saturating_sub(Duration::from_millis(now_ms % millis(HEARTBEAT)));
    if until_second > EARLY { until_second } else { HEARTBEAT }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_is_due_at_the_next_full_second_and_not_twice_for_it() {
        let pauses = [5_000, 5_001, 5_700, 5_999].map(|now_ms| until_heartbeat(now_ms).as_millis());
        assert_eq!(pauses, [1_000, 999, 300, 1_000]);
    }
}
