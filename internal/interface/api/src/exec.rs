//! Serves `Deploy.Exec`: runs a command in a container, or an action on a container, on any node.
//!
//! The node that receives the call finds the container, checks the caller's permissions, and writes an audit event
//! before the command starts. The node that runs the container checks the permissions again, because the receiving
//! node's cluster state may be stale. Nothing is buffered in between, so a side that stops reading applies backpressure
//! to the other. The exec session ends when its response stream is dropped, including when the authorizer closes the
//! stream of a caller that has lost its permissions ([`crate::access::authorizer`]).

mod prepare;
pub(crate) mod target;

use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::Fuse;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt};

use jaco_proto::v1::exec_start::Action;
use jaco_proto::{to_status, v1};
use jaco_types::{ErrorCode, Node, Requester, UserError};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use self::prepare::{audit, prepare};
use crate::Api;
use crate::caller::Identity;
use crate::daemon::{AuthorizedExec, ExecMessages};
use crate::long_calls::requester;
use crate::node::Target;
use crate::response_stream::ResponseStream;

impl Api {
    /// Starts a command for an operator.
    pub(crate) async fn open_exec(
        &self,
        caller: &Identity,
        mut messages: Streaming<v1::ExecRequest>,
    ) -> Result<ResponseStream<v1::ExecResponse>, Status> {
        let permits = self.take_permits(caller).map_err(|error| to_status(&error))?;
        let start = first_message(&mut messages).await?;
        if let Some(Action::Volume(action)) = &start.action {
            return self
                .exec_on_volume(caller, &start.target, action, messages, permits)
                .await
                .map_err(|error| to_status(&error));
        }
        let view = self.linearizable_view().await.map_err(|error| to_status(&error))?;
        // The caller may have been revoked between the start of the call and its first message. Its name may even have
        // been reissued with a different scope.
        let prepared = requester(&view, &caller.name)
            .and_then(|exec_requester| {
                prepare(&view, &Requester { deployments: caller.deployments.clone(), ..exec_requester }, start)
            })
            .map_err(|error| to_status(&error))?;
        let host = view.get::<Node>(&prepared.node.to_string()).map(|node| node.hostname.to_string());
        let started = v1::ExecStarted { replica_id: prepared.start.target.clone(), host: host.unwrap_or_default() };
        let event = audit(&view, &prepared, &started.host);
        self.parts().store.propose(event).await.map_err(|error| to_status(&error.user_error()))?;
        let first = v1::ExecResponse { event: Some(v1::exec_response::Event::Started(started)) };
        let responses = self.run(prepared, messages.map(|message| message.map(Some)).boxed()).await?;
        let responses = futures_util::stream::iter([Ok(first)]).chain(responses);
        Ok(Box::pin(responses.map(move |response| {
            let _keep_permits = &permits;
            response
        })))
    }

    /// Starts a command in a container on this node, for an operator who called another node.
    pub(crate) async fn exec_for_node(
        &self,
        mut messages: Streaming<v1::NodeExecRequest>,
    ) -> Result<ResponseStream<v1::ExecResponse>, Status> {
        let first = messages.message().await?.and_then(|first| first.message);
        let Some(v1::node_exec_request::Message::Start(start)) = first else {
            return Err(to_status(&malformed("the first message does not specify what to run")));
        };
        let command = v1::ExecStart { target: start.replica_id, ..start.command.unwrap_or_default() };
        if let Some(Action::Volume(action)) = &command.action {
            return self
                .exec_on_local_volume(&start.identity, &command.target, action, messages)
                .await
                .map_err(|error| to_status(&error));
        }
        let view = self.linearizable_view().await.map_err(|error| to_status(&error))?;
        // A worker has no tokens, and relies on the check that the calling manager has made.
        let is_worker = self.parts().consensus.is_worker();
        let exec_requester = match is_worker {
            true => Ok(jaco_types::Requester { identity: start.identity, ..jaco_types::Requester::local() }),
            false => requester(&view, &start.identity),
        };
        let mut prepared = exec_requester
            .and_then(|exec_requester| prepare(&view, &exec_requester, command))
            .map_err(|error| to_status(&error))?;
        // With its partial view, a worker may prefer another node for a one-off container.
        if is_worker && matches!(prepared.start.action, Some(Action::Run(_))) {
            prepared.node = self.parts().node;
        }
        if prepared.node != self.parts().node {
            let text = format!("replica {} has been rescheduled to another node; try again", prepared.start.target);
            return Err(to_status(
                &UserError::new(ErrorCode::Conflict, text).with("replica_id", &prepared.start.target),
            ));
        }
        let further = messages.map(|message| {
            message.map(|message| match message.message {
                Some(v1::node_exec_request::Message::Further(further)) => Some(further),
                Some(v1::node_exec_request::Message::Start(_)) | None => None,
            })
        });
        self.run(prepared, further.boxed()).await
    }

    async fn run(
        &self,
        command: AuthorizedExec,
        messages: BoxStream<'static, Result<Option<v1::ExecRequest>, Status>>,
    ) -> Result<ResponseStream<v1::ExecResponse>, Status> {
        let (messages, failure) = split_failure(messages);
        let responses = match self.target_by_id(command.node) {
            Ok(Target::Local) => self.parts().containers.exec(command, messages).await,
            Ok(Target::Remote(node)) => self.parts().other_nodes.exec(*node, command, messages).await,
            Err(error) => Err(error),
        };
        let responses = responses.map_err(|error| to_status(&error))?;
        Ok(Box::pin(ExecResponses { responses, failure }))
    }
}

pub(crate) async fn first_message(messages: &mut Streaming<v1::ExecRequest>) -> Result<v1::ExecStart, Status> {
    use v1::exec_request::Message;
    match messages.message().await?.and_then(|first| first.message) {
        Some(Message::Start(start)) => Ok(start),
        Some(Message::Input(_) | Message::Size(_) | Message::End(_)) | None => {
            Err(to_status(&malformed("the first message does not specify what to run")))
        }
    }
}

fn malformed(text: &str) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, text).with("field", "start")
}

/// Separates the messages from the error that terminates them. A broken connection must not look like the end of the
/// input, or the command would treat a truncated file as complete.
pub(crate) fn split_failure(
    messages: BoxStream<'static, Result<Option<v1::ExecRequest>, Status>>,
) -> (ExecMessages, Fuse<oneshot::Receiver<Status>>) {
    let (sender, failure) = oneshot::channel();
    let input = futures_util::stream::unfold((messages, Some(sender)), |(mut messages, mut sender)| async move {
        match messages.next().await {
            Some(Ok(message)) => Some((message, (messages, sender))),
            None => None,
            Some(Err(status)) => {
                if let Some(sender) = sender.take() {
                    // If the receiver is gone, the response stream was dropped, which already ended the exec session.
                    let _ = sender.send(status);
                }
                std::future::pending().await
            }
        }
    });
    (input.filter_map(std::future::ready).boxed(), failure.fuse())
}

/// The responses of a command. The stream ends with an error if the client's message stream fails.
pub(crate) struct ExecResponses {
    pub(crate) responses: ResponseStream<v1::ExecResponse>,
    pub(crate) failure: Fuse<oneshot::Receiver<Status>>,
}

impl Stream for ExecResponses {
    type Item = Result<v1::ExecResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Poll::Ready(Ok(status)) = self.failure.poll_unpin(cx) {
            self.responses = Box::pin(futures_util::stream::empty());
            return Poll::Ready(Some(Err(status)));
        }
        self.responses.poll_next_unpin(cx)
    }
}
