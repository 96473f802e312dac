//! Commits operator commands that control rollouts, jobs and placement.

use jaco_scheduler::intent::{self, RolloutCommand};
use jaco_state::{Commit, RequestId, Retry, Store, UpdateError, View, update};
use jaco_types::{DeploymentName, Hostname, Requester, ServiceName, UserError};

use crate::error::Step;

/// A command for the scheduler.
#[derive(Debug, Clone)]
pub enum SchedulerCommand {
    /// See [`intent::command_rollouts`].
    Rollout(DeploymentName, Option<ServiceName>, RolloutCommand),
    /// See [`intent::run_job`].
    RunJob(DeploymentName, ServiceName),
    /// See [`intent::cordon`].
    Cordon(Hostname),
}

impl SchedulerCommand {
    /// Commits the command. A retried request returns the commit of its first attempt.
    pub async fn commit(
        &self,
        store: &dyn Store,
        by: &Requester,
        request: Option<RequestId>,
        now_ms: u64,
    ) -> Result<Commit, UserError> {
        let plan = |view: &View| {
            let mut transaction = match self {
                SchedulerCommand::Rollout(deployment, service, command) => {
                    intent::command_rollouts(view, deployment, service.as_ref(), *command, by)
                }
                SchedulerCommand::RunJob(deployment, job) => intent::run_job(view, deployment, job, by, now_ms),
                SchedulerCommand::Cordon(hostname) => intent::cordon(view, hostname, &by.identity),
            }?;
            transaction.request_id = request;
            Ok(Some(transaction))
        };
        commit_once(store, request, plan).await
    }
}

/// Proposes the transaction that `plan` computes, retrying until it is committed or permanently rejected.
pub(crate) async fn commit_once(
    store: &dyn Store,
    request: Option<RequestId>,
    plan: impl Fn(&View) -> Result<Option<jaco_state::Transaction>, UserError>,
) -> Result<Commit, UserError> {
    match update(store, Retry::default(), plan).await {
        Ok(commit) => commit.ok_or_else(|| Step::Propose.failed("the plan produced no transaction").into()),
        // Planning may have failed because the request was already committed. In that case, return that commit.
        Err(UpdateError::Plan(rejection)) => request.and_then(|id| store.view().commit_of(&id)).ok_or(rejection),
        Err(error) => Err(error.into_user_error()),
    }
}
