//! Parses and formats times and durations.

use std::time::{Duration, SystemTime};

/// Parses `300ms 30s 5m 1h30m 7d` and decimals such as `1.5h`. A number without a unit is rejected, except 0.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let invalid = || format!("{text:?} is not a duration; use a value such as 300ms, 30s, 5m or 1h30m");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut rest = text;
    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(invalid)?;
        let (number, tail) = rest.split_at(digits);
        let letters = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, next) = tail.split_at(letters);
        let seconds = match unit {
            "ms" => 0.001,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86_400.0,
            _ => return Err(invalid()),
        };
        let number: f64 = number.parse().map_err(|_| invalid())?;
        let part = Duration::try_from_secs_f64(number * seconds).map_err(|_| invalid())?;
        total = total.checked_add(part).ok_or_else(invalid)?;
        rest = next;
    }
    if text.is_empty() { Err(invalid()) } else { Ok(total) }
}

/// Parses a time or an age, and returns milliseconds since the Unix epoch.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let invalid = || {
        "expected a time such as \"2026-12-29 14:05\" (UTC) or 2026-12-29T15:05+01:00, or an age such as 2h".to_owned()
    };
    if let Ok(age) = parse_duration(text.trim_end_matches(" ago")) {
        return Ok(now_ms().saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));
    }
    let in_utc = |_| jiff::tz::TimeZone::UTC.to_timestamp(text.parse()?);
    let time = text.parse::<jiff::Timestamp>().or_else(in_utc).map_err(|_| invalid())?;
    time.as_millisecond().try_into().map_err(|_| invalid())
}

/// Formats a duration: `1h30m`, `45s`, `300ms`.
pub fn duration(length: Duration) -> String {
    let seconds = length.as_secs();
    if seconds == 0 {
        return format!("{}ms", length.as_millis());
    }
    let parts = [(seconds / 3600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    parts.iter().filter(|(number, _)| *number > 0).map(|(number, unit)| format!("{number}{unit}")).collect()
}

/// Formats an age with one or two units: `45s`, `12m`, `3h12m`, `5d3h`, `40d`.
pub fn age(length: Duration) -> String {
    let seconds = length.as_secs();
    let days = seconds / 86_400;
    let hours = seconds / 3600 % 24;
    let minutes = seconds / 60 % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m"),
        (0, _, 0) => format!("{hours}h"),
        (0, _, _) => format!("{hours}h{minutes}m"),
        (1..=9, 1.., _) => format!("{days}d{hours}h"),
        (_, _, _) => format!("{days}d"),
    }
}

/// The last millisecond of the year 9999. RFC 3339 cannot represent later times.
const MAX_TIMESTAMP_MS: u64 = 253_402_300_799_999;

/// Returns the current time in milliseconds since the Unix epoch. Ages are measured against it.
pub fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |elapsed| u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX))
}

/// Formats a time as RFC 3339 in UTC, with milliseconds if they are nonzero. A time after the year 9999 is clamped to
/// the end of that year.
pub fn timestamp(ms: u64) -> String {
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(ms.min(MAX_TIMESTAMP_MS));
    if ms.is_multiple_of(1000) {
        humantime::format_rfc3339_seconds(at).to_string()
    } else {
        humantime::format_rfc3339_millis(at).to_string()
    }
}

/// Like [`timestamp`], but without milliseconds, for tables.
pub fn timestamp_seconds(ms: u64) -> String {
    timestamp(ms - ms % 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_have_two_units_at_most() {
        let cases = [(0, "0s"), (59, "59s"), (60, "1m"), (3_599, "59m"), (3_600, "1h"), (11_520, "3h12m")];
        let days = [(86_400, "1d"), (442_800, "5d3h"), (950_000, "10d"), (8_640_000, "100d")];
        for (seconds, text) in cases.into_iter().chain(days) {
            assert_eq!(age(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn durations_parse() {
        let cases = [
            ("300ms", 300),
            ("30s", 30_000),
            ("5m", 300_000),
            ("1h30m", 5_400_000),
            ("1.5s", 1_500),
            ("7d", 604_800_000),
            ("0", 0),
        ];
        for (text, millis) in cases {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "5", "s", "5x", "-5s", "1..2s", "5 m", "99999999999999999999h", "1h30", "µ"] {
            assert!(parse_duration(text).is_err(), "{text:?} was accepted");
        }
    }

    #[test]
    fn durations_print() {
        assert_eq!(duration(Duration::from_secs(5400)), "1h30m");
        assert_eq!(duration(Duration::from_secs(45)), "45s");
        assert_eq!(duration(Duration::from_millis(300)), "300ms");
    }

    #[test]
    fn timestamps_are_rfc_3339_in_utc() {
        assert_eq!(timestamp(1_700_000_000_000), "2023-11-14T22:13:20Z");
        assert_eq!(timestamp(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        assert_eq!(timestamp_seconds(1_700_000_000_123), "2023-11-14T22:13:20Z");
        assert_eq!(timestamp(u64::MAX), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn a_time_is_in_utc_unless_it_says_otherwise() {
        for text in ["2027-01-01 00:05", "2027-01-01T00:05:00Z", "2027-01-01T01:05+01:00", "2027-01-01 00:05:00"] {
            assert_eq!(parse_time(text), Ok(1_798_761_900_000), "{text}");
        }
        assert!((now_ms() - 7_200_000).abs_diff(parse_time("2h ago").unwrap()) < 60_000);
        assert!(["14:05", "yesterday", "1960-01-01", ""].iter().all(|text| parse_time(text).is_err()));
    }

    #[test]
    fn fuzz_times() {
        jaco_fuzz::fuzz(["1h30m1.5s300ms", "7d ago", "2027-01-01T01:05+01:00", "2027-01-01 00:05"], |data| {
            if let Ok(ms) = parse_time(&String::from_utf8_lossy(data)) {
                assert_eq!(parse_time(&timestamp(ms)), Ok(ms));
            }
        });
    }
}
