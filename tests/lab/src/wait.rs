//! Waits for conditions outside this process, with a deadline and never for a fixed time.

use std::time::{Duration, Instant};

const SHORTEST_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(300);

/// A short pause between two checks of a condition.
pub fn pause() {
    sleep(SHORTEST_PAUSE);
}

#[allow(clippy::disallowed_methods)] // No event reports such conditions; every use has a condition and a deadline.
fn sleep(time: Duration) {
    std::thread::sleep(time);
}

/// Calls `look` until it succeeds. After the deadline it fails with the last error of `look`.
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
                // Most looks start a program. In a long wait they would take the processor from the product, so the pauses grow.
                let grown = (begin.elapsed() / 4).min(LONGEST_PAUSE);
                // A long pause must not give the product more time than the deadline does.
                let left = end.saturating_duration_since(Instant::now());
                sleep(grown.min(left).max(SHORTEST_PAUSE));
            }
        }
    }
}
