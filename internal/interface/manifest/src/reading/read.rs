//! Parses typed values from fields.
//!
//! Each function reports an invalid value and returns `None`. A missing value also returns `None`, but is not reported.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::NetworkName;

use super::report::{Field, Report, shorten};
use super::scalar::{parse_bool, parse_cpus, parse_duration, parse_integer, parse_size};
use crate::Value;

/// Parses a string. A number or boolean is taken as written. An empty string is treated as missing, because an unset
/// variable produces one.
pub(crate) fn text(report: &mut Report<'_>, field: &Field<'_>) -> Option<String> {
    if field.is_null() {
        return None;
    }
    match field.scalar() {
        Some(scalar) if scalar.text.is_empty() => None,
        Some(scalar) if scalar.text.contains('\0') => {
            report.invalid(field, "must not contain a NUL byte");
            None
        }
        Some(scalar) => Some(scalar.text.clone()),
        None => {
            report.wrong_type(field, "a string");
            None
        }
    }
}

/// Parses a scalar with `parse`. `expected` describes the expected value in the error message.
pub(crate) fn parsed<T>(
    report: &mut Report<'_>,
    field: &Field<'_>,
    parse: fn(&str) -> Option<T>,
    expected: &str,
) -> Option<T> {
    let text = text(report, field)?;
    let value = parse(&text);
    if value.is_none() {
        report.wrong_type(field, expected);
    }
    value
}

/// Parses a boolean.
pub(crate) fn boolean(report: &mut Report<'_>, field: &Field<'_>) -> Option<bool> {
    parsed(report, field, parse_bool, "true or false")
}

/// Parses a size in bytes.
pub(crate) fn size(report: &mut Report<'_>, field: &Field<'_>) -> Option<u64> {
    parsed(report, field, parse_size, "a size such as 64m or 1.5g")
}

/// Parses a duration.
pub(crate) fn duration(report: &mut Report<'_>, field: &Field<'_>) -> Option<Duration> {
    parsed(report, field, parse_duration, "a duration with a unit, such as 30s or 1m30s")
}

/// Parses a CPU count into nano-CPUs.
pub(crate) fn cpus(report: &mut Report<'_>, field: &Field<'_>) -> Option<u64> {
    parsed(report, field, parse_cpus, "a number of CPUs such as 0.5 or 2")
}

/// Parses an integer within an inclusive range.
pub(crate) fn integer(report: &mut Report<'_>, field: &Field<'_>, min: i64, max: i64) -> Option<i64> {
    let value = parsed(report, field, parse_integer, "an integer")?;
    if (min..=max).contains(&value) {
        return Some(value);
    }
    let range = if max == i64::MAX { format!("at least {min}") } else { format!("between {min} and {max}") };
    report.invalid(field, format!("must be {range}, not {value}"));
    None
}

/// Parses a non-negative integer.
pub(crate) fn unsigned(report: &mut Report<'_>, field: &Field<'_>) -> Option<u64> {
    integer(report, field, 0, i64::MAX).and_then(|n| u64::try_from(n).ok())
}

/// Parses a list of strings and skips empty items. With `allow_scalar`, a single string is accepted as a one-item list.
pub(crate) fn texts<'a>(report: &mut Report<'_>, field: &Field<'a>, allow_scalar: bool) -> Vec<(Field<'a>, String)> {
    let fields = match &field.node.value {
        Value::Scalar(_) if allow_scalar => vec![field.clone()],
        Value::Scalar(_) | Value::List(_) | Value::Map(_) => report.items(field),
    };
    fields.into_iter().filter_map(|item| text(report, &item).map(|text| (item, text))).collect()
}

/// Like [`texts`], but returns only the strings.
pub(crate) fn strings(report: &mut Report<'_>, field: &Field<'_>, allow_scalar: bool) -> Vec<String> {
    texts(report, field, allow_scalar).into_iter().map(|(_, text)| text).collect()
}

/// Like [`strings`], but removes duplicates.
pub(crate) fn distinct(report: &mut Report<'_>, field: &Field<'_>, allow_scalar: bool) -> Vec<String> {
    let mut list: Vec<String> = Vec::new();
    for text in strings(report, field, allow_scalar) {
        if !list.contains(&text) {
            list.push(text);
        }
    }
    list
}

/// Parses a mapping or a list of `key=value` entries. A key without a value maps to `None`. If a key appears twice, the
/// last entry takes precedence.
pub(crate) fn pairs(report: &mut Report<'_>, field: &Field<'_>) -> BTreeMap<String, Option<String>> {
    let mut pairs = BTreeMap::new();
    if matches!(field.node.value, Value::Map(_)) {
        for entry in report.entries(field) {
            let child = field.child(entry);
            if let Some(value) = pair_value(report, &child) {
                insert(report, &child, &mut pairs, &entry.key, value);
            }
        }
        return pairs;
    }
    for (item, text) in texts(report, field, false) {
        let (key, value) = match text.split_once('=') {
            Some((key, value)) => (key, Some(value.to_owned())),
            None => (text.as_str(), None),
        };
        insert(report, &item, &mut pairs, key, value);
    }
    pairs
}

