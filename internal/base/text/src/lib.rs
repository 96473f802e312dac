//! Formats and parses human-readable times, numbers and names, so that the CLI and the dashboard are consistent.

mod order;
mod time;

pub use order::natural;
pub use time::{age, duration, now_ms, parse_duration, parse_time, timestamp, timestamp_seconds};

/// Formats a rate or a time with few digits. A few errors per day must not be rounded to zero.
pub fn number(value: f32) -> String {
    match value {
        ..=0.0 => "0".to_owned(),
        ..0.01 => "<0.01".to_owned(),
        ..10.0 => format!("{value:.2}"),
        _ => format!("{value:.0}"),
    }
}

/// Parses a JSON field filter, such as `http.status=500`, into its path and value. An error shows the expected format.
pub fn parse_field(text: &str) -> Result<(&str, &str), &'static str> {
    let (path, value) =
        text.split_once('=').filter(|(path, _)| !path.is_empty()).ok_or("expected KEY=VALUE, such as level=error")?;
    if path.ends_with(['!', '<', '>']) {
        return Err("field filters support only equality, such as level=error");
    }
    Ok((path, value))
}
