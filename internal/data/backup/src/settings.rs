//! Validates an operator's change to the backup settings and builds its transaction. Does no I/O.

use std::time::Duration;

use jaco_proto::v1;
use jaco_state::{Growth, Transaction, View};
use jaco_types::{
    BackupOverrides, BackupSettings, CLUSTER_KEY, Deployment, DeploymentName, MAX_FREEZE, Schedule, UserError,
    VolumeCopy,
};

use crate::error::{AccessError, SettingsError};

/// Minimum time between scheduled backups. A backup is expensive: it copies entire volumes on the node that stores
/// them, and freezes their services.
const MIN_INTERVAL_MS: u64 = 15 * 60_000;
const MAX_ENTRIES: usize = 1000;

/// Errors: `backup_not_found` if the cluster has no repository.
pub(crate) fn settings(view: &View) -> Result<&BackupSettings, UserError> {
    view.get(CLUSTER_KEY).ok_or_else(|| AccessError::NoRepository.into())
}

/// Returns the transaction that applies the request to the backup settings, or `None` if the request changes nothing.
pub(crate) fn change(
    view: &View,
    request: &v1::ChangeBackupsRequest,
    actor: &str,
    now_ms: u64,
) -> Result<Option<Transaction>, UserError> {
    let before = settings(view)?;
    let mut after = before.clone();
    let overrides = if request.deployment.is_empty() {
        &mut after.cluster
    } else {
        after.deployments.entry(known_deployment(view, before, &request.deployment)?).or_default()
    };
    let requested = requested_overrides(request, now_ms)?;
    *overrides = if request.resets { requested } else { requested.or(overrides) };
    after.deployments.retain(|_, requested_overrides| *requested_overrides != BackupOverrides::default());
    for name in &request.leave_out {
        check_volume(view, name)?;
        after.left_out.insert(name.clone());
    }
    for name in &request.include {
        if !after.left_out.remove(name) {
            check_volume(view, name)?;
        }
    }
    // `drill` is the schedule of the restore test.
    if let Some(drill) = &request.drill {
        after.drill = schedule(drill, now_ms)?;
    }
    after.is_paused = request.is_paused.unwrap_or(before.is_paused);
    // Once backups are resumed, a restored cluster is no longer treated as a possible practice run.
    after.is_restored &= after.is_paused;
    if after.left_out.len().max(after.deployments.len()) > MAX_ENTRIES {
        return Err(SettingsError::TooManyEntries { limit: MAX_ENTRIES }.into());
    }
    if after == *before {
        return Ok(None);
    }
    let mut transaction = Transaction::new(actor);
    let fields = [
        ("deployment", request.deployment.clone()),
        ("left_out", request.leave_out.join(",")),
        ("included", request.include.join(",")),
        ("paused", request.is_paused.map(|is_paused| is_paused.to_string()).unwrap_or_default()),
    ];
    transaction.audit("backup_settings_changed", fields.into_iter().filter(|(_, value)| !value.is_empty()));
    transaction.check_unchanged::<BackupSettings>(CLUSTER_KEY, view.version::<BackupSettings>(CLUSTER_KEY));
    transaction.within_quota(Growth::default()).put(after);
    Ok(Some(transaction))
}

/// Validates a deployment name. A deleted deployment may still have data and backups.
pub(crate) fn known_deployment(
    view: &View,
    settings: &BackupSettings,
    name: &str,
) -> Result<DeploymentName, UserError> {
    let is_known = |name: &DeploymentName| {
        view.version::<Deployment>(name.as_str()).is_some()
            || settings.deployments.contains_key(name)
            || view.list::<VolumeCopy>().any(|copy| copy.deployment == *name)
    };
    DeploymentName::new(name).ok().filter(is_known).ok_or_else(|| SettingsError::NoDeployment(name.to_owned()).into())
}

/// Accepts a volume that no node has created yet, so that it can be excluded before its first backup.
fn check_volume(view: &View, name: &str) -> Result<(), UserError> {
    let is_in_spec = name.split_once('/').is_some_and(|(deployment, source)| {
        let spec = DeploymentName::new(deployment).ok().and_then(|deployment| view.active_spec(&deployment));
        spec.is_some_and(|spec| spec.volumes.keys().any(|key| spec.volume_source(key) == source))
    });
    if is_in_spec || view.list::<VolumeCopy>().any(|copy| copy.name() == name) {
        return Ok(());
    }
    Err(SettingsError::NoVolume(name.to_owned()).into())
}

fn requested_overrides(request: &v1::ChangeBackupsRequest, now_ms: u64) -> Result<BackupOverrides, UserError> {
    if request.freeze_limit_ms.is_some_and(|limit| limit == 0 || Duration::from_millis(limit) > MAX_FREEZE) {
        return Err(SettingsError::FreezeLimit.into());
    }
    let requested =
        request.schedule.as_ref().map(|requested_schedule| schedule(requested_schedule, now_ms)).transpose()?;
    Ok(BackupOverrides {
        is_off: requested.as_ref().map(Option::is_none),
        schedule: requested.flatten(),
        keep_within_ms: request.keep_within_ms,
        keep_daily: request.keep_daily,
        keep_weekly: request.keep_weekly,
        keep_monthly: request.keep_monthly,
        freeze_limit_ms: request.freeze_limit_ms,
    })
}

fn schedule(requested_schedule: &v1::BackupSchedule, now_ms: u64) -> Result<Option<Schedule>, UserError> {
    /// More than the 96 runs per day that `MIN_INTERVAL_MS` allows, so that every gap in a day is checked.
    const SAMPLES: usize = 100;
    if requested_schedule.cron.is_empty() {
        return Ok(None);
    }
    let time_zone = if requested_schedule.time_zone.is_empty() { "UTC" } else { &requested_schedule.time_zone };
    let schedule = Schedule { cron: requested_schedule.cron.clone(), time_zone: time_zone.to_owned() };
    let first = schedule.next_after(now_ms).map_err(SettingsError::Schedule)?;
    let times =
        Vec::from_iter(std::iter::successors(Some(first), |time| schedule.next_after(*time).ok()).take(SAMPLES));
    if times.windows(2).any(|pair| pair[1] - pair[0] < MIN_INTERVAL_MS) {
        return Err(SettingsError::TooOften { cron: requested_schedule.cron.clone() }.into());
    }
    Ok(Some(schedule))
}
