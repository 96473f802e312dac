//! Calls the daemons of other nodes, on their `cluster_addr`.

mod streams;

use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_api::{AuthorizedExec, ExecMessages, OtherNodes, ResponseStream, Responses};
use jaco_client::{NodeCallError, NodeClient};
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, Node, UserError};

pub(crate) use self::streams::VolumePeers;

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
    ) -> Result<Responses<v1::LogsResponse>, UserError> {
        let opened = self.client()?.logs(node.id, &node.cluster_address, request).await;
        let lines = opened.map_err(|error| unreachable(node, error))?;
        Ok(lines.map_err(|status| jaco_proto::from_status(&status)).boxed())
    }
}

impl OtherNodes for OtherDaemons {
    fn is_at<'a>(&'a self, node: jaco_types::NodeId, address: &'a str) -> BoxFuture<'a, Option<bool>> {
        Box::pin(async move { self.client().ok()?.is_at(node, address).await })
    }

    fn override_address(&self, node: jaco_types::NodeId, address: String) {
        if let Ok(client) = self.client() {
            client.set_address_hint(node, address);
        }
    }

    fn send_request<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes, UserError>> {
        Box::pin(async move {
            let response = self.client()?.request_encoded(node.id, &node.cluster_address, path, request, timeout).await;
            response.map_err(|error| unreachable(node, error))
        })
    }

    fn open<'a>(
        &'a self,
        node: &'a Node,
        path: &'static str,
        messages: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<Responses<Bytes>, UserError>> {
        Box::pin(async move {
            let responses = self.client()?.open_encoded(node.id, &node.cluster_address, path, messages).await;
            let responses = responses.map_err(|error| unreachable(node, error))?;
            let node = node.clone();
            Ok(responses.map_err(move |error| unreachable(&node, error)).boxed())
        })
    }

    fn exec(
        &self,
        node: Node,
        command: AuthorizedExec,
        messages: ExecMessages,
    ) -> BoxFuture<'_, Result<ResponseStream<v1::ExecResponse>, UserError>> {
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
            let responses = jaco_api::open_node_stream(self, &node, messages.boxed()).await?;
            Ok(responses.map_err(|error| jaco_proto::to_status(&error)).boxed())
        })
    }
}

fn unreachable(node: &Node, error: NodeCallError) -> UserError {
    match error {
        NodeCallError::Remote(error) => error,
        NodeCallError::Unreachable { .. } | NodeCallError::NoResponse { .. } => UserError::new(
            ErrorCode::Unreachable,
            format!("{} is not responding: {error}; run `jaco node list` to check whether it is down", node.hostname),
        )
        .with("hostname", &node.hostname),
    }
}

#[cfg(test)]
mod tests;
