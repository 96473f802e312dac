//! Waits until a condition holds.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How long to wait for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Polls a condition until it holds. Panics with `what` after 20 s.
#[allow(clippy::panic)] // Only tests call it.
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let end = Instant::now() + WAIT_TIMEOUT;
    while !holds().await {
        assert!(Instant::now() < end, "{what}: not within {WAIT_TIMEOUT:?}");
        sleep(Duration::from_millis(5)).await;
    }
}
