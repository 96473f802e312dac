//! Formats a time for a message.

/// Formats milliseconds since the Unix epoch as RFC 3339, in UTC with second precision.
pub fn time_text(time_ms: u64) -> String {
    let time = jiff::Timestamp::from_second((time_ms / 1000).cast_signed()).unwrap_or(jiff::Timestamp::MAX);
    format!("{time:.0}")
}
