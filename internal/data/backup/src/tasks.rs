//! Runs the leader's backup tasks one at a time, and records their results.
//!
//! A task is recorded as running before it starts, and is aborted when its leader's term ends. The next leader finds
//! that record, so no failure goes unnoticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_identity::RecoveryKey;
use jaco_proto::v1::part_order::Order;
use jaco_proto::v1::{self, backup_task_request};
use jaco_state::{Leadership, Retry, Transaction, UpdateError, View, update};
use jaco_types::{
    Actor, BackupFailure, BackupResult, BackupSettings, BackupSubject, CLUSTER_KEY, DeploymentName, Stored, UserError,
    size_text,
};
use jaco_volumes::Output;
use tokio::time::Instant;

use crate::backup::{Outcome, back_up};
use crate::error::TaskError;
use crate::lockstep::PartCall;
use crate::ownership::Labels;
use crate::restic::Command;
use crate::restic::failure::is_damage;
use crate::results::{newest_volumes, result_of};
use crate::{
    Backups, Report, copies, creators, done, init, join_errors, reporter, restore_test, retention, schedule, settings,
    status,
};

/// How often a task checks whether it must abort.
const INTERRUPTION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Batch size for `restic forget`, which takes the snapshot IDs as arguments.
const FORGET_BATCH_SIZE: usize = 1000;

enum Task {
    Backup { deployments: BTreeSet<DeploymentName>, labels: Labels },
    RestoreTest(Option<RecoveryKey>),
    Prune,
}

impl Task {
    fn subjects(&self) -> Vec<BackupSubject> {
        match self {
            Task::Backup { deployments, .. } => {
                deployments.iter().cloned().map(BackupSubject::Volumes).chain([BackupSubject::Store]).collect()
            }
            Task::RestoreTest(_) => vec![BackupSubject::Drill],
            Task::Prune => vec![BackupSubject::Prune],
        }
    }
}

pub(crate) async fn run_for_operator(
    backups: &Backups,
    request: v1::BackupTaskRequest,
    output: &Output<v1::BackupEvent>,
) -> Result<v1::BackupEvent, UserError> {
    if let Some(backup_task_request::Task::RotateRecoveryKey(rotation)) = &request.task {
        return output.until_disconnected(crate::recovery_key::rotate(backups, rotation, &request.identity)).await;
    }
    let is_backup = matches!(request.task, Some(backup_task_request::Task::Backup(_)));
    let mut view = backups.current_view().await?;
    if is_backup && settings::settings(&view)?.is_paused {
        return Err(TaskError::Paused.into());
    }
    let Ok(_lock) = backups.0.task_lock.try_lock() else {
        // Waiting would not help an invalid request, so report that first.
        requested_task(&view, request.task, Labels::default())?;
        return Err(TaskError::AlreadyRunning.into());
    };
    let mut labels = Labels::default();
    if is_backup {
        // Correct the records first, because a volume's creating deployment determines which deployments have data.
        labels = creators::correct_records(backups).await?;
        view = backups.current_view().await?;
    }
    let task = requested_task(&view, request.task, labels)?;
    let cancelled = async {
        drop(output.until_disconnected(std::future::pending::<Result<(), _>>()).await);
        UserError::from(TaskError::Cancelled)
    };
    let lines = run(backups, task, request.identity.as_str().into(), cancelled, &reporter(output)).await?;
    if !is_backup {
        return Ok(done(lines, Vec::new()));
    }
    let status = status::status(&backups.parts().store.view(), None, false, backups.now_ms());
    Ok(done(lines, status.map(|status| status.warnings).unwrap_or_default()))
}

