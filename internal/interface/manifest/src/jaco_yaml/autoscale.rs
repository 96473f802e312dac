//! Parses a service's `autoscale` settings in `jaco.yaml`.

use jaco_types::Autoscale;

use super::key;
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, Report};

static AUTOSCALE: Table = Table {
    scope: "jaco.autoscale",
    keys: &[
        key("min"),
        key("max"),
        key("cpu"),
        key("memory"),
        key("requests_per_second"),
        key("scale_up_after"),
        key("scale_down_after"),
    ],
};

pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> Autoscale {
    let mut settings = Autoscale { max: 0, ..Autoscale::default() };
    let mut has_target = false;
    for (key, value) in report.supported_fields(field, &AUTOSCALE) {
        has_target |= matches!(key, "cpu" | "memory" | "requests_per_second") && !value.is_unset();
        let mut window = |default| read::long_duration(report, &value).map_or(default, |time| time.as_millis() as u64);
        match key {
            "scale_up_after" => settings.scale_up_after_ms = window(settings.scale_up_after_ms),
            "scale_down_after" => settings.scale_down_after_ms = window(settings.scale_down_after_ms),
            "min" => settings.min = read::count(report, &value).unwrap_or(1),
            "max" => settings.max = read::count(report, &value).unwrap_or(0),
            "cpu" => settings.cpu = percent(report, &value),
            "memory" => settings.memory = percent(report, &value),
            _ => {
                settings.requests_per_second = read::integer(report, &value, 1, u32::MAX.into()).map(|rate| rate as u32)
            }
        }
    }
    let Autoscale { min, max, .. } = settings;
    if max == 0 {
        report.invalid(field, "`max` is required and must be at least 1");
    } else if min > max {
        report.invalid(field, format!("`min` ({min}) must not be greater than `max` ({max})"));
    } else if !has_target && max > min.max(1) {
        report.invalid(field, "a scaling target is required; set `cpu`, `memory` or `requests_per_second`");
    }
    settings
}

fn percent(report: &mut Report<'_>, field: &Field<'_>) -> Option<u32> {
    let percent = read::text(report, field)?
        .trim_end_matches(['%', ' '])
        .parse()
        .ok()
        .filter(|percent| (1..=10_000).contains(percent));
    if percent.is_none() {
        report.wrong_type(field, "an integer percentage such as 50");
    }
    percent
}
