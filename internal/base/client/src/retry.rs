//! Decides whether and when to retry a failed call. Performs no I/O.

use std::time::Duration;

use jaco_types::ErrorCode;

/// How long calls are retried while there is no leader (documented as 15 s).
pub(crate) const PATIENCE: Duration = Duration::from_secs(15);

/// The effect of sending a call twice, which determines when it is safe to retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The call is read-only or idempotent.
    Read,
    /// The response is a stream, and the deadline applies only to starting it. The call may write.
    Stream,
    /// The call has a request ID, so the write is applied only once.
    Deduplicated,
    /// The write may be applied twice, or fail because it has already been applied.
    NotIdempotent,
}

/// Returns whether a call that failed with `code` may be retried within [`PATIENCE`].
pub(crate) fn is_worth_repeating(repeat: Repeat, code: ErrorCode) -> bool {
    match repeat {
        // The daemon returns no_leader before it does anything.
        Repeat::Read | Repeat::Stream | Repeat::NotIdempotent => code == ErrorCode::NoLeader,
        Repeat::Deduplicated => {
            matches!(code, ErrorCode::NoLeader | ErrorCode::Unreachable | ErrorCode::OutcomeUnknown)
        }
    }
}

/// Returns the backoff before retry `attempt` (from 0): 100 ms, growing by a factor of 1.5 up to one second. An
/// election takes a second or two, so a few short delays usually cover it.
pub(crate) fn pause(attempt: u32) -> Duration {
    let millis = 100.0 * 1.5_f64.powi(attempt.min(10) as i32);
    Duration::from_millis(millis as u64).min(Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_with_an_id_is_sent_again_when_its_outcome_is_unknown() {
        assert!(is_worth_repeating(Repeat::Deduplicated, ErrorCode::OutcomeUnknown));
        assert!(!is_worth_repeating(Repeat::NotIdempotent, ErrorCode::OutcomeUnknown));
        assert!(!is_worth_repeating(Repeat::NotIdempotent, ErrorCode::Unreachable));
        for repeat in [Repeat::Read, Repeat::Stream, Repeat::Deduplicated, Repeat::NotIdempotent] {
            assert!(is_worth_repeating(repeat, ErrorCode::NoLeader));
            assert!(!is_worth_repeating(repeat, ErrorCode::ValidationFailed));
            assert!(!is_worth_repeating(repeat, ErrorCode::QuorumLost));
        }
    }

    #[test]
    fn pauses_grow_to_a_second() {
        assert_eq!(pause(0), Duration::from_millis(100));
        assert!(pause(1) > pause(0));
        assert_eq!(pause(50), Duration::from_secs(1));
    }
}
