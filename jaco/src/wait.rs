//! Waits until a change has taken effect.
//!
//! `judge` is pure and evaluates one snapshot of the deployment; `until_running` is the loop around it.

use std::time::Duration;

use jaco_client::{Client, Deadline};
use jaco_proto::v1::{Deployment, Replica, StatusRequest, StatusResponse};
use jaco_types::{DeploymentStatus, ErrorCode, ReplicaState, UserError};
use tokio::time::Instant;

use crate::progress::{Progress, Standing, Step};
use crate::run_log::RunLog;
use crate::status_stream::StatusStream;
use crate::terminal::stderr_screen;
use crate::text::{duration, natural};
use crate::view::change::Outcome;
use crate::view::{deployment_status, explain, replica, replica_state};

mod cause;
pub mod daemon_ready;
mod leaving;
pub mod node;
pub mod rollout;

use cause::is_lasting;
pub use leaving::until_gone;

/// A terminal is updated this often without a change: it shows the elapsed time and the
/// progress of pulls, for which there are no events.
const LIVE_TICK: Duration = Duration::from_secs(1);

/// A node that cannot open a published port has reported it by this time after the change.
const PORTS_TRIED: Duration = Duration::from_secs(2);

/// The nodes have looked for the paths of binds by this time after the change.
const PATHS_TRIED: Duration = Duration::from_secs(5);
/// How long the wait goes on for failing replicas that depend on other services. Those services may not be healthy yet.
const SECOND_CHANCE: Duration = Duration::from_secs(30);

/// The change that is waited for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub deployment: String,
    /// The revision that is to run.
    pub revision: u64,
    /// The attempt that the change began.
    pub attempt: u64,
    /// Log index of the change; an older snapshot says nothing about it.
    pub index: u64,
}

/// What a snapshot says about a target.
#[derive(Debug, Clone, PartialEq)]
pub enum WaitState {
    /// Every replica runs, and no other container is left.
    Reached,
    /// Every replica runs, but the containers of these former replicas are not removed yet.
    Leaving(Vec<Replica>),
    /// The change is still under way.
    Waiting,
    /// The change has failed, but may still succeed when the services that its replicas depend on are healthy.
    Failing(UserError),
    /// The change has failed, and will not succeed by itself.
    Aborted(UserError),
}

/// Judges one snapshot, and describes the progress of each replica. Error: a state that this client does not know.
pub fn judge(status: &StatusResponse, target: &Target) -> Result<(WaitState, Vec<Step>), UserError> {
    let mut replicas: Vec<&Replica> = status.replicas.iter().filter(|r| r.deployment == target.deployment).collect();
    replicas.sort_by(|a, b| natural(&a.id, &b.id));
    let mut steps = replicas.iter().map(|replica| step(replica, target)).collect::<Result<Vec<_>, _>>()?;
    if status.index < target.index {
        return Ok((WaitState::Waiting, steps));
    }
    let Some(deployment) = status.deployments.iter().find(|d| d.name == target.deployment) else {
        return Ok((WaitState::Aborted(aborted(target, "the deployment was deleted meanwhile")), steps));
    };
    if deployment.attempt < target.attempt {
        return Ok((WaitState::Waiting, steps));
    }
    steps.extend(rollout::steps(status, target));
    if let Some(error) = rollout::failure(status, target, deployment.applied_revision) {
        return Ok((WaitState::Aborted(error), steps));
    }
    if deployment.applied_revision != target.revision {
        let message = format!("revision {} took its place", deployment.applied_revision);
        return Ok((WaitState::Aborted(aborted(target, &message)), steps));
    }
    let (leaving, missing) = leaving_and_missing(&replicas, target)?;
    let is_undecided = |replica: &&Replica| {
        has_failed(replica, target) == Ok(true) && rollout::is_undecided(status, Some(&replica.service))
    };
    if let Some(failure) = failure(&missing, target)?.filter(|_| !missing.iter().any(is_undecided)) {
        return Ok((failure, steps));
    }
    if let Some(error) = taken_port(deployment, target).filter(|_| !rollout::is_undecided(status, None)) {
        return Ok((WaitState::Aborted(error), steps));
    }
    // The nodes look again after an apply, so this verdict may be one from before it.
    let lacks_path =
        deployment.status_details.get("reason").is_some_and(|reason| reason == ErrorCode::BindSourceMissing.as_str());
    if let Some(why) = deployment.status_details.get("message").filter(|_| lacks_path) {
        return Ok((WaitState::Failing(aborted(target, why).with("cause", ErrorCode::BindSourceMissing)), steps));
    }
    let active = deployment_status(deployment.status)? == DeploymentStatus::Active;
    // The scheduler sets the deployment's status, which may be out of date. So the replicas are checked as well.
    let verdict = match (active && missing.is_empty(), leaving.is_empty()) {
        (false, _) => WaitState::Waiting,
        (true, false) => WaitState::Leaving(leaving.into_iter().cloned().collect()),
        (true, true) => WaitState::Reached,
    };
    Ok((verdict, steps))
}

/// Whether the node has checked a replica since the change, and its container matches the new revision.
fn is_new(replica: &Replica, target: &Target) -> bool {
    replica.spec_current && replica.attempt >= target.attempt
}

