//! Parses durations; formats times and lines; sorts names as people do.

use std::cmp::Ordering;
use std::time::{Duration, SystemTime};

use console::measure_text_width;

/// Parses `300ms 30s 5m 1h30m 7d` and decimals such as `1.5h`. A bare number is refused, except 0.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a duration: write it like 300ms, 30s, 5m or 1h30m");
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    let mut rest = text;
    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit() && c != '.').ok_or_else(wrong)?;
        let (number, tail) = rest.split_at(digits);
        let letters = tail.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(tail.len());
        let (unit, next) = tail.split_at(letters);
        let seconds = match unit {
            "ms" => 0.001,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            "d" => 86_400.0,
            _ => return Err(wrong()),
        };
        let number: f64 = number.parse().map_err(|_| wrong())?;
        let part = Duration::try_from_secs_f64(number * seconds).map_err(|_| wrong())?;
        total = total.checked_add(part).ok_or_else(wrong)?;
        rest = next;
    }
    if text.is_empty() { Err(wrong()) } else { Ok(total) }
}

/// Parses a time or an age, and returns milliseconds since the Unix epoch.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let wrong =
        || "write a time like \"2026-12-29 14:05\" (UTC) or 2026-12-29T15:05+01:00, or an age like 2h".to_owned();
    if let Ok(age) = parse_duration(text.trim_end_matches(" ago")) {
        return Ok(now_ms().saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));
    }
    let in_utc = |_| jiff::tz::TimeZone::UTC.to_timestamp(text.parse()?);
    let time = text.parse::<jiff::Timestamp>().or_else(in_utc).map_err(|_| wrong())?;
    time.as_millisecond().try_into().map_err(|_| wrong())
}

/// A duration for people: `1h30m`, `45s`, `300ms`.
pub fn duration(length: Duration) -> String {
    let seconds = length.as_secs();
    if seconds == 0 {
        return format!("{}ms", length.as_millis());
    }
    let parts = [(seconds / 3600, "h"), (seconds / 60 % 60, "m"), (seconds % 60, "s")];
    parts.iter().filter(|(number, _)| *number > 0).map(|(number, unit)| format!("{number}{unit}")).collect()
}

/// An age in one or two units: `45s`, `12m`, `3h12m`, `5d3h`, `40d`.
pub fn age(length: Duration) -> String {
    let seconds = length.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m"),
        (0, _, 0) => format!("{hours}h"),
        (0, _, _) => format!("{hours}h{minutes}m"),
        (1..=9, 1.., _) => format!("{days}d{hours}h"),
        (_, _, _) => format!("{days}d"),
    }
}

/// The last millisecond of the year 9999. RFC 3339 has no form for later times.
const LAST_MILLISECOND: u64 = 253_402_300_799_999;

/// The present time, from which ages are counted: milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |passed| u64::try_from(passed.as_millis()).unwrap_or(u64::MAX))
}

/// RFC 3339 in UTC, with milliseconds when there are any. A time beyond the year 9999 is given as that year's end.
pub fn timestamp(ms: u64) -> String {
    let at = SystemTime::UNIX_EPOCH + Duration::from_millis(ms.min(LAST_MILLISECOND));
    if ms.is_multiple_of(1000) {
        humantime::format_rfc3339_seconds(at).to_string()
    } else {
        humantime::format_rfc3339_millis(at).to_string()
    }
}

/// The same without milliseconds, for tables.
pub fn timestamp_seconds(ms: u64) -> String {
    timestamp(ms - ms % 1000)
}

