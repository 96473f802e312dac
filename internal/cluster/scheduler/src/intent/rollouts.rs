//! Pauses, resumes and aborts rollouts, and starts job runs on demand.

use jaco_state::{Growth, Transaction, View};
use jaco_types::{
    ClusterMeta, Deployment, DeploymentName, DeploymentSpec, Job, Requester, Rollout, RolloutState, RunTrigger,
    ServiceName, Stored, Templates, UserError,
};

use super::pending::pending_deployment;
use super::{AllowedBinds, authorize_host_access, find_deployment, rollback};
use crate::error::{MissingFeature, RolloutError, ServiceError};
use crate::jobs;

/// An operator's command for a deployment's open rollouts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RolloutCommand {
    /// Stops replacing replicas.
    Pause,
    /// Continues the rollouts, and verifies failed replicas again.
    Resume,
    /// Rolls the whole deployment back to its last stable revision, the last one whose rollouts all completed.
    Abort {
        /// If set, the abort is rejected unless this revision is the active one.
        revision: Option<u64>,
    },
}

/// The effect of a pause or a resume.
struct Transition {
    /// The audit event type.
    event: &'static str,
    state: RolloutState,
    reason: String,
    /// The amount added to the deployment's attempt counter. A failed health verification counts only in the attempt in
    /// which it was reported.
    attempt_increment: u64,
}

pub(super) fn check_level(view: &View) -> Result<(), MissingFeature> {
    if view.cluster().is_some_and(ClusterMeta::has_rollouts) { Ok(()) } else { Err(MissingFeature::Rollouts) }
}

pub(super) fn check_spec(view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    let mut using_peer_list = spec.services.iter().filter(|(_, service)| service.templates == Some(Templates::Peers));
    if let Some((name, _)) = using_peer_list.find(|(_, service)| service.replicas > Templates::MAX_PEERS) {
        return Err(ServiceError::TooManyPeers(name.clone()).into());
    }
    if spec.needs_probes_level() && !view.cluster().is_some_and(ClusterMeta::has_probes) {
        return Err(MissingFeature::Probes.into());
    }
    if spec.is_compose_up && !view.cluster().is_some_and(ClusterMeta::has_compose_up) {
        return Err(MissingFeature::ComposeUp.into());
    }
    let has_auto_update = spec.services.values().any(|service| service.auto_update.is_some());
    if has_auto_update && !view.cluster().is_some_and(ClusterMeta::has_delivery) {
        return Err(MissingFeature::AutoUpdate.into());
    }
    if spec.sandbox_templates().next().is_some() {
        super::access::check_sandboxes_level(view)?;
    }
    if spec.needs_rollouts_level() {
        check_level(view)?;
    }
    Ok(())
}

/// Begins a command's transaction. The requester needs permission to run the containers that the command results in.
fn begin(view: &View, name: &DeploymentName, revision: u64, requester: &Requester) -> Result<Transaction, UserError> {
    check_level(view)?;
    if let Some(spec) = view.spec(name, revision) {
        super::authorize_scope(view, spec, requester)?;
        authorize_host_access(spec, requester, &AllowedBinds::of(view))?;
    }
    let mut transaction = Transaction::new(requester.identity.as_str());
    transaction.check_unchanged::<Deployment>(name.as_str(), view.version::<Deployment>(name.as_str()));
    Ok(transaction)
}

/// Executes a command on all open rollouts of a deployment, or on one service's rollout.
///
/// Errors: `deployment_not_found`; `privilege_denied`; `conflict` if no rollout is open; `no_previous_revision` if
/// there is no revision to roll back to.
pub fn run_rollout_command(
    view: &View,
    name: &DeploymentName,
    service: Option<&ServiceName>,
    command: RolloutCommand,
    requester: &Requester,
) -> Result<Transaction, UserError> {
    let deployment = find_deployment(view, name)?;
    let active = deployment.active_revision;
    if matches!(command, RolloutCommand::Abort { revision: Some(expected) } if expected != active) {
        return Err(RolloutError::Superseded { active }.into());
    }
    let is_selected =
        |rollout: &&Rollout| rollout.is_open() && service.is_none_or(|service| rollout.service == *service);
    let open: Vec<&Rollout> = view.of_deployment::<Rollout>(name).filter(is_selected).collect();
    let first = *open.first().ok_or_else(|| RolloutError::NoneInProgress(name.clone()))?;
    let Transition { event, state, reason, attempt_increment } = match command {
        RolloutCommand::Pause => Transition {
            event: "rollout_paused",
            state: RolloutState::Paused,
            reason: format!(
                "paused by {}; continue with `jaco rollout resume {name}` or a new apply",
                requester.identity
            ),
            attempt_increment: 0,
        },
        RolloutCommand::Resume => Transition {
            event: "rollout_resumed",
            state: RolloutState::InProgress,
            reason: String::new(),
            attempt_increment: 1,
        },
        RolloutCommand::Abort { .. } => {
            let transaction = begin(view, name, deployment.outcomes.baseline.unwrap_or_default(), requester)?;
            return abort(
                transaction,
                view,
                deployment,
                Rollout {
                    reason: format!("aborted by {}", requester.identity),
                    aborted_by: Some(requester.identity.to_string()),
                    ..first.clone()
                },
            );
        }
    };
    let mut transaction = begin(view, name, deployment.active_revision, requester)?;
    for rollout in open.into_iter().filter(|rollout| rollout.state != state) {
        transaction.check_unchanged::<Rollout>(rollout.key(), view.version::<Rollout>(&rollout.key()));
        transaction.put(Rollout { state, reason: reason.clone(), details: Default::default(), ..rollout.clone() });
    }
    // Every planner transaction checks this record, so one that was planned before a pause cannot commit after it.
    transaction.put(Deployment { attempt: deployment.attempt + attempt_increment, ..deployment.clone() });
    transaction.audit(event, [("deployment", name.to_string()), ("revision", deployment.active_revision.to_string())]);
    Ok(transaction)
}

