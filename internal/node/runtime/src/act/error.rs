//! Classifies step failures into those reported to users as a replica problem and those that are only retried.

use std::collections::BTreeMap;

use jaco_guard::ControlGroups;
use jaco_types::{ErrorCode, PERMANENT_DETAIL, ReplicaState, UserError};

use super::job::Job;
use crate::container::CreateError;
use crate::engine::EngineError;
use crate::lease::StartDenied;
use crate::network::NetworkError;
use crate::plan::Problem;

/// Why a step failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum StepError {
    /// Docker is unavailable, or the known container state is stale. This is not a replica failure, and the step is
    /// retried when Docker recovers.
    EngineUnavailable(String),
    /// The image was removed between the pull and the container creation.
    ImageRemoved,
    /// The cluster does not currently allow this node to run the replica, or its spec cannot be decrypted yet. This is
    /// not a failure, and the step is retried.
    Denied(String),
    /// A container whose health a rollout is verifying does not accept connections on this port yet.
    PortClosed(u16),
    /// The container can never start again and has no processes, so it must be replaced.
    Unstartable(Problem),
    /// A problem that is reported to users.
    Problem(Problem),
}

impl From<UserError> for StepError {
    fn from(error: UserError) -> Self {
        let is_permanent = error.details.contains_key(PERMANENT_DETAIL);
        StepError::Problem(problem(error.code, error.message).permanent_if(is_permanent))
    }
}

/// Used for the steps of `jaco run`, which no plan retries.
impl From<StepError> for UserError {
    fn from(error: StepError) -> Self {
        match error {
            StepError::Problem(problem) | StepError::Unstartable(problem) => {
                UserError::new(problem.code, problem.message)
            }
            StepError::EngineUnavailable(reason) | StepError::Denied(reason) => {
                UserError::new(ErrorCode::DockerError, reason)
            }
            StepError::PortClosed(port) => UserError::new(
                ErrorCode::DockerError,
                format!("the container does not accept connections on port {port}"),
            ),
            StepError::ImageRemoved => UserError::new(
                ErrorCode::ImagePullFailed,
                "the image was removed before the container was created; try again",
            ),
        }
    }
}

pub(super) fn docker_problem(message: String) -> StepError {
    StepError::Problem(problem(ErrorCode::DockerError, message))
}

pub(super) fn permanent_problem(message: String) -> StepError {
    StepError::Problem(problem(ErrorCode::DockerError, message).permanent_if(true))
}

pub(super) fn problem(code: ErrorCode, message: String) -> Problem {
    Problem { state: ReplicaState::Failed, code, message, details: BTreeMap::new() }
}

pub(super) fn denied_step(job: &Job, denied: &StartDenied) -> StepError {
    tracing::debug!(replica = %job.id, error = denied as &dyn std::error::Error, "not allowed to start the exclusive replica yet");
    StepError::Denied(denied.to_string())
}

pub(super) fn step_error(job: &Job, error: &EngineError) -> StepError {
    let message = error.to_string();
    match error {
        EngineError::Unreachable { .. } => StepError::EngineUnavailable(message),
        EngineError::Rejected { .. } | EngineError::NotFound { .. }
            if message.contains("bind source path does not exist") =>
        {
            let source = message.rsplit(": ").next().unwrap_or_default().trim().to_owned();
            let text = format!(
                "bind mount source {source:?} does not exist on this node; create it, or mount the disk that \
                 contains it"
            );
            let mut problem = problem(ErrorCode::BindSourceMissing, text);
            problem.details.insert("source".to_owned(), source);
            StepError::Problem(problem)
        }
        EngineError::Rejected { .. }
        | EngineError::NotFound { .. }
        | EngineError::Conflict { .. }
        | EngineError::Timeout { .. }
        | EngineError::Invalid { .. } => {
            tracing::debug!(replica = %job.id, step = ?job.step, %error, "Docker request failed");
            StepError::Problem(problem(ErrorCode::DockerError, message).permanent_if(error.is_container_invalid()))
        }
    }
}

/// Classifies the error of a start call. Kills what is left of a container that must be replaced: Docker may have lost
/// track of a running process, which must not share a volume with the replacement.
pub(super) async fn start_error(job: &Job, container: &str, error: &EngineError) -> StepError {
    let id = container.to_owned();
    let kill_leftovers = || tokio::task::spawn_blocking(move || ControlGroups::kill_with_certainty(&[&id]));
    if error.is_stale_state(container) && kill_leftovers().await.unwrap_or_default() {
        return StepError::Unstartable(problem(ErrorCode::DockerError, format!("{error}; replacing the container")));
    }
    step_error(job, error)
}

pub(super) fn network_error(job: &Job, error: NetworkError) -> StepError {
    match error {
        NetworkError::Engine(error) => step_error(job, &error),
        NetworkError::NotReady(error) => {
            StepError::Problem(Problem { state: ReplicaState::Pending, ..problem(error.code, error.message) })
        }
        NetworkError::Failed(error) => StepError::Problem(problem(error.code, error.message)),
    }
}

pub(super) fn create_error(error: &CreateError) -> StepError {
    match error {
        CreateError::PeerMissing { service } => {
            let mut waiting =
                Problem { state: ReplicaState::Pending, ..problem(ErrorCode::DependsOnUnmet, error.to_string()) };
            waiting.details.insert("waiting_on".to_owned(), service.to_string());
            StepError::Problem(waiting)
        }
        CreateError::UnsupportedValue { .. } | CreateError::EngineTooOld { .. } => permanent_problem(error.to_string()),
    }
}
