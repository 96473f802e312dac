//! Waits until a change has taken effect.
//!
//! The daemon determines the outcome of the change. The pure `evaluate` reads that outcome from one status snapshot, and
//! `until_running` calls it in a loop.

use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::outcome::State;
use jaco_proto::v1::{Replica, StatusRequest, StatusResponse};
use jaco_types::{ErrorCode, OLD_CONTAINER_DETAIL, ReplicaState, UserError};
use tokio::time::Instant;

use crate::progress::{Progress, Step, StepState};
use crate::run_log::RunLog;
use crate::status_stream::StatusStream;
use crate::terminal::stderr_screen;
use crate::text::{duration, natural, one_line};
use crate::view::change::Outcome;
use crate::view::{explain, replica, replica_state};

pub mod daemon_ready;
pub mod mesh;
pub mod node;
mod older_daemon;
mod removal;
pub mod rollout;
mod templates;

pub use removal::until_gone;

/// The terminal refresh interval when nothing changes. The display shows elapsed time and image pull progress, which
/// produce no events.
const LIVE_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The change to wait for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub deployment: String,
    /// The revision that should run.
    pub revision: u64,
    /// The deployment's attempt number after the change. Each apply and rollback increments it.
    pub attempt: u64,
    /// The Raft index of the change. A status with a lower index does not reflect the change yet.
    pub index: u64,
}

/// The state of the change according to one status snapshot.
#[derive(Debug, Clone, PartialEq)]
enum WaitState {
    /// All replicas are running. The notes list old containers that remain on unreachable nodes.
    Reached(Vec<String>),
    /// The change is still in progress.
    Waiting,
    /// The change failed and will not succeed without intervention.
    Aborted(UserError),
    /// Older daemons only: all replicas are running, but the containers of these former replicas are not removed yet.
    Leaving(Vec<Replica>),
    /// Older daemons only: a result that becomes final if it stays unchanged for this long.
    Provisional(Duration, Box<WaitState>),
}

/// Tracks how long a provisional result has been unchanged. Each kind of result has a distinct duration, which
/// identifies it.
#[derive(Default)]
struct Debouncer(Option<(Duration, Instant)>);

impl Debouncer {
    /// Returns the state that applies at `now`, finalizing a provisional result whose duration has elapsed.
    fn settle(&mut self, state: WaitState, now: Instant) -> WaitState {
        let previous = self.0.take();
        let WaitState::Provisional(time, result) = state else { return state };
        let since = previous.filter(|(known, _)| *known == time).map_or(now, |(_, since)| since);
        self.0 = Some((time, since));
        if now - since >= time { *result } else { WaitState::Provisional(time, result) }
    }
}

/// Reads the daemon's outcome for the target from one snapshot.
fn evaluate(status: &StatusResponse, target: &Target) -> WaitState {
    // A node without a quorum does not know the outcome of the change.
    if status.index < target.index || status.stale_ms.is_some() {
        return WaitState::Waiting;
    }
    let Some(deployment) = status.deployments.iter().find(|found| found.name == target.deployment) else {
        return WaitState::Aborted(aborted(target, "the deployment was deleted in the meantime"));
    };
    if deployment.attempt < target.attempt {
        return WaitState::Waiting;
    }
    let Some(outcome) = deployment.outcome.clone() else { return older_daemon::evaluate(status, deployment, target) };
    if outcome.revision != target.revision {
        return replaced(target, outcome.revision);
    }
    match outcome.state() {
        State::Reached => WaitState::Reached(outcome.notes),
        State::Failed => {
            let error = outcome.error.unwrap_or_default();
            WaitState::Aborted(UserError {
                code: ErrorCode::RolloutAborted,
                message: error.message,
                details: error.details,
            })
        }
        State::Waiting | State::Unspecified => WaitState::Waiting,
    }
}

/// Describes the progress of each replica, job and rollout. Fails on a state that this client does not recognize.
fn steps(status: &StatusResponse, target: &Target) -> Result<Vec<Step>, UserError> {
    let mut replicas: Vec<&Replica> = status.replicas.iter().filter(|r| r.deployment == target.deployment).collect();
    replicas.sort_by(|a, b| natural(&a.id, &b.id));
    let mut steps = replicas.iter().map(|replica| step(replica, target)).collect::<Result<Vec<_>, _>>()?;
    if status.index >= target.index {
        steps.extend(rollout::steps(status, target));
    }
    Ok(steps)
}

