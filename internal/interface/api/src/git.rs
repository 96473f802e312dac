//! Serves `Git`, and the requests that reach the leader's Git tasks from other nodes.

use jaco_proto::v1;
use jaco_proto::v1::git_server::Git;
use jaco_types::{GitSource, UserError};
use tonic::Request;

use crate::Api;
use crate::caller::operator;
use crate::node_requests::NodeHandler;
use crate::request_id::request_id;
use crate::response_stream::{RpcResult, respond};

#[tonic::async_trait]
impl Git for Api {
    async fn add(&self, request: Request<v1::AddGitSourceRequest>) -> RpcResult<v1::GitSource> {
        let (requester, request) = (operator(&request)?.requester(), request.into_inner());
        respond(async { self.parts().git()?.add(&request, &requester, request_id(request.request_id.clone())?).await })
            .await
    }

    async fn set(&self, request: Request<v1::SetGitSourceRequest>) -> RpcResult<v1::GitSource> {
        let (requester, request) = (operator(&request)?.requester(), request.into_inner());
        respond(async { self.parts().git()?.set(&request, &requester, request_id(request.request_id.clone())?).await })
            .await
    }

    async fn remove(&self, request: Request<v1::RemoveRequest>) -> RpcResult<v1::RemoveResponse> {
        let (caller, request) = (operator(&request)?, request.into_inner());
        respond(async {
            self.parts().git()?.remove(&request.name, &caller.name, request_id(request.request_id)?).await?;
            Ok(v1::RemoveResponse { name: request.name, removed: true })
        })
        .await
    }

    async fn list(&self, request: Request<v1::ListRequest>) -> RpcResult<v1::GitSourceList> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view_for(&caller)?;
            let describe =
                |source: &GitSource| self.parts().git()?.describe(&view, source.name.as_str(), &caller.requester());
            Ok(v1::GitSourceList { sources: view.list::<GitSource>().map(describe).collect::<Result<_, _>>()? })
        })
        .await
    }

    async fn get_runs(&self, request: Request<v1::GetGitRunsRequest>) -> RpcResult<v1::GitRuns> {
        let (caller, v1::GetGitRunsRequest { deployment, number }) = (operator(&request)?, request.into_inner());
        respond(async {
            caller.check_deployment(&deployment)?;
            let mut runs = self.parts().git()?.runs(&self.view()?, &deployment, number)?;
            if runs.runs.first().is_some_and(|run| run.result == "running" && [0, run.number].contains(&number)) {
                // The stored log follows when the run has finished.
                runs.log = self.call_leader(v1::LiveGitLogRequest { deployment }).await.unwrap_or_default().log;
            }
            Ok(runs)
        })
        .await
    }

    async fn sync(&self, request: Request<v1::SyncGitRequest>) -> RpcResult<v1::SyncGitResponse> {
        let (caller, request) = (operator(&request)?, request.into_inner());
        respond(async {
            caller.check_deployment(&request.deployment)?;
            let id = request_id(request.request_id)?;
            let last_number = self.parts().git()?.sync(&request.deployment, &caller.name, id).await?;
            // Before the first run, no record changes. If this call fails, the next poll does the same.
            self.call_leader(v1::PollGitRequest { name: request.deployment }).await.ok();
            Ok(v1::SyncGitResponse { last_number })
        })
        .await
    }
}

impl NodeHandler for v1::PollGitRequest {
    async fn reply(self, api: &Api) -> Result<v1::PollGitResponse, UserError> {
        api.parts().git()?.poll(&self.name);
        Ok(v1::PollGitResponse {})
    }
}

impl NodeHandler for v1::LiveGitLogRequest {
    async fn reply(self, api: &Api) -> Result<v1::LiveGitLog, UserError> {
        Ok(v1::LiveGitLog { log: api.parts().git()?.live_log(&self.deployment) })
    }
}
