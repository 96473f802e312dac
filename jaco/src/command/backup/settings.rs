//! Implements `backup configure`, `status`, `pause` and `resume`, which show and change the backup schedules.

use std::time::Duration;

use clap::{ArgGroup, Args};
use jaco_proto::v1::{BackupSchedule, BackupStatusRequest, ChangeBackupsRequest};

use crate::command::NORMAL_TIMEOUT;
use crate::command::volume::backup::parse_limit;
use crate::confirmation::confirm;
use crate::failure::Failure;
use crate::invocation::Invocation;
use crate::text::parse_duration;
use crate::view::repository_status::RepositoryStatus;

/// Arguments of `backup configure`.
#[derive(Debug, Args)]
#[command(arg_required_else_help = true, group(ArgGroup::new("when").args(["every", "at", "cron", "off"])))]
#[command(group(ArgGroup::new("zoned").args(["every", "at", "cron", "verify"]).multiple(true)))]
pub(super) struct Arguments {
    /// Deployment to configure [default: the whole cluster].
    deployment: Option<String>,
    /// Back up at this interval, such as 15m or 6h.
    #[arg(long, value_name = "DURATION", value_parser = interval_to_cron)]
    every: Option<String>,
    /// Back up daily at this time.
    #[arg(long, value_name = "HH:MM", value_parser = time_to_cron)]
    at: Option<String>,
    /// Back up on a cron schedule, such as "0 2,14 * * 1-5".
    #[arg(long, value_name = "SCHEDULE")]
    cron: Option<String>,
    /// Disable scheduled backups.
    #[arg(long)]
    off: bool,
    /// Time zone for the schedules set by this command.
    #[arg(long, value_name = "ZONE", default_value = "UTC", requires = "zoned")]
    time_zone: String,
    /// Keep all backups within this time of the newest (initially 2d).
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep_within: Option<Duration>,
    /// Number of daily backups to keep (initially 14).
    #[arg(long, value_name = "N")]
    keep_daily: Option<u32>,
    /// Number of weekly backups to keep (initially 8).
    #[arg(long, value_name = "N")]
    keep_weekly: Option<u32>,
    /// Number of monthly backups to keep (initially 6).
    #[arg(long, value_name = "N")]
    keep_monthly: Option<u32>,
    /// Fail a backup that freezes (pauses) containers for longer than this (initially 10s, at most 50s).
    #[arg(long, value_name = "DURATION", value_parser = parse_limit)]
    freeze_limit: Option<Duration>,
    /// Reset the schedule, retention and freeze limit first.
    #[arg(long)]
    reset: bool,
    /// Exclude this volume, such as shop/cache (repeatable).
    #[arg(long, value_name = "VOLUME")]
    leave_out: Vec<String>,
    /// Include a previously excluded volume (repeatable).
    #[arg(long, value_name = "VOLUME")]
    include: Vec<String>,
    /// Restore test schedule: a cron expression, such as @weekly, or off.
    #[arg(long, value_name = "SCHEDULE", conflicts_with = "deployment")]
    verify: Option<String>,
}

fn interval_to_cron(text: &str) -> Result<String, String> {
    let seconds = parse_duration(text)?.as_secs();
    match (seconds % 60, seconds / 60) {
        (0, minutes @ (15 | 20 | 30)) => Ok(format!("*/{minutes} * * * *")),
        (0, 60) => Ok("0 * * * *".to_owned()),
        (0, minutes @ (120 | 180 | 240 | 360 | 480 | 720)) => Ok(format!("0 */{} * * *", minutes / 60)),
        (0, 1440) => Ok("30 3 * * *".to_owned()),
        _ => Err("the interval must be 15m, 20m, 30m, 1h, 2h, 3h, 4h, 6h, 8h, 12h or 1d; use --cron for other \
                  schedules"
            .to_owned()),
    }
}

fn time_to_cron(text: &str) -> Result<String, String> {
    match text.split_once(':').map(|(hour, minute)| (hour.parse::<u8>(), minute.parse::<u8>())) {
        Some((Ok(hour @ 0..24), Ok(minute @ 0..60))) => Ok(format!("{minute} {hour} * * *")),
        _ => Err("expected a time of day, such as 03:30".to_owned()),
    }
}

pub(super) async fn set(arguments: &Arguments, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let Arguments { every, at, cron, .. } = arguments;
    let schedule = |cron: &str| BackupSchedule { cron: cron.to_owned(), time_zone: arguments.time_zone.clone() };
    let cron_expression = [every, at, cron].into_iter().find_map(Option::as_deref);
    // Reject empty values. An unset variable in a script must not disable backups.
    if cron_expression
        .into_iter()
        .chain(arguments.verify.as_deref())
        .chain(arguments.deployment.as_deref())
        .any(str::is_empty)
    {
        return Err(jaco_types::UserError::new(
            jaco_types::ErrorCode::Usage,
            "the deployment name, --cron and --verify must not be empty",
        )
        .into());
    }
    let milliseconds = |length: Duration| u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let request = ChangeBackupsRequest {
        deployment: arguments.deployment.clone().unwrap_or_default(),
        resets: arguments.reset,
        schedule: if arguments.off { Some(BackupSchedule::default()) } else { cron_expression.map(schedule) },
        keep_within_ms: arguments.keep_within.map(milliseconds),
        keep_daily: arguments.keep_daily,
        keep_weekly: arguments.keep_weekly,
        keep_monthly: arguments.keep_monthly,
        freeze_limit_ms: arguments.freeze_limit.map(milliseconds),
        leave_out: arguments.leave_out.clone(),
        include: arguments.include.clone(),
        drill: arguments.verify.as_deref().map(|cron| schedule(if cron == "off" { "" } else { cron })),
        is_paused: None,
    };
    change(request, invocation).await
}

async fn change(request: ChangeBackupsRequest, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let status = invocation.connect().await?.change_backups(request, invocation.deadline(NORMAL_TIMEOUT)).await?;
    invocation.printer().show(&RepositoryStatus::from(status))
}

pub(super) async fn status(invocation: &Invocation<'_>) -> Result<(), Failure> {
    let status =
        invocation.connect().await?.backup_status(BackupStatusRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    invocation.printer().show(&RepositoryStatus::from(status))
}

pub(super) async fn pause(invocation: &Invocation<'_>) -> Result<(), Failure> {
    change(ChangeBackupsRequest { is_paused: Some(true), ..Default::default() }, invocation).await
}

pub(super) async fn resume(is_confirmed: bool, invocation: &Invocation<'_>) -> Result<(), Failure> {
    let status =
        invocation.connect().await?.backup_status(BackupStatusRequest {}, invocation.deadline(NORMAL_TIMEOUT)).await?;
    if status.is_paused && !is_confirmed {
        invocation.note("This cluster will write its backups to the repository and delete old ones.");
        invocation.note("If this is a test copy of a cluster that is still running, leave backups paused.");
        confirm("Resume backups?").await?;
    }
    change(ChangeBackupsRequest { is_paused: Some(false), ..Default::default() }, invocation).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_must_divide_the_day() {
        assert_eq!(
            ["15m", "1h", "6h"].map(|text| interval_to_cron(text).unwrap()),
            ["*/15 * * * *", "0 * * * *", "0 */6 * * *"]
        );
        assert!(["5m", "45m", "5h", "15m1s", "7d"].iter().all(|text| interval_to_cron(text).is_err()));
        assert_eq!((time_to_cron("03:05").unwrap().as_str(), time_to_cron("24:00").is_err()), ("5 3 * * *", true));
    }
}