/// Returns whether the node has checked the replica since the change, and its container matches the new revision.
fn is_up_to_date(replica: &Replica, target: &Target) -> bool {
    replica.spec_current && replica.attempt >= target.attempt
}

fn aborted(target: &Target, reason: &str) -> UserError {
    UserError::new(
        ErrorCode::RolloutAborted,
        format!("revision {} of deployment {} did not become healthy: {reason}", target.revision, target.deployment),
    )
    .with("deployment", &target.deployment)
    .with("revision", target.revision)
}

fn replaced(target: &Target, by: u64) -> WaitState {
    WaitState::Aborted(aborted(target, &format!("it was superseded by revision {by}")))
}

fn reason_of(replica: &Replica) -> String {
    replica::reason(replica.code.as_deref(), replica.message.as_deref(), &replica.details)
}

fn step(wire: &Replica, target: &Target) -> Result<Step, UserError> {
    let state = replica_state(wire.state)?;
    let reason = reason_of(wire);
    let with_reason = |word: &str| if reason.is_empty() { word.to_owned() } else { format!("{word}: {reason}") };
    let failed = wire.has_permanent_problem && wire.attempt >= target.attempt;
    let has_old_container = wire.details.contains_key(OLD_CONTAINER_DETAIL);
    let activity = match state {
        _ if failed => with_reason("failed"),
        ReplicaState::Running if wire.spec_current && wire.on_trial => with_reason("running, verifying health"),
        ReplicaState::Running | ReplicaState::Completed if wire.spec_current && has_old_container => {
            format!("{state}, stopping the old container")
        }
        ReplicaState::Running | ReplicaState::Completed if wire.spec_current => state.to_string(),
        ReplicaState::Running | ReplicaState::Completed => "waiting to be replaced".to_owned(),
        ReplicaState::Pulling => format!("pulling {}", wire.image),
        ReplicaState::Pending => match waiting_for(wire) {
            Some(services) => format!("waiting for {services}"),
            None => with_reason("starting"),
        },
        ReplicaState::Degraded => with_reason("unhealthy"),
        ReplicaState::Updating => with_reason("being replaced"),
        ReplicaState::Failed => with_reason("failed"),
        ReplicaState::Stopped => return Ok(removal::step(wire)),
    };
    let step_state = match state {
        ReplicaState::Running | ReplicaState::Completed
            if is_up_to_date(wire, target) && !wire.on_trial && !has_old_container =>
        {
            StepState::Done
        }
        ReplicaState::Failed => StepState::Failed,
        _ if failed => StepState::Failed,
        ReplicaState::Running
        | ReplicaState::Completed
        | ReplicaState::Pulling
        | ReplicaState::Pending
        | ReplicaState::Degraded
        | ReplicaState::Updating
        | ReplicaState::Stopped => StepState::Working,
    };
    let pull_progress = wire.pull.map(|pull| replica::Pull::from(pull).text());
    Ok(Step { id: wire.id.clone(), activity, detail: pull_progress, error_detail: None, state: step_state })
}