/// A digest in lower-case hexadecimal.
pub fn hex(digest: &[u8]) -> String {
    digest.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A text from another program as one printable line. Line ends and control characters become spaces, so that no
/// message can move the cursor or forge another line.
pub fn one_line(text: &str) -> String {
    text.split(|c: char| c.is_control()).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(" ")
}

/// A line of a container's output for a terminal. Colours stay; other control characters are removed,
/// so that the output cannot control the terminal.
pub fn only_colours(line: &str) -> String {
    let mut shown = String::with_capacity(line.len());
    let mut rest = line;
    while let Some(at) = rest.find(|c: char| c.is_control() && c != '\t') {
        let (before, after) = rest.split_at(at);
        let (colour, tail) = after.split_at(colour_length(after).unwrap_or_default());
        shown.push_str(before);
        shown.push_str(colour);
        let mut tail = tail.chars();
        if colour.is_empty() {
            tail.next();
        }
        rest = tail.as_str();
    }
    shown.push_str(rest);
    shown
}

/// Length in bytes of the sequence for a colour or style (`ESC [ 1 ; 31 m`) with which a text begins.
fn colour_length(text: &str) -> Option<usize> {
    let codes = text.strip_prefix("\x1b[")?;
    let end = codes.find(|c: char| !(c.is_ascii_digit() || matches!(c, ';' | ':')))?;
    codes.get(end..)?.starts_with('m').then_some("\x1b[".len() + end + 1)
}

/// A part of a name that is compared as a whole.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Piece<'t> {
    /// The number of digits, and the digits without leading zeros. So a longer number is greater.
    Number(usize, &'t str),
    Text(&'t str),
}

/// The order in which people count: `web-2` before `web-10`.
pub fn natural(left: &str, right: &str) -> Ordering {
    pieces(left).cmp(pieces(right)).then_with(|| left.cmp(right))
}

fn pieces(mut rest: &str) -> impl Iterator<Item = Piece<'_>> {
    std::iter::from_fn(move || {
        let is_number = rest.chars().next()?.is_ascii_digit();
        let (piece, after) = rest.split_at(rest.find(|c: char| c.is_ascii_digit() != is_number).unwrap_or(rest.len()));
        rest = after;
        let digits = piece.trim_start_matches('0');
        Some(if is_number { Piece::Number(digits.len(), digits) } else { Piece::Text(piece) })
    })
}

/// Breaks a line into lines that are no longer than `width`, between words where that is possible.
pub fn wrap(line: &str, width: usize) -> Vec<String> {
    let width = width.max(1);
    let mut lines = vec![String::new()];
    let mut used = 0;
    for word in line.split_inclusive(' ') {
        let length = measure_text_width(word.trim_end());
        if used > 0 && used + length > width {
            lines.push(String::new());
            used = 0;
        }
        for c in word.chars() {
            let length = measure_text_width(c.encode_utf8(&mut [0; 4]));
            // A blank at the end of a line needs no room.
            if used + length > width && c != ' ' {
                lines.push(String::new());
                used = 0;
            }
            used += length;
            if let Some(last) = lines.last_mut() {
                last.push(c);
            }
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_in_the_order_that_people_count_in() {
        let mut names =
            ["web-10", "web-2", "db-1", "web-02", "web", "web-2-a", "web-99999999999999999999999", "9", "10"];
        names.sort_by(|a, b| natural(a, b));
        assert_eq!(
            names,
            ["9", "10", "db-1", "web", "web-02", "web-2", "web-2-a", "web-10", "web-99999999999999999999999"]
        );
    }

    #[test]
    fn ages_have_two_units_at_most() {
        let cases = [(0, "0s"), (59, "59s"), (60, "1m"), (3_599, "59m"), (3_600, "1h"), (11_520, "3h12m")];
        let days = [(86_400, "1d"), (442_800, "5d3h"), (950_000, "10d"), (8_640_000, "100d")];
        for (seconds, text) in cases.into_iter().chain(days) {
            assert_eq!(age(Duration::from_secs(seconds)), text);
        }
    }

    #[test]
    fn long_lines_break_between_words_and_lose_nothing() {
        assert_eq!(wrap("one two three", 7), ["one two", "three"]);
        assert_eq!(wrap("one", 7), ["one"]);
        assert_eq!(wrap("", 7), [""]);
        assert_eq!(wrap("a 0123456789 b", 4), ["a", "0123", "4567", "89 b"]);
        assert_eq!(wrap("ab", 0), ["a", "b"]);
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
    fn a_containers_output_may_colour_the_terminal_but_not_control_it() {
        for (line, expected) in [
            ("plain\ttext – ü", "plain\ttext – ü"),
            ("\x1b[1;31mred\x1b[0m \x1b[m", "\x1b[1;31mred\x1b[0m \x1b[m"),
            ("\x1b[2J\x1b[1;1Hgone\r\n", "[2J[1;1Hgone"),
            ("\x1b]52;c;ZXZpbA==\x07 \u{9b}31m \x1b", "]52;c;ZXZpbA== 31m "),
            ("\x1b\x1b[31m", "\x1b[31m"),
        ] {
            assert_eq!(only_colours(line), expected, "{line:?}");
        }
    }

    #[test]
    fn timestamps_are_rfc_3339_in_utc() {
        assert_eq!(timestamp(1_700_000_000_000), "2023-11-14T22:13:20Z");
        assert_eq!(timestamp(1_700_000_000_123), "2023-11-14T22:13:20.123Z");
        assert_eq!(timestamp_seconds(1_700_000_000_123), "2023-11-14T22:13:20Z");
        assert_eq!(timestamp(u64::MAX), "9999-12-31T23:59:59.999Z");
    }

    #[test]
    fn nothing_foreign_moves_the_cursor() {
        assert_eq!(one_line("a\nb\x1b[2Jc"), "a b [2Jc");
    }

    #[test]
    fn a_time_is_in_utc_unless_it_says_otherwise() {
        for text in ["2027-01-01 00:05", "2027-01-01T00:05:00Z", "2027-01-01T01:05+01:00", "2027-01-01 00:05:00"] {
            assert_eq!(parse_time(text), Ok(1_798_761_900_000), "{text}");
        }
        assert!((now_ms() - 7_200_000).abs_diff(parse_time("2h ago").unwrap()) < 60_000);
        assert!(["14:05", "yesterday", "1960-01-01", ""].iter().all(|text| parse_time(text).is_err()));
    }
}
