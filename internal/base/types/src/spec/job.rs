//! Defines jobs and computes their scheduled run times.
//!
//! A job is stored as a service without replicas, so that its secrets, files and permissions are handled like those of
//! any service.

use std::time::Duration;

use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use serde::{Deserialize, Serialize};

use super::serde_help::nanos;
use crate::ServiceName;

/// When a job runs, and for how long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobSpec {
    /// The service whose settings the job copied, if it is not a compose service itself.
    pub copy_of: Option<ServiceName>,
    /// Whether the job must succeed before the rollouts of an update start.
    pub pre_deploy: bool,
    /// When the job runs.
    pub schedule: Option<Schedule>,
    /// What happens if a run is due while another is active.
    pub concurrency: Concurrency,
    /// A run fails this long after it was due.
    #[serde(with = "nanos")]
    pub deadline: Option<Duration>,
    /// The number of finished runs that are kept with their logs.
    pub history: u32,
}

impl Default for JobSpec {
    fn default() -> Self {
        JobSpec {
            copy_of: None,
            pre_deploy: false,
            schedule: None,
            concurrency: Concurrency::Forbid,
            deadline: None,
            history: 3,
        }
    }
}

impl JobSpec {
    /// Maximum number of active runs of a job.
    pub const MAX_ACTIVE_RUNS: usize = 10;
    /// Maximum value of `history`.
    pub const MAX_HISTORY: u32 = 20;
}

/// What happens if a run is due while another is active.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Concurrency {
    /// The new run is skipped.
    Forbid,
    /// Both run.
    Allow,
    /// The old run is stopped first.
    Replace,
}

/// A cron schedule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Five fields as in a crontab, or a shorthand such as `@daily`.
    pub cron: String,
    /// A time zone name such as `Europe/Berlin`.
    pub time_zone: String,
}

/// Why a schedule has no next run time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs)]
pub enum ScheduleError {
    #[error(
        "a schedule must be a cron expression with five fields (minute 0-59, hour 0-23, day 1-31, month 1-12, \
         weekday 0-7), such as \"30 3 * * 1-5\", or a shorthand such as @daily; a job runs once a minute at most"
    )]
    Pattern,
    #[error("unknown time zone; use a name such as UTC or Europe/Berlin")]
    TimeZone,
    #[error("the schedule never fires, because that date does not exist")]
    Never,
}

impl Schedule {
    const MAX_BYTES: usize = 256;

    /// Returns the first scheduled time after `time_ms`. Both are milliseconds since the Unix epoch.
    pub fn next_after(&self, time_ms: u64) -> Result<u64, ScheduleError> {
        // As in cron, a time that a list or range specifies counts as a fixed time: the job runs exactly once for it,
        // even in an hour that daylight saving time skips or repeats.
        let parser = CronParser::builder()
            .seconds(Seconds::Disallowed)
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .build();
        if !self.cron.is_ascii() || self.cron.len() > Self::MAX_BYTES {
            return Err(ScheduleError::Pattern);
        }
        let cron = parser.parse(&self.cron).map_err(|_| ScheduleError::Pattern)?;
        let zone = TimeZone::get(&self.time_zone).map_err(|_| ScheduleError::TimeZone)?;
        let from = Timestamp::from_second((time_ms / 1000).cast_signed()).map_err(|_| ScheduleError::Never)?;
        let next =
            cron.find_next_occurrence(&ZonedDateTime::new(from, zone), false).map_err(|_| ScheduleError::Never)?;
        u64::try_from(next.timestamp().as_millisecond()).map_err(|_| ScheduleError::Never)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daily_job_runs_once_a_day_also_when_its_hour_is_skipped_or_repeated() {
        const NEW_YEAR_2027: u64 = 1_798_761_600_000;
        const HOUR: u64 = 3_600_000;
        let schedule = Schedule { cron: "30 2 * * *".into(), time_zone: "Europe/Berlin".into() };
        let times: Vec<u64> = std::iter::successors(Some(NEW_YEAR_2027), |time| schedule.next_after(*time + 700).ok())
            .skip(1)
            .take(366)
            .collect();
        assert_eq!(times[0], NEW_YEAR_2027 + HOUR * 3 / 2);
        assert_eq!(times[180], NEW_YEAR_2027 + 180 * 24 * HOUR + HOUR / 2);
        assert!(times.windows(2).all(|pair| (23 * HOUR..=25 * HOUR).contains(&(pair[1] - pair[0]))));
    }

    #[test]
    fn each_time_of_a_list_runs_once_on_the_days_when_the_clocks_change() {
        let schedule = Schedule { cron: "30 2,14 * * *".into(), time_zone: "Europe/Berlin".into() };
        // Noon before the last Sundays of March and of October 2027.
        for noon in [1_806_148_800_000, 1_824_897_600_000] {
            let times = std::iter::successors(Some(noon), |time| schedule.next_after(*time).ok()).skip(1);
            assert_eq!(times.take_while(|time| *time < noon + 46 * 3_600_000).count(), 4, "{noon}");
        }
    }

    #[test]
    fn the_next_time_is_never_in_the_past_during_a_repeated_hour() {
        const AUTUMN_2027: u64 = 1_824_940_800_000;
        for cron in ["30 2 * * *", "30 2,14 * * *", "*/10 * * * *"] {
            let schedule = Schedule { cron: cron.into(), time_zone: "Europe/Berlin".into() };
            for time in (0..180).map(|minute| AUTUMN_2027 + minute * 60_000) {
                assert!(schedule.next_after(time).unwrap() > time, "{cron} at {time}");
            }
        }
    }
}
