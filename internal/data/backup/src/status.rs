//! Builds the backup status from the records, and the backup list from the catalog. Does no I/O.

use std::time::Duration;

use jaco_proto::v1::{self, backup_status};
use jaco_state::View;
use jaco_types::{BackupResult, BackupSettings, BackupSubject, CLUSTER_KEY, SavedVolume, VolumeCopy};

use crate::catalog::Catalog;
use crate::copies;
use crate::schedule::{Timing, timings};

/// Returns the backup status of all deployments or of one, or `None` if the cluster has no repository.
///
/// If `is_scoped` is set, the caller's token is restricted to certain deployments, and `view` contains only those.
pub fn status(view: &View, deployment: Option<&str>, is_scoped: bool, now_ms: u64) -> Option<v1::BackupStatus> {
    let settings = view.get::<BackupSettings>(CLUSTER_KEY)?;
    let is_shown = |timing: &Timing<'_>| match timing.subject.deployment() {
        Some(name) => deployment.is_none_or(|wanted| wanted == name.as_str()),
        None => deployment.is_none() && !is_scoped,
    };
    let timings = Vec::from_iter(timings(view, settings).into_iter().filter(is_shown));
    let volumes = volumes(view, deployment);
    // Report a failure of the entire run only once.
    let store_error =
        timings.iter().find(|timing| timing.subject == BackupSubject::Store).and_then(|store| last_error(store, false));
    let is_repeated = |timing: &Timing<'_>| {
        timing.subject.deployment().is_some() && store_error.is_some() && last_error(timing, false) == store_error
    };
    let mut warnings = Vec::from_iter(
        timings
            .iter()
            .filter(|timing| !is_repeated(timing))
            .filter_map(|timing| warning(timing, settings, is_scoped, now_ms)),
    );
    if settings.is_paused {
        warnings.push(
            "backups are paused; if no other cluster writes to the repository, run `jaco backup resume`".to_owned(),
        );
    }
    warnings.extend(same_node_warning(settings, &volumes));
    let shown = |text: String| if is_scoped { String::new() } else { text };
    Some(v1::BackupStatus {
        repository: shown(settings.repository.clone()),
        node: shown(settings.node.iter().map(ToString::to_string).collect()),
        is_paused: settings.is_paused,
        tasks: timings.iter().map(|timing| task(timing, settings, is_scoped, now_ms)).collect(),
        volumes,
        warnings,
    })
}

/// Returns the copies that services use, in all deployments or in one, each with its newest backup.
pub fn volumes(view: &View, deployment: Option<&str>) -> Vec<backup_status::Volume> {
    let is_listed = |copy: &&VolumeCopy| {
        let is_relevant =
            if view.is_lost(copy.node) { copies::is_needed(view, copy) } else { copies::is_used(view, copy) };
        is_relevant && deployment.is_none_or(|wanted| wanted == copies::listed_under(view, copy).as_str())
    };
    let mut volumes = Vec::from_iter(copies::with_data(view).filter(is_listed).map(|copy| volume(view, copy)));
    volumes.sort_by(|a, b| (&a.name, &a.host).cmp(&(&b.name, &b.host)));
    volumes
}

fn volume(view: &View, copy: &VolumeCopy) -> backup_status::Volume {
    let deployment = copies::listed_under(view, copy);
    let result = view.get::<BackupResult>(&BackupSubject::Volumes(deployment.clone()).key());
    let saved = result.and_then(|result| copies::find_saved(view, copy, result.volumes.iter(), |saved| saved));
    backup_status::Volume {
        name: copy.name(),
        deployment: deployment.to_string(),
        host: copies::host_of(view, copy.node),
        saved_at_ms: saved.map(|saved| saved.saved_at_ms),
        bytes: saved.map_or(0, |saved| saved.bytes),
        is_left_out: view
            .get::<BackupSettings>(CLUSTER_KEY)
            .is_some_and(|settings| settings.left_out.contains(&copy.name())),
    }
}

