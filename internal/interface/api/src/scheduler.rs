//! Serves `Scheduler`: controls rollouts, runs jobs, cordons nodes, and explains placement.

use jaco_controlplane::{RolloutCommand, SchedulerCommand, explain};
use jaco_proto::v1;
use jaco_proto::v1::scheduler_server::Scheduler;
use jaco_state::Commit;
use jaco_types::{ErrorCode, UserError};
use tonic::Request;

use crate::Api;
use crate::caller::{Identity, operator};
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};

impl Api {
    async fn command(
        &self,
        command: SchedulerCommand,
        caller: &Identity,
        id: Option<v1::RequestId>,
    ) -> Result<Commit, UserError> {
        let id = self.linearizable_view().await.and(request_id(id))?;
        let commit =
            command.commit(&*self.parts().store, &caller.requester(), id, self.parts().deployments.now_ms()).await;
        commit.map_err(|error| caller.redact_owner(error))
    }
}

#[tonic::async_trait]
impl Scheduler for Api {
    async fn command_rollout(&self, request: Request<v1::CommandRolloutRequest>) -> RpcResult<v1::SchedulerResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            caller.check_deployment(&request.deployment)?;
            let command = match request.command() {
                v1::RolloutCommand::Pause => RolloutCommand::Pause,
                v1::RolloutCommand::Resume => RolloutCommand::Resume,
                v1::RolloutCommand::Abort => RolloutCommand::Abort { revision: request.revision },
                v1::RolloutCommand::Unspecified => {
                    return Err(UserError::new(
                        ErrorCode::ValidationFailed,
                        "the request does not specify a rollout command that this node supports",
                    ));
                }
            };
            let service = (!request.service.is_empty()).then(|| request.service.parse()).transpose()?;
            self.command(
                SchedulerCommand::Rollout(request.deployment.parse()?, service, command),
                &caller,
                request.request_id,
            )
            .await?;
            Ok(v1::SchedulerResponse {})
        })
        .await
    }

    async fn run_job(&self, request: Request<v1::RunJobRequest>) -> RpcResult<v1::RunJobResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            caller.check_deployment(&request.deployment)?;
            let commit = self
                .command(
                    SchedulerCommand::RunJob(request.deployment.parse()?, request.job.parse()?),
                    &caller,
                    request.request_id,
                )
                .await?;
            let number = String::from_utf8_lossy(&commit.reply)
                .parse()
                .map_err(|error| UserError::internal("cannot parse the job run number", error))?;
            Ok(v1::RunJobResponse { number, index: commit.index })
        })
        .await
    }

    async fn cordon(&self, request: Request<v1::CordonRequest>) -> RpcResult<v1::SchedulerResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            self.command(SchedulerCommand::Cordon(request.hostname.parse()?), &caller, request.request_id).await?;
            Ok(v1::SchedulerResponse {})
        })
        .await
    }

    async fn explain(&self, request: Request<v1::ExplainRequest>) -> RpcResult<v1::ExplainResponse> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view()?;
            self.offload(move |_| {
                let target = &request.get_ref().target;
                // The replica must be within the caller's scope, but node capacity depends on all deployments.
                if caller.deployments.is_limited() {
                    explain(&view.scoped_to(&caller.deployments), target)?;
                }
                explain(&view, target).map(|explanation| crate::render::explanation(&view, explanation))
            })
            .await
        })
        .await
    }
}
