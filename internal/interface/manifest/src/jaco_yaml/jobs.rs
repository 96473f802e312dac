//! Parses the `jobs` section of `jaco.yaml`.

use std::time::Duration;

use jaco_types::{Concurrency, JobSpec, Schedule, ScheduleError, ServiceName};

use super::key;
use crate::reading::keys::Table;
use crate::reading::read;
use crate::reading::report::{Field, FieldPosition, Report};

/// Maximum number of jobs per deployment.
const MAX_JOBS: usize = 64;
/// Default deadline of a `pre_deploy` job, so that a hung migration cannot block a release forever.
const DEFAULT_PRE_DEPLOY_TIMEOUT: Duration = Duration::from_hours(1);
/// Start time for validating schedules, in the year 4970. The search for the next run ends in 5000, so a schedule that
/// never fires is detected quickly.
const VALIDATION_START_MS: u64 = 94_670_000_000_000;

/// An entry of `jobs`.
#[derive(Debug, Clone)]
pub(crate) struct JobEntry {
    pub(crate) name: ServiceName,
    /// The command that overrides the service's command.
    pub(crate) command: Option<Vec<String>>,
    pub(crate) spec: JobSpec,
    pub(crate) position: FieldPosition,
}

static JOB: Table = Table {
    scope: "jaco.jobs",
    keys: &[
        key("name"),
        key("service"),
        key("command"),
        key("pre_deploy"),
        key("schedule"),
        key("time_zone"),
        key("concurrency"),
        key("deadline"),
        key("history"),
    ],
};

pub(super) fn read(report: &mut Report<'_>, field: &Field<'_>) -> Vec<JobEntry> {
    let items = report.items(field);
    if items.len() > MAX_JOBS {
        report.deployment_too_large(field, "jobs", MAX_JOBS);
    }
    items.iter().take(MAX_JOBS).filter_map(|item| job(report, item)).collect()
}

fn job(report: &mut Report<'_>, field: &Field<'_>) -> Option<JobEntry> {
    let mut name = None;
    let mut command = None;
    let mut cron = None;
    let mut zone = None;
    let mut spec = JobSpec::default();
    for (key, value) in report.supported_fields(field, &JOB) {
        match key {
            "name" => name = read::service_name(report, &value),
            "service" => spec.copy_of = read::service_name(report, &value),
            "command" => command = read::command(report, &value),
            "pre_deploy" => spec.pre_deploy = read::boolean(report, &value).unwrap_or_default(),
            "schedule" => cron = Some(value),
            "time_zone" => zone = Some(value),
            "deadline" => spec.deadline = read::long_duration(report, &value),
            "history" => {
                spec.history = read::integer(report, &value, 1, JobSpec::MAX_HISTORY.into())
                    .map_or(spec.history, |count| count as u32)
            }
            _ => {
                spec.concurrency = match read::word(report, &value, &["forbid", "allow", "replace"]) {
                    Some("allow") => Concurrency::Allow,
                    Some("replace") => Concurrency::Replace,
                    Some(_) | None => Concurrency::Forbid,
                }
            }
        }
    }
    let problems = [
        (name.is_none(), "the job requires a valid `name`"),
        (
            spec.pre_deploy && (cron.is_some() || spec.concurrency != Concurrency::Forbid),
            "a `pre_deploy` job cannot set `schedule` or `concurrency`",
        ),
        (zone.is_some() && cron.is_none(), "`time_zone` requires `schedule`"),
        (spec.copy_of.is_some() && command.is_none(), "a job with `service` requires a `command`"),
    ];
    problems.into_iter().filter(|(applies, _)| *applies).for_each(|(_, text)| report.invalid(field, text));
    spec.schedule = cron.and_then(|cron| schedule(report, &cron, zone.as_ref()));
    spec.deadline = spec.deadline.or(spec.pre_deploy.then_some(DEFAULT_PRE_DEPLOY_TIMEOUT));
    Some(JobEntry { name: name?, command, spec, position: field.position() })
}

pub(super) fn schedule(report: &mut Report<'_>, cron: &Field<'_>, zone: Option<&Field<'_>>) -> Option<Schedule> {
    let time_zone = zone.and_then(|zone| read::text(report, zone)).unwrap_or_else(|| "UTC".to_owned());
    let schedule = Schedule { cron: read::text(report, cron)?, time_zone };
    if let Err(error) = schedule.next_after(VALIDATION_START_MS) {
        let invalid_field = if error == ScheduleError::TimeZone { zone.unwrap_or(cron) } else { cron };
        report.invalid(invalid_field, error.to_string());
    }
    Some(schedule)
}
