//! Serves `Sandboxes` by delegating each call to `jaco_sandboxes`.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1::sandboxes_server::Sandboxes;
use jaco_proto::{to_status, v1};
use jaco_types::UserError;
use tonic::{Request, Response, Streaming};

use crate::Api;
use crate::caller::operator;
use crate::exec::{ExecResponses, first_message, split_failure};
use crate::node_requests::NodeHandler;
use crate::response_stream::{ResponseStream, RpcResult, respond};

#[tonic::async_trait]
impl Sandboxes for Api {
    async fn create(&self, request: Request<v1::CreateSandboxRequest>) -> RpcResult<v1::Sandbox> {
        let requester = operator(&request)?.requester();
        respond(async { self.parts().sandboxes()?.create(request.into_inner(), &requester).await }).await
    }

    async fn list(&self, request: Request<v1::ListSandboxesRequest>) -> RpcResult<v1::SandboxList> {
        let requester = operator(&request)?.requester();
        respond(async { Ok(self.parts().sandboxes()?.list(request.get_ref(), &requester)) }).await
    }

    async fn get(&self, request: Request<v1::SandboxRequest>) -> RpcResult<v1::Sandbox> {
        let requester = operator(&request)?.requester();
        respond(async { self.parts().sandboxes()?.get(&request.get_ref().id, &requester).await }).await
    }

    async fn extend(&self, request: Request<v1::ExtendSandboxRequest>) -> RpcResult<v1::Sandbox> {
        let requester = operator(&request)?.requester();
        respond(async { self.parts().sandboxes()?.extend(request.get_ref(), &requester).await }).await
    }

    async fn stop(&self, request: Request<v1::SandboxRequest>) -> RpcResult<v1::Sandbox> {
        let requester = operator(&request)?.requester();
        respond(async { self.parts().sandboxes()?.stop(&request.get_ref().id, &requester).await }).await
    }

    async fn remove(&self, request: Request<v1::SandboxRequest>) -> RpcResult<v1::Sandbox> {
        let requester = operator(&request)?.requester();
        respond(async { self.parts().sandboxes()?.remove(&request.get_ref().id, &requester).await }).await
    }

    type ExecStream = ResponseStream<v1::ExecResponse>;

    async fn exec(&self, request: Request<Streaming<v1::ExecRequest>>) -> RpcResult<Self::ExecStream> {
        let caller = operator(&request)?;
        let mut messages = request.into_inner();
        let permit = self.call_limits().execs.take(&caller).map_err(|error| to_status(&error))?;
        let start = first_message(&mut messages).await?;
        let (input, failure) = split_failure(messages.map_ok(Some).boxed());
        let started = respond(async { self.parts().sandboxes()?.exec(start, input, &caller.requester()).await });
        let responses = started.await?.into_inner().map_err(move |error| {
            let _keep_permit = &permit;
            to_status(&error)
        });
        Ok(Response::new(Box::pin(ExecResponses { responses: responses.boxed(), failure })))
    }

    type LogsStream = ResponseStream<v1::LogsResponse>;

    async fn logs(&self, request: Request<v1::LogsRequest>) -> RpcResult<Self::LogsStream> {
        let caller = operator(&request)?;
        let request = request.into_inner();
        let found = respond(async { self.parts().sandboxes()?.find(&request.replica_id, &caller.requester()).await });
        let sandbox = found.await?.into_inner();
        // Search only the container's output, because ingress and build logs do not belong to the sandbox.
        let search =
            request.search.map(|search| v1::LogSearch { sources: Vec::new(), includes_removed: true, ..search });
        let deployment = sandbox.deployment.into();
        let service = sandbox.template.into();
        respond(self.open_logs(v1::LogsRequest { deployment, service, search, ..request }, &caller)).await
    }
}

impl NodeHandler for v1::OfferSandboxRequest {
    /// The requesting node applies its own, shorter timeout.
    const TIMEOUT: Duration = Duration::from_secs(30);

    async fn reply(self, api: &Api) -> Result<v1::OfferSandboxResponse, UserError> {
        api.parts().sandboxes()?.offer(self).await
    }
}
