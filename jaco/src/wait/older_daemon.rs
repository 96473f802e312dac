//! Determines the outcome of a change for daemons older than 0.0.3, which do not report one.
//!
//! It uses only states and error codes. If those are inconclusive, as for a missing image on a first apply, the wait
//! lasts until its deadline.

use std::time::Duration;

use jaco_proto::v1::{self, Deployment, Replica, StatusResponse};
use jaco_types::{ErrorCode, FINAL_DETAIL, RolloutState};

use super::{Target, WaitState, aborted, is_up_to_date, reason_of, replaced, rollout};

/// A node that cannot open a published port reports it within this time.
const PORT_CHECK_PERIOD: Duration = Duration::from_secs(2);
/// Nodes recheck bind mount source paths within this time.
const PATH_CHECK_PERIOD: Duration = Duration::from_secs(5);
/// How long to wait for a failing replica to recover if it depends on other services, which may not have been ready.
const DEPENDENCY_GRACE_PERIOD: Duration = Duration::from_secs(30);

pub(super) fn evaluate(status: &StatusResponse, deployment: &Deployment, target: &Target) -> WaitState {
    if let Some(rollout) = rollout::failed(status, target) {
        let mut error = aborted(target, &rollout.reason);
        error.details.extend(rollout.details.clone());
        return WaitState::Aborted(error);
    }
    if deployment.applied_revision != target.revision {
        return replaced(target, deployment.applied_revision);
    }
    let may_roll_back = status
        .rollouts
        .iter()
        .any(|rollout| rollout.state == RolloutState::InProgress.as_str() && rollout.details.is_empty());
    if may_roll_back {
        return WaitState::Waiting;
    }
    if let Some(failure) = status_failure(deployment, target).or_else(|| replica_failure(status, target)) {
        return failure;
    }
    let (leaving, staying): (Vec<_>, Vec<_>) =
        status.replicas.iter().partition(|replica| replica.state() == v1::ReplicaState::Stopped);
    let is_done = |replica: &&Replica| {
        is_up_to_date(replica, target)
            && matches!(replica.state(), v1::ReplicaState::Running | v1::ReplicaState::Completed)
    };
    if deployment.status() != v1::DeploymentStatus::Active || !staying.iter().all(is_done) {
        WaitState::Waiting
    } else if !leaving.is_empty() {
        WaitState::Leaving(leaving.into_iter().cloned().collect())
    } else if staying.iter().any(|replica| !replica.ports.is_empty()) {
        WaitState::Provisional(PORT_CHECK_PERIOD, Box::new(WaitState::Reached(Vec::new())))
    } else {
        WaitState::Reached(Vec::new())
    }
}

fn status_failure(deployment: &Deployment, target: &Target) -> Option<WaitState> {
    let reason = ErrorCode::parse(deployment.status_details.get("reason")?)?;
    let failed = WaitState::Aborted(aborted(target, deployment.status_details.get("message")?).with("cause", reason));
    if reason == ErrorCode::BindSourceMissing {
        return Some(WaitState::Provisional(PATH_CHECK_PERIOD, Box::new(failed)));
    }
    [ErrorCode::JobFailed, ErrorCode::PortConflict].contains(&reason).then_some(failed)
}

fn replica_failure(status: &StatusResponse, target: &Target) -> Option<WaitState> {
    let code_of = |replica: &Replica| ErrorCode::parse(replica.code.as_deref()?).filter(|code| code.is_permanent());
    let (replica, code) = status
        .replicas
        .iter()
        .filter(|replica| is_up_to_date(replica, target))
        .find_map(|replica| Some((replica, code_of(replica)?)))?;
    let mut error = aborted(target, &format!("{} failed: {}", replica.id, reason_of(replica)));
    error.details.extend(replica.details.clone());
    let failed = WaitState::Aborted(error.with("replica", &replica.id).with("cause", code));
    let may_recover = code == ErrorCode::RestartExhausted
        && !replica.depends_on.is_empty()
        && !replica.details.contains_key(FINAL_DETAIL);
    Some(if may_recover { WaitState::Provisional(DEPENDENCY_GRACE_PERIOD, Box::new(failed)) } else { failed })
}
