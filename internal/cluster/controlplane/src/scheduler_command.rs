//! Commits operator commands that control rollouts, jobs and placement.

use jaco_scheduler::intent::{self, RolloutCommand};
use jaco_state::{Commit, RequestId, Retry, Store, UpdateError, View, update};
use jaco_types::{DeploymentName, Hostname, Requester, ServiceName, UserError};

use crate::error::Step;

/// A command for the scheduler.
#[derive(Debug, Clone)]
pub enum SchedulerCommand {
    /// Pauses, resumes or aborts a rollout. See [`intent::run_rollout_command`].
    Rollout(DeploymentName, Option<ServiceName>, RolloutCommand),
    /// Runs a job now. See [`intent::run_job`].
    RunJob(DeploymentName, ServiceName),
    /// Stops scheduling new replicas on a node. See [`intent::cordon`].
    Cordon(Hostname),
}

impl SchedulerCommand {
    /// Commits the command. A retried request returns the commit of its first attempt.
    pub async fn commit(
        &self,
        store: &dyn Store,
        requester: &Requester,
        request_id: Option<RequestId>,
        now_ms: u64,
    ) -> Result<Commit, UserError> {
        let plan = |view: &View| {
            let mut transaction = match self {
                SchedulerCommand::Rollout(deployment, service, command) => {
                    intent::run_rollout_command(view, deployment, service.as_ref(), *command, requester)
                }
                SchedulerCommand::RunJob(deployment, job) => intent::run_job(view, deployment, job, requester, now_ms),
                SchedulerCommand::Cordon(hostname) => intent::cordon(view, hostname, &requester.identity),
            }?;
            transaction.request_id = request_id;
            Ok(Some(transaction))
        };
        commit_once(store, request_id, plan).await
    }
}

/// Proposes the transaction that `plan` computes, retrying until it is committed or permanently rejected.
pub(crate) async fn commit_once(
    store: &dyn Store,
    request_id: Option<RequestId>,
    plan: impl Fn(&View) -> Result<Option<jaco_state::Transaction>, UserError>,
) -> Result<Commit, UserError> {
    match update(store, Retry::default(), plan).await {
        Ok(commit) => commit.ok_or_else(|| Step::Propose.failed("the plan produced no transaction").into()),
        // Planning may have failed because the request was already committed. In that case, return that commit.
        Err(UpdateError::Plan(rejection)) => request_id.and_then(|id| store.view().commit_of(&id)).ok_or(rejection),
        Err(error) => Err(error.into_user_error()),
    }
}