/// Reactivates the last stable revision because the rollout `cause` was aborted. The transaction must check the
/// deployment's record.
///
/// The revision's own record is unchanged, so its containers keep the permissions of the identity that applied it.
pub(crate) fn abort(
    mut transaction: Transaction,
    view: &View,
    deployment: &Deployment,
    cause: Rollout,
) -> Result<Transaction, UserError> {
    let name = &deployment.name;
    let aborted = deployment.active_revision;
    let no_rollback_target = || RolloutError::NoRollbackTarget(name.clone());
    let revision =
        deployment.outcomes.baseline.filter(|baseline| *baseline != aborted).ok_or_else(no_rollback_target)?;
    let spec = view.spec(name, revision).ok_or_else(no_rollback_target)?;
    rollback::reactivate(&mut transaction, view, spec)?;
    let subject = |revision: u64| [("deployment", name.to_string()), ("revision", revision.to_string())];
    transaction.audit(
        "rollout_aborted",
        subject(aborted).into_iter().chain([("service", cause.service.to_string()), ("reason", cause.reason.clone())]),
    );
    transaction.audit("rollback", subject(revision));
    let mut rolled_back =
        pending_deployment(view, Some(deployment), spec, revision, jaco_types::RevisionKind::Rollback);
    rolled_back.outcomes.aborted.insert(aborted);
    rolled_back.outcomes.ran.retain(|revision| *revision != aborted);
    rolled_back.outcomes.last_abort =
        Some(Box::new(Rollout { state: RolloutState::Aborted, target_revision: aborted, ..cause }));
    transaction.put(rolled_back);
    Ok(transaction)
}

/// Adds a run to a job. The transaction's reply is the run number, in decimal.
///
/// Errors: `deployment_not_found`; `unknown_service`; `privilege_denied`; `conflict` if the job is stopped or does not
/// allow another run.
pub fn run_job(
    view: &View,
    deployment: &DeploymentName,
    name: &ServiceName,
    requester: &Requester,
    now_ms: u64,
) -> Result<Transaction, UserError> {
    let record = find_deployment(view, deployment)?;
    let no_such_job = || RolloutError::NoSuchJob { deployment: deployment.clone(), job: name.clone() };
    let service = view.active_spec(deployment).and_then(|spec| spec.services.get(name)).ok_or_else(no_such_job)?;
    let spec = service.job.as_ref().ok_or_else(no_such_job)?;
    if service.stopped.is_some() {
        return Err(RolloutError::JobStopped { deployment: deployment.clone(), job: name.clone() }.into());
    }
    let mut transaction = begin(view, deployment, record.active_revision, requester)?;
    let mut job = jobs::job_record(view, record, name);
    let Some(number) = jobs::add_run(view, &mut job, spec, RunTrigger::Manual, now_ms) else {
        return Err(RolloutError::JobAlreadyRunning { deployment: deployment.clone(), job: name.clone() }.into());
    };
    transaction
        .within_quota(Growth::default())
        .check_unchanged::<Job>(job.key(), view.version::<Job>(&job.key()))
        .put(job);
    if view.is_asleep(deployment) {
        // Wake the deployment in the same transaction, because a run does not wait for a dependency that has no
        // replicas.
        transaction.put(Deployment { autoscaled: Default::default(), ..record.clone() });
    }
    transaction
        .audit("job_run", [("deployment", deployment.as_str()), ("job", name.as_str())])
        .reply(number.to_string());
    Ok(transaction)
}