fn requested_task(
    view: &View,
    requested: Option<backup_task_request::Task>,
    labels: Labels,
) -> Result<Task, UserError> {
    use backup_task_request::Task as Wanted;
    let settings = settings::settings(view)?;
    match requested {
        Some(Wanted::Drill(drill)) if drill.recovery_key.is_empty() => Ok(Task::RestoreTest(None)),
        Some(Wanted::Drill(drill)) => Ok(Task::RestoreTest(Some(init::check_recovery_key(view, &drill.recovery_key)?))),
        Some(Wanted::Backup(_) | Wanted::Prune(_)) if settings.is_paused => Err(TaskError::Paused.into()),
        Some(Wanted::Backup(backup)) => {
            let named = backup.deployments.iter().map(|name| settings::known_deployment(view, settings, name));
            let named = named.collect::<Result<BTreeSet<_>, _>>()?;
            let is_off = |name: &DeploymentName| {
                settings.deployments.get(name).is_some_and(|overrides| overrides.is_off == Some(true))
            };
            let is_wanted =
                |name: &&DeploymentName| if named.is_empty() { !is_off(name) } else { named.contains(*name) };
            let deployments = copies::to_back_up(view, settings).into_keys().filter(is_wanted).cloned().collect();
            Ok(Task::Backup { deployments, labels })
        }
        Some(Wanted::Prune(_)) => Ok(Task::Prune),
        Some(Wanted::RotateRecoveryKey(_)) | None => Err(TaskError::Unknown.into()),
    }
}

pub(crate) async fn run_due(backups: &Backups) -> Result<(), UserError> {
    let Leadership::Leader { term } = backups.parts().store.leadership() else { return Ok(()) };
    let has_work = |view: &View| {
        let is_due = |settings| !schedule::due(view, settings, backups.now_ms()).is_empty();
        view.list::<BackupResult>().any(|result| result.is_running) || view.get(CLUSTER_KEY).is_some_and(is_due)
    };
    // Check before locking, because taking the lock needlessly would reject an operator's task.
    if !has_work(&backups.parts().store.view()) {
        return Ok(());
    }
    let Ok(_lock) = backups.0.task_lock.try_lock() else { return Ok(()) };
    backups.current_view().await?;
    record(backups, term, Actor::System, mark_interrupted).await?;
    let is_backup = matches!(due_subjects(backups)?.first(), Some(BackupSubject::Store | BackupSubject::Volumes(_)));
    // Correct the records first, because a volume's creating deployment determines which deployments have data, and
    // therefore which are due.
    let labels = if is_backup { creators::correct_records(backups).await? } else { Labels::default() };
    let due = due_subjects(backups)?;
    let task = match due.first() {
        None => return Ok(()),
        Some(BackupSubject::Drill) => Task::RestoreTest(None),
        Some(BackupSubject::Prune) => Task::Prune,
        Some(BackupSubject::Store | BackupSubject::Volumes(_)) => {
            Task::Backup { deployments: due.iter().filter_map(BackupSubject::deployment).cloned().collect(), labels }
        }
    };
    if let Err(error) = run(backups, task, Actor::System, std::future::pending(), &|_, _, _| {}).await {
        tracing::warn!(%error, "scheduled task on the backup repository failed");
    }
    Ok(())
}

fn due_subjects(backups: &Backups) -> Result<Vec<BackupSubject>, UserError> {
    let view = backups.parts().store.view();
    Ok(schedule::due(&view, settings::settings(&view)?, backups.now_ms()))
}

/// Marks running tasks as interrupted. The caller holds the task lock, so they belong to a previous leader or daemon.
fn mark_interrupted(view: &View, transaction: &mut Transaction) {
    for result in view.list::<BackupResult>().filter(|result| result.is_running) {
        let error = UserError::from(TaskError::Interrupted);
        let failure = Some(failure(transaction, &result.subject, &error));
        transaction.put(BackupResult { is_running: false, cut_offs: result.cut_offs + 1, failure, ..result.clone() });
    }
}

