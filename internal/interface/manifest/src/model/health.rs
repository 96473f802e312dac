//! Parses `healthcheck`.

use std::time::Duration;

use jaco_types::{HealthTest, Healthcheck};

use crate::reading::report::{Field, Report};
use crate::reading::{keys, read};

/// Parses a health check. `None` keeps the image's health check unchanged.
pub(crate) fn read(report: &mut Report<'_>, field: &Field<'_>) -> Option<Healthcheck> {
    let mut check = Healthcheck::default();
    let mut disable = false;
    for (key, value) in report.supported_fields(field, &keys::HEALTHCHECK) {
        match key {
            "disable" => disable = read::boolean(report, &value).unwrap_or_default(),
            "test" => check.test = test(report, &value),
            "interval" => check.interval = duration(report, &value),
            "timeout" => check.timeout = duration(report, &value),
            "start_period" => check.start_period = duration(report, &value),
            "start_interval" => check.start_interval = duration(report, &value),
            "retries" => {
                check.retries = read::integer(report, &value, 0, i64::from(u32::MAX)).and_then(|n| n.try_into().ok());
            }
            other => report.invalid(&value, format!("no parser for key `{other}`")),
        }
    }
    if disable {
        return Some(Healthcheck { test: HealthTest::None, ..Healthcheck::default() });
    }
    (check != Healthcheck::default()).then_some(check)
}

/// Parses a duration that Docker accepts: zero, or at least 1 ms.
fn duration(report: &mut Report<'_>, field: &Field<'_>) -> Option<Duration> {
    let duration = read::duration(report, field)?;
    if !duration.is_zero() && duration < Duration::from_millis(1) {
        report.invalid(field, "must be at least 1ms");
        return None;
    }
    Some(duration)
}

fn test(report: &mut Report<'_>, field: &Field<'_>) -> HealthTest {
    if let Some(scalar) = field.scalar() {
        return match scalar.text.trim() {
            _ if field.is_null() => HealthTest::Image,
            "" => HealthTest::Image,
            "NONE" => HealthTest::None,
            _ => HealthTest::Shell(scalar.text.clone()),
        };
    }
    let mut words = Vec::new();
    for item in report.items(field) {
        match item.scalar() {
            Some(word) if !item.is_null() => words.push(word.text.clone()),
            Some(_) | None => report.wrong_type(&item, "a string"),
        }
    }
    match words.split_first() {
        None => HealthTest::Image,
        Some((first, _)) if first == "NONE" => HealthTest::None,
        Some((first, rest)) if first == "CMD" && !rest.is_empty() => HealthTest::Command(rest.to_vec()),
        Some((first, [line])) if first == "CMD-SHELL" => HealthTest::Shell(line.clone()),
        // As in Docker, the words after the command string are passed to the shell as arguments.
        Some((first, rest)) if first == "CMD-SHELL" && !rest.is_empty() => {
            HealthTest::Command(["/bin/sh", "-c"].into_iter().map(str::to_owned).chain(rest.iter().cloned()).collect())
        }
        Some(_) => {
            report.invalid(field, "must be NONE, or CMD or CMD-SHELL followed by a command");
            HealthTest::Image
        }
    }
}
