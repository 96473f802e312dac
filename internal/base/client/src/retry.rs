//! Decides whether and when to retry a failed call. Performs no I/O.

use std::time::Duration;

use jaco_types::ErrorCode;

/// How long calls are retried while there is no leader (documented as 15 s).
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// The effect of sending a call twice, which determines when it is safe to retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryMode {
    /// The call is read-only or idempotent.
    Read,
    /// The response is a stream, and the deadline applies only to starting it. The call may write.
    Stream,
    /// The call has a request ID, so the write is applied only once.
    Deduplicated,
    /// The write may be applied twice, or fail because it has already been applied.
    NotIdempotent,
}

/// Returns whether a call that failed with `code` may be retried within [`RETRY_TIMEOUT`].
pub(crate) fn is_retryable(retry_mode: RetryMode, code: ErrorCode) -> bool {
    match retry_mode {
        // The daemon returns no_leader before it does anything.
        RetryMode::Read | RetryMode::Stream | RetryMode::NotIdempotent => code == ErrorCode::NoLeader,
        RetryMode::Deduplicated => {
            matches!(code, ErrorCode::NoLeader | ErrorCode::Unreachable | ErrorCode::OutcomeUnknown)
        }
    }
}

/// Returns the backoff before retry `attempt` (from 0): 100 ms, growing by a factor of 1.5 up to one second. An
/// election takes a second or two, so a few short delays usually cover it.
pub(crate) fn backoff(attempt: u32) -> Duration {
    let millis = 100.0 * 1.5_f64.powi(attempt.min(10) as i32);
    Duration::from_millis(millis as u64).min(Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_with_a_request_id_is_retried_after_an_unknown_outcome() {
        assert!(is_retryable(RetryMode::Deduplicated, ErrorCode::OutcomeUnknown));
        assert!(!is_retryable(RetryMode::NotIdempotent, ErrorCode::OutcomeUnknown));
        assert!(!is_retryable(RetryMode::NotIdempotent, ErrorCode::Unreachable));
        for retry_mode in [RetryMode::Read, RetryMode::Stream, RetryMode::Deduplicated, RetryMode::NotIdempotent] {
            assert!(is_retryable(retry_mode, ErrorCode::NoLeader));
            assert!(!is_retryable(retry_mode, ErrorCode::ValidationFailed));
            assert!(!is_retryable(retry_mode, ErrorCode::QuorumLost));
        }
    }

    #[test]
    fn backoff_is_capped_at_one_second() {
        assert_eq!(backoff(0), Duration::from_millis(100));
        assert!(backoff(1) > backoff(0));
        assert_eq!(backoff(50), Duration::from_secs(1));
    }
}
