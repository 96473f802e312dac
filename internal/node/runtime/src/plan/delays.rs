//! Computes the exponential backoff after failures. Does no I/O.

/// The maximum delay before a pull, creation or other step is retried, in milliseconds.
const MAX_BACKOFF_MS: u64 = 60_000;
/// The maximum delay before a failed container is restarted, in milliseconds.
const MAX_RESTART_DELAY_MS: u64 = 300_000;

/// Returns the delay in milliseconds after this many consecutive failed steps: 1, 2, 4 … 60 s.
pub fn backoff(failures: u32) -> u64 {
    exponential(failures, MAX_BACKOFF_MS)
}

/// Returns the delay in milliseconds after this many consecutive container failures: 1, 2, 4 … 300 s.
pub fn restart_delay(failures: u32) -> u64 {
    exponential(failures, MAX_RESTART_DELAY_MS)
}

fn exponential(failures: u32, max: u64) -> u64 {
    1_000_u64.checked_shl(failures.saturating_sub(1).min(16)).unwrap_or(max).min(max)
}
