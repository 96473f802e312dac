//! Parses the `Retry-After` header.

use std::num::IntErrorKind;
use std::time::{Duration, SystemTime};

use http::HeaderMap;
use http::header::{DATE, RETRY_AFTER};

/// The longest `Retry-After` that is honored: the window of Docker Hub's pull rate limit.
const MAX_RETRY_DELAY: Duration = Duration::from_hours(6);

/// Returns the requested delay, which is at least one second. A date is compared with the response's `Date` header, if
/// present.
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    let date = |name| httpdate::parse_http_date(headers.get(name)?.to_str().ok()?).ok();
    let delay = match headers.get(RETRY_AFTER)?.to_str().ok()?.parse::<u64>() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(error) if *error.kind() == IntErrorKind::PosOverflow => MAX_RETRY_DELAY,
        Err(_) => date(RETRY_AFTER)?.duration_since(date(DATE).unwrap_or(now)).unwrap_or_default(),
    };
    Some(delay.clamp(Duration::from_secs(1), MAX_RETRY_DELAY))
}
