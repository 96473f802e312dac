//! Serves `Sandboxes` by delegating each call to `jaco_sandboxes`.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1::sandboxes_server::Sandboxes;
use jaco_proto::{to_status, v1};
use jaco_types::UserError;
use tonic::{Request, Response, Streaming};

use crate::Api;
use crate::answer_stream::{Answer, AnswerStream, answer};
use crate::caller::operator;
use crate::exec::{Answers, first_message, split_failure};
use crate::questions::Answerable;

#[tonic::async_trait]
impl Sandboxes for Api {
    async fn create(&self, request: Request<v1::CreateSandboxRequest>) -> Answer<v1::Sandbox> {
        let by = operator(&request)?.requester();
        answer(async { self.parts().sandboxes()?.create(request.into_inner(), &by).await }).await
    }

    async fn list(&self, request: Request<v1::ListSandboxesRequest>) -> Answer<v1::SandboxList> {
        let by = operator(&request)?.requester();
        answer(async { Ok(self.parts().sandboxes()?.list(request.get_ref(), &by)) }).await
    }

    async fn get(&self, request: Request<v1::SandboxRequest>) -> Answer<v1::Sandbox> {
        let by = operator(&request)?.requester();
        answer(async { self.parts().sandboxes()?.get(&request.get_ref().id, &by).await }).await
    }

    async fn extend(&self, request: Request<v1::ExtendSandboxRequest>) -> Answer<v1::Sandbox> {
        let by = operator(&request)?.requester();
        answer(async { self.parts().sandboxes()?.extend(request.get_ref(), &by).await }).await
    }

    async fn stop(&self, request: Request<v1::SandboxRequest>) -> Answer<v1::Sandbox> {
        let by = operator(&request)?.requester();
        answer(async { self.parts().sandboxes()?.stop(&request.get_ref().id, &by).await }).await
    }

    async fn remove(&self, request: Request<v1::SandboxRequest>) -> Answer<v1::Sandbox> {
        let by = operator(&request)?.requester();
        answer(async { self.parts().sandboxes()?.remove(&request.get_ref().id, &by).await }).await
    }

    type ExecStream = AnswerStream<v1::ExecResponse>;

    async fn exec(&self, request: Request<Streaming<v1::ExecRequest>>) -> Answer<Self::ExecStream> {
        let caller = operator(&request)?;
        let mut messages = request.into_inner();
        let share = self.call_limits().execs.take(&caller).map_err(|error| to_status(&error))?;
        let start = first_message(&mut messages).await?;
        let (input, failure) = split_failure(messages.map_ok(Some).boxed());
        let started = answer(async { self.parts().sandboxes()?.exec(start, input, &caller.requester()).await });
        let answers = started.await?.into_inner().map_err(move |error| {
            let _held_until_the_end = &share;
            to_status(&error)
        });
        Ok(Response::new(Box::pin(Answers { answers: answers.boxed(), failure })))
    }

    type LogsStream = AnswerStream<v1::LogsResponse>;

    async fn logs(&self, request: Request<v1::LogsRequest>) -> Answer<Self::LogsStream> {
        let caller = operator(&request)?;
        let request = request.into_inner();
        let found = answer(async { self.parts().sandboxes()?.find(&request.replica_id, &caller.requester()).await });
        let sandbox = found.await?.into_inner();
        // Ingress and build logs do not belong to the sandbox.
        let search =
            request.search.map(|search| v1::LogSearch { sources: Vec::new(), includes_removed: true, ..search });
        let deployment = sandbox.deployment.into();
        let service = sandbox.template.into();
        answer(self.open_logs(v1::LogsRequest { deployment, service, search, ..request }, &caller)).await
    }
}

impl Answerable for v1::OfferSandboxRequest {
    /// The requesting node applies its own, shorter timeout.
    const DEADLINE: Duration = Duration::from_secs(30);

    async fn answer(self, api: &Api) -> Result<v1::OfferSandboxResponse, UserError> {
        api.parts().sandboxes()?.offer(self).await
    }
}
