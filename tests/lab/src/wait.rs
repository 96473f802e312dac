//! Polls for conditions outside this process, with a timeout instead of a fixed sleep.

use std::time::{Duration, Instant};

const MIN_POLL_INTERVAL: Duration = Duration::from_millis(50);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Sleeps briefly between two checks of a condition.
pub fn pause() {
    sleep(MIN_POLL_INTERVAL);
}

#[allow(clippy::disallowed_methods)] // No event signals these conditions, and every caller has a condition and a timeout.
fn sleep(time: Duration) {
    std::thread::sleep(time);
}

/// Calls `check` until it succeeds. On timeout, fails with the last error that `check` returned.
pub fn eventually<T>(timeout: Duration, what: &str, mut check: impl FnMut() -> Result<T, String>) -> anyhow::Result<T> {
    let begin = Instant::now();
    let end = begin + timeout;
    loop {
        match check() {
            Ok(found) => return Ok(found),
            Err(last) if Instant::now() > end => {
                anyhow::bail!("{what}: not within {timeout:?}; last: {last}")
            }
            Err(_) => {
                // Most checks start a process. Back off, so that a long wait does not take CPU from the system under
                // test.
                let backoff = (begin.elapsed() / 4).min(MAX_POLL_INTERVAL);
                // A long sleep must not give the system under test more time than the timeout allows.
                let left = end.saturating_duration_since(Instant::now());
                sleep(backoff.min(left).max(MIN_POLL_INTERVAL));
            }
        }
    }
}
