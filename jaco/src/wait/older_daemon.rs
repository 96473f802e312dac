//! Stands in for the verdict of a daemon before 0.0.3, which gives none. Pure.
//!
//! It goes by states and codes alone. Where those do not decide, as for an image that is missing at a first apply, the wait lasts until
//! its deadline.

use jaco_proto::v1::{self, Deployment, Outcome, Replica, StatusResponse, outcome::State};
use jaco_types::{ErrorCode, RolloutState};

use super::{Target, aborted, is_new, reason_of, rollout};

pub(super) fn outcome(status: &StatusResponse, deployment: &Deployment, target: &Target) -> Outcome {
    if let Some(rollout) = rollout::failed(status, target) {
        let mut outcome = failed(target, &rollout.reason, "");
        outcome.error.iter_mut().for_each(|error| error.details.extend(rollout.details.clone()));
        return outcome;
    }
    let plain =
        |state: State| Outcome { state: state.into(), revision: deployment.applied_revision, ..Outcome::default() };
    let may_go_back = status
        .rollouts
        .iter()
        .any(|rollout| rollout.state == RolloutState::InProgress.as_str() && rollout.details.is_empty());
    if deployment.applied_revision != target.revision || may_go_back {
        return plain(State::Waiting);
    }
    let details = &deployment.status_details;
    let is_failure =
        |reason: &&String| [ErrorCode::JobFailed, ErrorCode::PortConflict].iter().any(|code| *reason == code.as_str());
    if let Some((reason, message)) = details.get("reason").filter(is_failure).zip(details.get("message")) {
        return failed(target, message, reason);
    }
    let exhausted = ErrorCode::RestartExhausted.as_str();
    let has_failed = |replica: &&Replica| {
        let may_recover = !replica.depends_on.is_empty() && !replica.details.contains_key(jaco_types::FINAL_DETAIL);
        is_new(replica, target) && replica.code.as_deref() == Some(exhausted) && !may_recover
    };
    if let Some(replica) = status.replicas.iter().find(has_failed) {
        return failed(target, &format!("{} failed: {}", replica.id, reason_of(replica)), exhausted);
    }
    let is_done = |replica: &Replica| {
        is_new(replica, target) && matches!(replica.state(), v1::ReplicaState::Running | v1::ReplicaState::Completed)
    };
    let is_reached = deployment.status() == v1::DeploymentStatus::Active && status.replicas.iter().all(is_done);
    plain(if is_reached { State::Reached } else { State::Waiting })
}

fn failed(target: &Target, why: &str, cause: &str) -> Outcome {
    let mut error = aborted(target, why);
    if !cause.is_empty() {
        error = error.with("cause", cause);
    }
    let error = v1::ErrorDetail { code: error.code.to_string(), message: error.message, details: error.details };
    Outcome { state: State::Failed.into(), revision: target.revision, error: Some(error), ..Outcome::default() }
}