/// Returns the dependencies that a replica is waiting for.
fn waiting_for(replica: &Replica) -> Option<String> {
    if let Some(names) = replica.details.get("waiting_on") {
        return Some(names.clone());
    }
    let names: Vec<&str> = replica.depends_on.iter().filter(|d| !d.satisfied).map(|d| d.service.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Waits until the change has taken effect. If it fails or times out, prints the reason to standard error. Does not
/// wait for old containers on dead nodes.
pub async fn until_running(
    client: &Client,
    target: &Target,
    deadline: Deadline,
    progress: &mut Progress,
) -> Result<(), UserError> {
    let request = StatusRequest { deployment: target.deployment.clone(), service: String::new() };
    let mut statuses = StatusStream::new(client, request).tolerate_quorum_loss();
    let mut last = StatusResponse::default();
    let mut logs = RunLog::default();
    let mut tick = progress.is_live().then_some(LIVE_REFRESH_INTERVAL);
    let mut debouncer = Debouncer::default();
    loop {
        let Some(snapshot) = deadline.limit(statuses.next(tick)).await else {
            progress.print_verbatim(&explanation(&last)?);
            return Err(timed_out(target, deadline, &steps(&last, target)?));
        };
        last = snapshot?;
        // Poll during an image pull even without a terminal, because the timeout error includes the pull's progress.
        let is_pulling = last.replicas.iter().any(|replica| replica.state() == ReplicaState::Pulling.into());
        if show_job_logs(client, &last, target, &mut logs, progress).await || is_pulling {
            tick = Some(LIVE_REFRESH_INTERVAL);
        }
        progress.update(&steps(&last, target)?);
        match debouncer.settle(evaluate(&last, target), Instant::now()) {
            WaitState::Reached(notes) => {
                let notes: String = notes.iter().map(|note| one_line(&format!("Note: {note}")) + "\n").collect();
                let create_sandbox = async |request, limit| client.sandbox_create(request, limit).await;
                let started =
                    Box::pin(templates::until_each_starts(create_sandbox, &last, target, deadline, progress)).await;
                progress.print(&(notes + &kept_files_notes(&last)));
                return started;
            }
            WaitState::Aborted(error) => {
                // The failed container of an aborted rollout is gone, but its last output was saved.
                let retained = rollout::failed(&last, target).map(|rollout| explain::outputs(&rollout.details, "  "));
                progress.print_verbatim(&retained.map_or_else(|| explanation(&last), Ok)?);
                return Err(error);
            }
            WaitState::Leaving(remaining) if removal::are_all_on_dead_nodes(client, &remaining, progress).await => {
                return Ok(());
            }
            WaitState::Leaving(_) | WaitState::Provisional(..) => tick = Some(LIVE_REFRESH_INTERVAL),
            WaitState::Waiting => {}
        }
    }
}

/// Prints the new log lines of the change's `pre_deploy` runs. Returns whether there are any such runs.
async fn show_job_logs(
    client: &Client,
    status: &StatusResponse,
    target: &Target,
    logs: &mut RunLog,
    progress: &mut Progress,
) -> bool {
    for (job, run) in rollout::runs(status, target) {
        let print = |line: jaco_proto::v1::LogLine| {
            progress.print_verbatim_above(&format!("{} | {}", job.name, crate::text::keep_only_colors(&line.line)));
            Ok::<(), std::convert::Infallible>(())
        };
        if let Ok(Some(warning)) = logs.read(client, job, run, print).await {
            progress.print_above(&format!("Warning: {warning}"));
        }
    }
    rollout::runs(status, target).next().is_some()
}

fn kept_files_notes(status: &StatusResponse) -> String {
    let retained = status
        .replicas
        .iter()
        .filter_map(|replica| Some((&replica.id, replica.details.get(jaco_types::KEPT_FILES_DETAIL)?)));
    retained
        .map(|(id, files)| one_line(&format!("Note: {id} keeps the files that it modified: {files}")) + "\n")
        .collect()
}

/// Explains why replicas in a snapshot are not running.
fn explanation(status: &StatusResponse) -> Result<String, UserError> {
    let replicas = status.replicas.iter().cloned().map(replica::Summary::try_from);
    Ok(explain::explain(&replicas.collect::<Result<Vec<_>, _>>()?, stderr_screen().as_ref()))
}

/// Returns the timeout error, which lists what each replica is still waiting for.
fn timed_out(target: &Target, deadline: Deadline, steps: &[Step]) -> UserError {
    let unfinished: Vec<&Step> = steps.iter().filter(|step| step.state != StepState::Done).collect();
    let list = unfinished.iter().map(|step| format!("{} {}", step.id, step.text())).collect::<Vec<_>>().join("; ");
    let list = if list.is_empty() { "its replicas have not been scheduled".to_owned() } else { list };
    let error = UserError::new(
        ErrorCode::WaitTimeout,
        format!(
            "revision {} of deployment {} is not running after {}; the update continues in the cluster: {list}",
            target.revision,
            target.deployment,
            duration(deadline.timeout())
        ),
    )
    .with("deployment", &target.deployment)
    .with("revision", target.revision);
    unfinished.iter().fold(error, |error, step| match &step.error_detail {
        Some((key, value)) => error.with(key, value),
        None => error.with(&step.id, step.text()),
    })
}

/// Returns the outcome of the change after a wait, or `None` if the error is unrelated to the change itself.
pub fn outcome(result: &Result<(), UserError>) -> Option<Outcome> {
    match result {
        Ok(()) => Some(Outcome::Active),
        Err(error) if error.code == ErrorCode::RolloutAborted => Some(Outcome::Aborted),
        Err(error) if error.code == ErrorCode::WaitTimeout => Some(Outcome::Timeout),
        Err(_) => None,
    }
}

#[cfg(test)]
#[path = "wait/tests.rs"]
mod tests;
