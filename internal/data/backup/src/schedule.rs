//! Computes when each backup task is due or overdue. Does no I/O.

use jaco_state::View;
use jaco_types::{BackupResult, BackupSettings, BackupSubject, Deployment, DeploymentRevision, Schedule};

use crate::copies;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// The delay after which a due task counts as overdue. It allows for waiting behind another task. Twice the duration of
/// the task's last run is added to it.
const OVERDUE_AFTER_MS: u64 = 30 * MINUTE_MS;

/// Returns the default restore test schedule. Backups never read stored data back, so nothing else detects bit rot.
pub(crate) fn weekly_restore_test() -> Schedule {
    Schedule { cron: "0 5 * * 0".to_owned(), time_zone: "UTC".to_owned() }
}

/// The schedule and last result of one task: the backup of the cluster state or of a deployment, the restore test, or
/// the prune.
#[derive(Debug, Clone)]
pub(crate) struct Timing<'v> {
    pub(crate) subject: BackupSubject,
    pub(crate) schedule: Option<Schedule>,
    pub(crate) result: Option<&'v BackupResult>,
    /// The time from which the schedule counts until the first run.
    since_ms: u64,
    /// Whether the schedule is inactive because no backup exists yet.
    lacks_backup: bool,
}

/// Returns the timings of the cluster state, each deployment that has data, the restore test and the prune.
pub(crate) fn timings<'v>(view: &'v View, settings: &BackupSettings) -> Vec<Timing<'v>> {
    let timing = |subject: BackupSubject, schedule, since_ms: u64| Timing {
        result: view.get(&subject.key()),
        subject,
        schedule,
        since_ms: since_ms.max(settings.since_ms),
        lacks_backup: false,
    };
    let mut all = vec![timing(BackupSubject::Store, settings.policy(None).schedule, 0)];
    for name in copies::to_back_up(view, settings).into_keys() {
        // Avoid freezing a new deployment while it initializes its database.
        let active = view.get::<Deployment>(name.as_str()).map(|deployment| deployment.active_revision);
        let revision =
            active.and_then(|number| view.get::<DeploymentRevision>(&DeploymentRevision::key_of(name, number)));
        let applied_at_ms = revision.map_or(0, |revision| revision.applied_at_ms);
        all.push(timing(BackupSubject::Volumes(name.clone()), settings.policy(Some(name)).schedule, applied_at_ms));
    }
    let lacks_backup = all.iter().filter_map(|saved| saved.result).all(|result| result.succeeded_at_ms.is_none());
    all.push(Timing { lacks_backup, ..timing(BackupSubject::Drill, settings.drill.clone(), 0) });
    all.push(timing(BackupSubject::Prune, None, 0));
    all
}

impl Timing<'_> {
    fn next_after(&self, time_ms: u64) -> Option<u64> {
        if self.subject == BackupSubject::Prune {
            return Some(time_ms + DAY_MS);
        }
        if self.lacks_backup {
            return None;
        }
        self.schedule.as_ref()?.next_after(time_ms).ok()
    }

    fn last_ms(&self) -> u64 {
        self.result.map_or(self.since_ms, |result| result.started_at_ms)
    }

    /// Returns the time of the next run, or `None` without a schedule. A missed run is due now.
    pub(crate) fn next_ms(&self, now_ms: u64) -> Option<u64> {
        let last_ms = self.last_ms();
        let next_ms = self.next_after(last_ms)?;
        // An interrupted run is retried only once, because a run that makes the node lose leadership must not repeat
        // forever.
        let should_retry = self.result.is_some_and(|result| result.cut_offs == 1 && !result.is_running);
        // A run recorded with a wrong clock must not postpone the next run until that future time.
        let was_in_future = last_ms > now_ms + OVERDUE_AFTER_MS;
        Some(if should_retry || was_in_future { now_ms } else { next_ms.max(now_ms) })
    }

    pub(crate) fn is_overdue(&self, now_ms: u64) -> bool {
        let last_ms = self.result.and_then(|result| result.succeeded_at_ms).unwrap_or(self.since_ms);
        let allowed_ms = OVERDUE_AFTER_MS + 2 * self.result.map_or(0, |result| result.took_ms);
        self.next_after(last_ms).is_some_and(|due_ms| now_ms > due_ms + allowed_ms)
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.result.is_some_and(|result| result.failure.is_some())
    }
}

/// Returns the tasks of the next run, or none if nothing is due. Due backups run together, and take priority.
pub(crate) fn due(view: &View, settings: &BackupSettings, now_ms: u64) -> Vec<BackupSubject> {
    if settings.is_paused {
        return Vec::new();
    }
    let all = timings(view, settings);
    // Old backups may be all that is left of a damaged repository, so do not prune it.
    let restore_test_failed = all.iter().any(|timing| timing.subject == BackupSubject::Drill && timing.has_failed());
    let is_due = |timing: &&Timing<'_>| {
        timing.next_ms(now_ms) == Some(now_ms) && !(restore_test_failed && timing.subject == BackupSubject::Prune)
    };
    let is_backup = |timing: &&Timing<'_>| matches!(timing.subject, BackupSubject::Store | BackupSubject::Volumes(_));
    let (backups, others): (Vec<_>, Vec<_>) = all.iter().filter(is_due).partition(is_backup);
    // Prevent starvation: backups that take as long as their interval are always due. Another task therefore goes first
    // if a backup has started since that task became due.
    let last_backup_ms =
        all.iter().filter(is_backup).filter_map(|timing| timing.result).map(|result| result.started_at_ms).max();
    let has_waited = |timing: &Timing<'_>| timing.next_after(timing.last_ms()) < last_backup_ms;
    match others.into_iter().find(|other| backups.is_empty() || has_waited(other)) {
        Some(other) => vec![other.subject.clone()],
        None => backups.into_iter().map(|timing| timing.subject.clone()).collect(),
    }
}