/// The former replicas whose containers are not removed yet, and the replicas that do not run yet.
fn leaving_and_missing<'r>(
    replicas: &[&'r Replica],
    target: &Target,
) -> Result<(Vec<&'r Replica>, Vec<&'r Replica>), UserError> {
    let (mut leaving, mut missing) = (Vec::new(), Vec::new());
    for replica in replicas {
        match replica_state(replica.state)? {
            ReplicaState::Running | ReplicaState::Completed if is_new(replica, target) => {}
            ReplicaState::Stopped => leaving.push(*replica),
            ReplicaState::Running
            | ReplicaState::Completed
            | ReplicaState::Pending
            | ReplicaState::Pulling
            | ReplicaState::Degraded
            | ReplicaState::Updating
            | ReplicaState::Failed => missing.push(*replica),
        }
    }
    Ok((leaving, missing))
}

/// The verdict that ends the wait, if every missing replica has a lasting cause. A replica that only waits for a
/// dependency, or for its turn in a rolling change, does not count.
fn failure(missing: &[&Replica], target: &Target) -> Result<Option<WaitState>, UserError> {
    let mut failed = None;
    let mut may_recover = false;
    for replica in missing {
        let depends = replica.code.as_deref() == Some(ErrorCode::DependsOnUnmet.as_str());
        if depends || matches!(replica_state(replica.state)?, ReplicaState::Running | ReplicaState::Completed) {
            continue;
        }
        if !has_failed(replica, target)? {
            return Ok(None);
        }
        failed = failed.or(Some(*replica));
        // The replica is started again and again. It may have failed only because a dependency was not ready.
        may_recover |= replica.code.as_deref() == Some(ErrorCode::RestartExhausted.as_str())
            && !replica.depends_on.is_empty()
            && !replica.details.contains_key("final");
    }
    Ok(failed.map(|replica| {
        let why = format!("{} failed: {}", replica.id, reason_of(replica));
        let error = replica.details.iter().fold(aborted(target, &why), |error, (name, value)| error.with(name, value));
        let error = error.with("replica", &replica.id).with("cause", replica.code.as_deref().unwrap_or_default());
        if may_recover { WaitState::Failing(error) } else { WaitState::Aborted(error) }
    }))
}

/// Whether a replica cannot run with this change, however long the client waits.
fn has_failed(replica: &Replica, target: &Target) -> Result<bool, UserError> {
    // A replica that is being updated still has the reason of its previous container.
    let is_current = replica.attempt >= target.attempt && replica_state(replica.state)? != ReplicaState::Updating;
    Ok(is_current && is_lasting(replica.code.as_deref(), replica.message.as_deref()))
}

/// The error for a published port that no node can open, as other programs use it.
fn taken_port(deployment: &Deployment, target: &Target) -> Option<UserError> {
    let details = &deployment.status_details;
    let code = details.get("reason").filter(|reason| *reason == ErrorCode::PortConflict.as_str())?.as_str();
    let why = details.get("message").map_or(code, String::as_str);
    Some(aborted(target, why).with("cause", code))
}

fn aborted(target: &Target, why: &str) -> UserError {
    UserError::new(
        ErrorCode::RolloutAborted,
        format!("revision {} of deployment {} did not become healthy: {why}", target.revision, target.deployment),
    )
    .with("deployment", &target.deployment)
    .with("revision", target.revision)
}

fn reason_of(replica: &Replica) -> String {
    replica::reason(replica.code.as_deref(), replica.message.as_deref(), &replica.details)
}

fn step(wire: &Replica, target: &Target) -> Result<Step, UserError> {
    let state = replica_state(wire.state)?;
    let reason = reason_of(wire);
    let with_reason = |word: &str| if reason.is_empty() { word.to_owned() } else { format!("{word}: {reason}") };
    let failed = has_failed(wire, target)?;
    let doing = match state {
        _ if failed => with_reason("failed"),
        ReplicaState::Running if wire.spec_current && wire.on_trial => with_reason("running, and being monitored"),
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
        ReplicaState::Stopped => return Ok(leaving::step(wire)),
    };
    let standing = match state {
        ReplicaState::Running | ReplicaState::Completed if is_new(wire, target) && !wire.on_trial => Standing::Done,
        ReplicaState::Failed => Standing::Failed,
        _ if failed => Standing::Failed,
        ReplicaState::Running
        | ReplicaState::Completed
        | ReplicaState::Pulling
        | ReplicaState::Pending
        | ReplicaState::Degraded
        | ReplicaState::Updating
        | ReplicaState::Stopped => Standing::Working,
    };
    let measure = wire.pull.map(|pull| replica::Pull::from(pull).text());
    Ok(Step { id: wire.id.clone(), doing, measure, standing })
}