/// Returns the value of a mapping entry, or `Some(None)` if it is null. Reports a list or mapping and returns `None`.
fn pair_value(report: &mut Report<'_>, field: &Field<'_>) -> Option<Option<String>> {
    match field.scalar() {
        _ if field.is_null() => Some(None),
        Some(scalar) => Some(Some(scalar.text.clone())),
        None => {
            report.wrong_type(field, "a string, number, boolean or null");
            None
        }
    }
}

fn insert(
    report: &mut Report<'_>,
    field: &Field<'_>,
    pairs: &mut BTreeMap<String, Option<String>>,
    key: &str,
    value: Option<String>,
) {
    if key.trim().is_empty() {
        report.invalid(field, "missing name before `=`");
    } else if key.contains('\0') || value.as_ref().is_some_and(|v| v.contains('\0')) {
        report.invalid(field, format!("`{}` must not contain a NUL byte", shorten(key)));
    } else {
        pairs.insert(key.to_owned(), value);
    }
}

/// Like [`pairs`], but a key without a value maps to an empty string.
pub(crate) fn string_map(report: &mut Report<'_>, field: &Field<'_>) -> BTreeMap<String, String> {
    pairs(report, field).into_iter().map(|(key, value)| (key, value.unwrap_or_default())).collect()
}

/// Parses a value that must be one of `words`.
pub(crate) fn word(report: &mut Report<'_>, field: &Field<'_>, words: &[&'static str]) -> Option<&'static str> {
    let value = text(report, field)?;
    let found = words.iter().copied().find(|word| *word == value);
    if found.is_none() {
        report.wrong_type(field, &format!("one of {}", words.join(", ")));
    }
    found
}

/// Returns the item of `variants` whose name matches the value.
pub(crate) fn variant<T: Copy, const N: usize>(
    report: &mut Report<'_>,
    field: &Field<'_>,
    variants: [T; N],
    name_of: fn(T) -> &'static str,
) -> Option<T> {
    let value = word(report, field, &variants.map(name_of))?;
    variants.into_iter().find(|variant| name_of(*variant) == value)
}

/// Returns whether a container path is absolute, and reports an error if it is not.
pub(crate) fn check_container_path(report: &mut Report<'_>, field: &Field<'_>, path: &str) -> bool {
    let is_absolute = path.starts_with('/');
    if !is_absolute {
        report.invalid(field, format!("the container path must be absolute, not {:?}", shorten(path)));
    }
    is_absolute
}

/// Parses a network name. `_default` is an alias for the implicit `default` network.
pub(crate) fn network_name(report: &mut Report<'_>, field: &Field<'_>, name: &str) -> Option<NetworkName> {
    let name = if name == "_default" { "default" } else { name };
    match NetworkName::new(name) {
        Ok(name) => Some(name),
        Err(problem) => {
            report.invalid(field, problem.to_string());
            None
        }
    }
}

/// Parses `command` or `entrypoint`, as a list or a string. An empty value clears the image's default.
pub(crate) fn command(report: &mut Report<'_>, field: &Field<'_>) -> Option<Vec<String>> {
    if field.is_null() {
        return None;
    }
    if let Some(line) = field.scalar() {
        // Unlike a shell, Docker Compose treats `\'` inside single quotes as an escaped quote.
        let split = |text: &str| super::scalar::split_words(text);
        return match split(&line.text).or_else(|problem| split(&line.text.replace("\\'", "'\\''")).map_err(|_| problem))
        {
            Ok(words) => {
                let is_shell_operator = |word: &&str| matches!(*word, "&&" | "||" | "|" | ";");
                if let Some(operator) = words
                    .iter()
                    .map(String::as_str)
                    .find(is_shell_operator)
                    .filter(|operator| line.text.contains(&format!(" {operator} ")))
                {
                    let message = format!(
                        "the command does not run in a shell, so `{operator}` is passed as an argument (Docker Compose \
                         ends the command there); wrap it in `sh -c '…'`"
                    );
                    report.warn("command.operator", field, message);
                }
                Some(words)
            }
            Err(problem) => {
                report.invalid(field, format!("invalid command: {problem}"));
                None
            }
        };
    }
    let mut words = Vec::new();
    for item in report.items(field) {
        match item.scalar() {
            Some(word) if !item.is_null() => words.push(word.text.clone()),
            Some(_) | None => report.wrong_type(&item, "a string"),
        }
    }
    Some(words)
}

/// Parses an unsigned 32-bit integer.
pub(crate) fn count(report: &mut Report<'_>, field: &Field<'_>) -> Option<u32> {
    integer(report, field, 0, u32::MAX.into()).and_then(|number| u32::try_from(number).ok())
}

/// Parses a service or job name.
pub(crate) fn service_name(report: &mut Report<'_>, field: &Field<'_>) -> Option<jaco_types::ServiceName> {
    jaco_types::ServiceName::new(text(report, field)?)
        .map_err(|problem| report.invalid(field, problem.to_string()))
        .ok()
}

/// Parses a duration of at least one second.
pub(crate) fn long_duration(report: &mut Report<'_>, field: &Field<'_>) -> Option<Duration> {
    parsed(
        report,
        field,
        |text| parse_duration(text).filter(|time| time.as_secs() >= 1),
        "a duration of at least 1s, such as 30s or 5m",
    )
}
