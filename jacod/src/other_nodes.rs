//! Calls the daemons of other nodes, on the node-only port.

mod streams;

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_api::{AnswerStream, Answers, ExecMessages, OtherNodes, PermittedExec};
use jaco_client::{NodeCallError, NodeClient};
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, Node, UserError};

/// The client is `None` until this node is part of a cluster.
#[derive(Clone)]
pub(crate) struct OtherDaemons(pub(crate) Option<NodeClient>);

impl OtherDaemons {
    fn client(&self) -> Result<&NodeClient, UserError> {
        self.0.as_ref().ok_or_else(|| UserError::internal("cannot contact other nodes", "this node has no certificate"))
    }

    /// Streams the Docker log of a container on that node.
    pub(crate) async fn engine_log(
        &self,
        node: &Node,
        request: v1::NodeLogsRequest,
    ) -> Result<Answers<v1::LogsResponse>, UserError> {
        let opened = self.client()?.logs(node.id, &node.cluster_address, request).await;
        let lines = opened.map_err(|error| unreachable(node, error))?;
        Ok(lines.map_err(|status| jaco_proto::from_status(&status)).boxed())
    }
}

impl OtherNodes for OtherDaemons {
    fn is_at<'a>(&'a self, node: jaco_types::NodeId, address: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move { self.client().ok()?.is_at(node, address).await })
    }

    fn note_move(&self, node: jaco_types::NodeId, address: String) {
        if let Ok(client) = self.client() {
            client.note_move(node, address);
        }
    }

    fn ask<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        question: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'a, Result<Bytes, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.ask_encoded(node.id, &node.cluster_address, path, question, deadline).await;
            answer.map_err(|error| unreachable(node, error))
        })
    }

    fn open<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        messages: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<Answers<Bytes>, UserError>> {
        Box::pin(async move {
            let answers = self.client()?.open_encoded(node.id, &node.cluster_address, path, messages).await;
            let answers = answers.map_err(|error| unreachable(node, error))?;
            let node = node.clone();
            Ok(answers.map_err(move |error| unreachable(&node, error)).boxed())
        })
    }

    fn exec(
        &self,
        node: Node,
        command: PermittedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'_, Result<AnswerStream<v1::ExecResponse>, UserError>> {
        Box::pin(async move {
            use v1::node_exec_request::Message;

            let start = v1::NodeExecStart {
                replica_id: command.start.target.clone(),
                identity: command.identity,
                command: Some(command.start),
            };
            let further = messages.map(Message::Further);
            let messages = stream::iter([Message::Start(start)]).chain(further);
            let messages = messages.map(|message| v1::NodeExecRequest { message: Some(message) });
            let answers = jaco_api::open(self, &node, messages.boxed()).await?;
            Ok(answers.map_err(|error| jaco_proto::to_status(&error)).boxed())
        })
    }
}

fn unreachable(node: &Node, error: NodeCallError) -> UserError {
    match error {
        NodeCallError::Answered(error) => error,
        NodeCallError::Unreachable { .. } | NodeCallError::Lost { .. } => UserError::new(
            ErrorCode::Unreachable,
            format!("{} is not responding: {error}; run `jaco node list` to check whether it is down", node.hostname),
        )
        .with("hostname", &node.hostname),
    }
}

#[cfg(test)]
mod tests;
