//! Polls for conditions outside this process, with a timeout instead of a fixed sleep.

use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(300);

/// Sleeps briefly between two checks of a condition.
pub fn pause() {
    sleep(SHORTEST_PAUSE);
}

#[allow(clippy::disallowed_methods)] // No event signals these conditions, and every caller has a condition and a timeout.
fn sleep(time: Duration) {
    std::thread::sleep(time);
}

/// Calls `check` until it succeeds. On timeout, fails with the last error that `check` returned.
pub fn eventually<T>(deadline: Duration, what: &str, mut look: impl FnMut() -> Result<T, String>) -> anyhow::Result<T> {
    let begin = Instant::now();
    let end = begin + deadline;
    loop {
        match look() {
            Ok(found) => return Ok(found),
            Err(last) if Instant::now() > end => {
                anyhow::bail!("{what}: not within {deadline:?}; last: {last}")
            }
            Err(_) => {
                // Most checks start a process. Back off, so that a long wait does not take CPU from the system under
                // test.
                let grown = (begin.elapsed() / 4).min(LONGEST_PAUSE);
                // A long sleep must not give the system under test more time than the timeout allows.
                let left = end.saturating_duration_since(Instant::now());
                sleep(grown.min(left).max(SHORTEST_PAUSE));
            }
        }
    }
}