/// Runs a task and returns the output lines for the operator. The caller holds the task lock.
async fn run(
    backups: &Backups,
    task: Task,
    actor: Actor,
    cancelled: impl Future<Output = UserError>,
    report: Report<'_>,
) -> Result<Vec<String>, UserError> {
    let Leadership::Leader { term } = backups.parts().store.leadership() else {
        return Err(TaskError::NoLeader.into());
    };
    let subjects = task.subjects();
    let started = Instant::now();
    let started_at_ms = backups.now_ms();
    let begin = |view: &View, transaction: &mut Transaction| {
        for subject in &subjects {
            transaction.put(BackupResult { started_at_ms, is_running: true, ..result_of(view, subject) });
        }
    };
    record(backups, term, actor.clone(), begin).await?;
    let view = backups.parts().store.view();
    let writes = !matches!(task, Task::RestoreTest(_));
    let result = tokio::select! {
        result = Box::pin(work(backups, &view, task, report)) => {
            // Skipped after an interruption, because restic may still be reading the directory and would upload a
            // partly deleted one. The next task empties it instead.
            drop(tokio::fs::remove_dir_all(&backups.parts().work_dir).await);
            result
        }
        error = cancelled => Err(error),
        error = interruption(backups, term, writes) => Err(error),
    };
    let (mut outcomes, lines) = result.clone().unwrap_or_default();
    for subject in &subjects {
        let errors = Vec::from_iter(result.as_ref().err().cloned());
        outcomes.entry(subject.clone()).or_insert_with(|| Outcome {
            errors,
            duration: started.elapsed(),
            ..Outcome::default()
        });
    }
    record(backups, term, actor, |view, transaction| record_outcomes(view, transaction, &outcomes)).await?;
    result?;
    let named = |(subject, outcome): (BackupSubject, Outcome)| {
        let name = subject.deployment().map_or("the cluster state".to_owned(), ToString::to_string);
        join_errors(outcome.errors)
            .map(|error| UserError { message: format!("the backup of {name} failed: {}", error.message), ..error })
    };
    join_errors(outcomes.into_iter().filter_map(named)).map_or(Ok(lines), Err)
}

/// Completes when this node loses leadership, or when backups are paused during a task that writes.
async fn interruption(backups: &Backups, term: u64, writes: bool) -> UserError {
    let store = &backups.parts().store;
    let mut checks = tokio::time::interval(INTERRUPTION_CHECK_INTERVAL);
    loop {
        checks.tick().await;
        let view = store.view();
        // Check for a successor instead of for confirmed leadership, because a leader that briefly lacks confirmation
        // from a quorum may still be the leader.
        let has_successor =
            matches!(store.leadership(), Leadership::Follower { leader: Some(other) } if other != backups.parts().node);
        if view.term() > term || has_successor {
            return TaskError::NoLeader.into();
        }
        if writes && view.get::<BackupSettings>(CLUSTER_KEY).is_some_and(|settings| settings.is_paused) {
            return TaskError::CancelledByPause.into();
        }
    }
}

async fn work(
    backups: &Backups,
    view: &View,
    task: Task,
    report: Report<'_>,
) -> Result<(BTreeMap<BackupSubject, Outcome>, Vec<String>), UserError> {
    match task {
        Task::Backup { deployments, labels } => {
            let outcomes = back_up(backups, view, &deployments, &labels, report).await?;
            let lines = outcomes.iter().map(|(subject, outcome)| summary(subject, outcome)).collect();
            Ok((outcomes, lines))
        }
        Task::RestoreTest(key) => {
            Ok((BTreeMap::new(), restore_test::run_restore_test(backups, view, key, report).await?))
        }
        Task::Prune => Ok((BTreeMap::new(), vec![prune(backups, view, report).await?])),
    }
}

fn summary(subject: &BackupSubject, outcome: &Outcome) -> String {
    let new = size_text(outcome.added_bytes);
    let Some(name) = subject.deployment() else { return format!("Backed up the cluster state: {new} added.") };
    let size = size_text(outcome.volumes.iter().map(|volume| volume.bytes).sum());
    let count = outcome.volumes.len();
    let frozen = Duration::from_millis(outcome.frozen_ms).as_secs_f32();
    format!(
        "Backed up {name}: {count} {}, {size}, {new} added, frozen for {frozen:.1} s.",
        if count == 1 { "volume" } else { "volumes" }
    )
}