fn task(timing: &Timing<'_>, settings: &BackupSettings, is_scoped: bool, now_ms: u64) -> backup_status::Task {
    let empty_result = BackupResult::new(timing.subject.clone());
    let result = timing.result.unwrap_or(&empty_result);
    let policy = settings.policy(timing.subject.deployment());
    let milliseconds = |length: Duration| u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let policy = backup_status::Policy {
        keep_within_ms: milliseconds(policy.keep.within),
        keep_daily: policy.keep.daily,
        keep_weekly: policy.keep.weekly,
        keep_monthly: policy.keep.monthly,
        freeze_limit_ms: milliseconds(policy.freeze_limit),
    };
    let schedule = timing.schedule.clone();
    backup_status::Task {
        task: timing.subject.task().to_owned(),
        deployment: timing.subject.deployment().map(ToString::to_string).unwrap_or_default(),
        schedule: schedule.map(|schedule| v1::BackupSchedule { cron: schedule.cron, time_zone: schedule.time_zone }),
        // Round down so that the time of a due task stays constant, and a watch sees no change.
        next_at_ms: if settings.is_paused { None } else { timing.next_ms(now_ms - now_ms % 60_000) },
        started_at_ms: timing.result.map(|result| result.started_at_ms),
        succeeded_at_ms: result.succeeded_at_ms,
        is_running: result.is_running,
        is_overdue: timing.is_overdue(now_ms),
        error_code: result.failure.as_ref().map(|failure| failure.code.clone()).unwrap_or_default(),
        error: last_error(timing, is_scoped).unwrap_or_default(),
        took_ms: result.took_ms,
        frozen_ms: result.frozen_ms,
        added_bytes: result.added_bytes,
        policy: matches!(timing.subject, BackupSubject::Store | BackupSubject::Volumes(_)).then_some(policy),
    }
}

/// Returns the last error. A caller whose token is restricted to certain deployments sees only its code, because the
/// message may name the repository.
fn last_error(timing: &Timing<'_>, is_scoped: bool) -> Option<String> {
    let failure = timing.result?.failure.as_ref()?;
    Some(if is_scoped { format!("{}; details require the admin role", failure.code) } else { failure.message.clone() })
}

fn warning(timing: &Timing<'_>, settings: &BackupSettings, is_scoped: bool, now_ms: u64) -> Option<String> {
    let (subject, command) = match &timing.subject {
        BackupSubject::Store => ("backup".to_owned(), "now".to_owned()),
        BackupSubject::Volumes(name) => (format!("backup of {name}"), format!("now {name}")),
        BackupSubject::Drill => ("restore test".to_owned(), "verify".to_owned()),
        BackupSubject::Prune => ("prune of old backups".to_owned(), "prune".to_owned()),
    };
    if let Some(last_error) = last_error(timing, is_scoped) {
        return Some(format!("the last {subject} failed: {last_error}"));
    }
    let is_running = timing.result.is_some_and(|result| result.is_running);
    let advice = if is_running { "it is running now".to_owned() } else { format!("run `jaco backup {command}`") };
    (timing.is_overdue(now_ms) && !settings.is_paused).then(|| format!("the {subject} is overdue; {advice}"))
}

fn same_node_warning(settings: &BackupSettings, volumes: &[backup_status::Volume]) -> Option<String> {
    let node = settings.node.as_ref()?;
    let on_repository_node = volumes.iter().filter(|volume| volume.host == node.as_str() && !volume.is_left_out);
    let names = Vec::from_iter(on_repository_node.map(|volume| volume.name.as_str()));
    (!names.is_empty()).then(|| {
        format!(
            "{node} stores both the repository and {}; if that server is lost, their backups are lost too",
            names.join(", ")
        )
    })
}

/// Returns the rows of `jaco backup list` for one deployment, or for all deployments and the cluster state.
pub(crate) fn list_rows(catalog: &Catalog, deployment: &str) -> Vec<v1::ListedBackup> {
    let mut rows = Vec::new();
    for backup in &catalog.backups {
        for (name, saved) in
            backup.deployments.iter().filter(|(name, _)| deployment.is_empty() || name.as_str() == deployment)
        {
            let volume = |(_, volume): &(String, SavedVolume)| backup_status::Volume {
                name: format!("{name}/{}", volume.source),
                deployment: name.to_string(),
                host: volume.host.clone(),
                saved_at_ms: Some(volume.saved_at_ms),
                bytes: volume.bytes,
                is_left_out: false,
            };
            rows.push(v1::ListedBackup {
                deployment: name.to_string(),
                taken_at_ms: saved.taken_at_ms(),
                is_whole: saved.is_complete,
                revision: saved.revision,
                snapshots: saved.snapshots().into_iter().cloned().collect(),
                volumes: saved.volumes.iter().map(volume).collect(),
                recovery_key_id: String::new(),
            });
        }
        if deployment.is_empty() {
            let taken_at_ms = backup.taken_at_ms;
            let is_whole = backup.is_complete;
            let snapshots = vec![backup.snapshot.clone()];
            let recovery_key_id = backup.key_id.clone();
            rows.push(v1::ListedBackup { taken_at_ms, is_whole, snapshots, recovery_key_id, ..Default::default() });
        }
    }
    rows.sort_by_key(|row| std::cmp::Reverse(row.taken_at_ms));
    rows
}