/// The dependencies that hold a replica back.
fn waiting_for(replica: &Replica) -> Option<String> {
    if let Some(names) = replica.details.get("waiting_on") {
        return Some(names.clone());
    }
    let names: Vec<&str> = replica.depends_on.iter().filter(|d| !d.satisfied).map(|d| d.service.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// Waits until the change has taken effect, and explains on standard error if it does not. Old
/// containers on dead nodes are not waited for.
///
/// Errors: `rollout_aborted`, `wait_timeout`, or whatever keeps the daemon from answering.
pub async fn until_running(
    client: &Client,
    target: &Target,
    deadline: Deadline,
    progress: &mut Progress,
) -> Result<(), UserError> {
    let request = StatusRequest { deployment: target.deployment.clone(), service: String::new() };
    let mut statuses = StatusStream::new(client, request);
    let mut steps: Vec<Step> = Vec::new();
    let mut last = StatusResponse::default();
    let mut tick = progress.is_live().then_some(LIVE_TICK);
    let (mut failing_since, mut logs) = (None, RunLog::default());
    let begun = Instant::now();
    loop {
        let Some(snapshot) = deadline.limit(statuses.next(tick)).await else {
            progress.say(&explanation(&last)?);
            return Err(timed_out(target, deadline, &steps));
        };
        last = snapshot?;
        let (verdict, new_steps) = judge(&last, target)?;
        steps = new_steps;
        if statuses.take_interruption() {
            progress.keep_lines();
        }
        if show_job_logs(client, &last, target, &mut logs, progress).await {
            tick = Some(LIVE_TICK);
        }
        progress.update(&steps);
        if !matches!(verdict, WaitState::Failing(_)) {
            failing_since = None;
        }
        match verdict {
            WaitState::Reached => {
                if last.replicas.iter().all(|replica| replica.ports.is_empty()) || begun.elapsed() >= PORTS_TRIED {
                    progress.say(&kept_files(&last));
                    return Ok(());
                }
                tick = tick.or(Some(LIVE_TICK));
            }
            WaitState::Failing(error) => {
                let patience = if error.details.contains_key("replica") { SECOND_CHANCE } else { PATHS_TRIED };
                if failing_since.get_or_insert_with(Instant::now).elapsed() >= patience {
                    progress.say(&explanation(&last)?);
                    return Err(error);
                }
                tick = tick.or(Some(LIVE_TICK));
            }
            WaitState::Aborted(error) => {
                // The failed container of an aborted rollout is gone, but its last output was kept.
                let kept = rollout::failed(&last, target)
                    .map(|rollout| explain::outputs(&rollout.details, "  ", stderr_screen().as_ref()));
                progress.say(&kept.map_or_else(|| explanation(&last), Ok)?);
                return Err(error);
            }
            WaitState::Leaving(left) => {
                if leaving::is_held_by_dead_nodes(client, &left, progress).await {
                    return Ok(());
                }
                tick = tick.or(Some(leaving::TICK));
            }
            WaitState::Waiting => {}
        }
    }
}

/// Prints the new lines of the change's `pre_deploy` runs. Returns whether it has such runs.
async fn show_job_logs(
    client: &Client,
    status: &StatusResponse,
    target: &Target,
    logs: &mut RunLog,
    progress: &mut Progress,
) -> bool {
    for (job, run) in rollout::runs(status, target) {
        let print = |line: jaco_proto::v1::LogLine| {
            progress.print_above(&format!("{} | {}", job.name, crate::text::only_colours(&line.line)));
            Ok::<(), std::convert::Infallible>(())
        };
        if let Ok(Some(warning)) = logs.read(client, job, run, print).await {
            progress.print_above(&format!("Warning: {warning}"));
        }
    }
    rollout::runs(status, target).next().is_some()
}

fn kept_files(status: &StatusResponse) -> String {
    let kept = status
        .replicas
        .iter()
        .filter_map(|replica| Some((&replica.id, replica.details.get(jaco_types::KEPT_FILES_DETAIL)?)));
    kept.map(|(id, files)| crate::text::one_line(&format!("Note: {id} keeps what it has changed: {files}")) + "\n")
        .collect()
}

/// Explains why replicas of a snapshot do not run.
fn explanation(status: &StatusResponse) -> Result<String, UserError> {
    let replicas = status.replicas.iter().cloned().map(replica::Summary::try_from);
    Ok(explain::explain(&replicas.collect::<Result<Vec<_>, _>>()?, stderr_screen().as_ref()))
}

/// The error at the deadline. It says what each replica is still waiting for.
fn timed_out(target: &Target, deadline: Deadline, steps: &[Step]) -> UserError {
    let missing: Vec<&Step> = steps.iter().filter(|step| step.standing != Standing::Done).collect();
    let list = missing.iter().map(|step| format!("{} {}", step.id, step.text())).collect::<Vec<_>>().join("; ");
    let list = if list.is_empty() { "its replicas have not been scheduled".to_owned() } else { list };
    let error = UserError::new(
        ErrorCode::WaitTimeout,
        format!(
            "revision {} of deployment {} is not running after {} and goes on in the cluster: {list}",
            target.revision,
            target.deployment,
            duration(deadline.length())
        ),
    )
    .with("deployment", &target.deployment)
    .with("revision", target.revision);
    missing.iter().fold(error, |error, step| error.with(&step.id, step.text()))
}

/// The outcome of the change after a wait. `None` when the error says nothing about the change itself.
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