async fn prune(backups: &Backups, view: &View, report: Report<'_>) -> Result<String, UserError> {
    let access = backups.access(view)?;
    report("repository", "deleting old backups", 0);
    for node in view.managers().filter(|node| !view.is_lost(node.id)) {
        let mut call = PartCall::open(backups, view, node.id, "repository").await?;
        call.step(Order::AllowPrune(Default::default()), report).await?;
    }
    let catalog = backups.catalog(view, &access).await?;
    catalog.check_complete()?;
    let expired = retention::expired_snapshots(view, &catalog, settings::settings(view)?, backups.now_ms());
    for snapshots in expired.chunks(FORGET_BATCH_SIZE) {
        backups.write(&access, &Command::Forget(snapshots.to_vec()), &|_| {}).await?;
    }
    // Prune even if no snapshot expired, because a failed run leaves data behind.
    backups.write(&access, &Command::Prune, &|_| {}).await?;
    Ok(format!("Snapshots deleted: {}.", expired.len()))
}

/// Commits result records. They need no version check: only the leader of one term writes a running task's result, and
/// it holds the task lock.
async fn record(
    backups: &Backups,
    term: u64,
    actor: Actor,
    fill: impl Fn(&View, &mut Transaction),
) -> Result<(), UserError> {
    let plan = |view: &View| {
        if view.term() > term {
            return Err(UserError::from(TaskError::NoLeader));
        }
        let mut transaction = Transaction::new(actor.clone());
        fill(view, &mut transaction);
        if transaction.is_empty() {
            return Ok(None);
        }
        transaction.check_term(term);
        transaction.check_unchanged::<BackupSettings>(CLUSTER_KEY, view.version::<BackupSettings>(CLUSTER_KEY));
        Ok(Some(transaction))
    };
    update(&*backups.parts().store, Retry::default(), plan).await.map(drop).map_err(UpdateError::into_user_error)
}

fn failure(transaction: &mut Transaction, subject: &BackupSubject, error: &UserError) -> BackupFailure {
    let fields = [("task", subject.task()), ("code", error.code.as_str())];
    transaction.audit(
        "backup_failed",
        fields.into_iter().chain(subject.deployment().map(|name| ("deployment", name.as_str()))),
    );
    BackupFailure { code: error.code.as_str().to_owned(), message: error.message.clone() }
}

fn record_outcomes(view: &View, transaction: &mut Transaction, outcomes: &BTreeMap<BackupSubject, Outcome>) {
    for (subject, outcome) in outcomes {
        let previous = result_of(view, subject);
        let failure = join_errors(outcome.errors.clone()).map(|error| failure(transaction, subject, &error));
        let reads_all = matches!(subject, BackupSubject::Drill | BackupSubject::Prune);
        let found_damage = reads_all && outcome.errors.iter().any(is_damage);
        transaction.put(BackupResult {
            is_running: false,
            cut_offs: 0,
            has_met_damage: found_damage || (previous.has_met_damage && failure.is_some()),
            succeeded_at_ms: if failure.is_none() { Some(previous.started_at_ms) } else { previous.succeeded_at_ms },
            failure,
            took_ms: u64::try_from(outcome.duration.as_millis()).unwrap_or(u64::MAX),
            frozen_ms: outcome.frozen_ms,
            added_bytes: outcome.added_bytes,
            volumes: newest_volumes(view, &outcome.volumes, &previous.volumes),
            ..previous
        });
    }
    if outcomes.get(&BackupSubject::Store).is_some_and(|store| store.errors.is_empty()) {
        let names = Vec::from_iter(outcomes.keys().filter_map(BackupSubject::deployment).map(DeploymentName::as_str));
        transaction.audit("backup_taken", [("deployments", names.join(","))]);
    }
    let with_data = BTreeSet::from_iter(copies::with_data(view).map(|copy| copies::listed_under(view, copy)));
    let is_obsolete = |result: &&BackupResult| {
        !outcomes.contains_key(&result.subject)
            && result.subject.deployment().is_some_and(|name| !with_data.contains(name))
    };
    for result in view.list::<BackupResult>().filter(is_obsolete) {
        transaction.delete::<BackupResult>(result.key());
    }
}
