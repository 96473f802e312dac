//! Calls the daemons of other nodes, on the port that is for nodes only.

use std::time::Duration;

use futures_util::{StreamExt, stream};
use jaco_api::{AnswerStream, ExecMessages, ExecSession, LogOptions, OtherNodes, ReplicaLogLine};
use jaco_client::{NodeCallError, NodeClient};
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, Node, UserError};
use tokio::sync::mpsc;

/// The client is absent until this node belongs to a cluster.
#[derive(Clone)]
pub(crate) struct OtherDaemons(pub(crate) Option<NodeClient>);

/// Deadlines: a node answers about itself from memory, or measures for a second or two; a diagnosis asks its engine.
const QUESTION: Duration = Duration::from_secs(5);
const DIAGNOSIS: Duration = Duration::from_secs(15);
/// Deadline of a join at the leader. The joining node waits long enough for several attempts.
const JOIN: Duration = Duration::from_secs(10);
/// Deadline of another node's health checks and pulls; `jaco status` is answered without them.
const REPORTS: Duration = Duration::from_millis(500);

impl OtherDaemons {
    pub(crate) fn client(&self) -> Result<&NodeClient, UserError> {
        self.0.as_ref().ok_or_else(|| UserError::internal("no other node can be asked", "this node has no certificate"))
    }
}

impl OtherNodes for OtherDaemons {
    fn admit(&self, leader: Node, request: v1::JoinRequest) -> BoxFuture<'_, Result<v1::JoinResponse, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.admit(leader.id, &leader.cluster_address, request, JOIN).await;
            answer.map_err(|error| unreachable(&leader, error))
        })
    }

    fn status(&self, node: Node) -> BoxFuture<'_, Result<v1::NodeStatusResponse, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.node_status(node.id, &node.cluster_address, QUESTION).await;
            answer.map_err(|error| unreachable(&node, error))
        })
    }

    fn set_log_level(
        &self,
        node: Node,
        request: v1::NodeLogLevelRequest,
    ) -> BoxFuture<'_, Result<v1::SetLogLevelResponse, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.set_log_level(node.id, &node.cluster_address, request, QUESTION).await;
            answer.map_err(|error| unreachable(&node, error))
        })
    }

    fn volumes(&self, node: Node) -> BoxFuture<'_, Result<Vec<v1::Volume>, UserError>> {
        Box::pin(
            async move { self.client()?.volumes(&node, QUESTION).await.map_err(|error| unreachable(&node, error)) },
        )
    }

    fn reports(&self, node: Node) -> BoxFuture<'_, Result<Vec<v1::ReplicaReport>, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.replicas(node.id, &node.cluster_address, REPORTS).await;
            answer.map(|answer| answer.replicas).map_err(|error| unreachable(&node, error))
        })
    }

    fn measure(&self, node: Node) -> BoxFuture<'_, Result<v1::MeasureUsageResponse, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.measure_usage(node.id, &node.cluster_address, QUESTION).await;
            answer.map_err(|error| unreachable(&node, error))
        })
    }

    fn diagnose(&self, node: Node) -> BoxFuture<'_, Result<v1::DiagnoseResponse, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.diagnose(node.id, &node.cluster_address, DIAGNOSIS).await;
            answer.map_err(|error| unreachable(&node, error))
        })
    }

    fn try_connection(
        &self,
        node: Node,
        request: v1::TryConnectionRequest,
    ) -> BoxFuture<'_, Result<v1::TryConnectionResponse, UserError>> {
        Box::pin(async move {
            let answer = self.client()?.try_connection(node.id, &node.cluster_address, request, DIAGNOSIS).await;
            answer.map_err(|error| unreachable(&node, error))
        })
    }

    fn logs(
        &self,
        node: Node,
        container_id: String,
        options: LogOptions,
        lines: mpsc::Sender<ReplicaLogLine>,
    ) -> BoxFuture<'_, Result<(), UserError>> {
        Box::pin(async move {
            let request = v1::NodeLogsRequest {
                container_id,
                replica_id: String::new(),
                follow: options.follow,
                since_ms: options.since_ms,
                tail: options.tail,
            };
            let opened = self.client()?.logs(node.id, &node.cluster_address, request).await;
            let mut stream = opened.map_err(|error| unreachable(&node, error))?;
            loop {
                let next = tokio::select! {
                    () = lines.closed() => return Ok(()),
                    next = stream.next() => next.transpose(),
                };
                let line = match next.map_err(|status| jaco_proto::from_status(&status))? {
                    None => return Ok(()),
                    Some(v1::LogsResponse { event: Some(v1::logs_response::Event::Line(line)) }) => line,
                    Some(_) => continue,
                };
                let stream = if line.stream == "stderr" { "stderr" } else { "stdout" };
                let line = ReplicaLogLine { stream, ts_ms: line.ts_ms, line: line.line };
                if lines.send(line).await.is_err() {
                    return Ok(());
                }
            }
        })
    }

    fn exec(
        &self,
        node: Node,
        command: ExecSession,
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
            let answers = self.client()?.exec(node.id, &node.cluster_address, Box::pin(messages)).await;
            answers.map_err(|error| unreachable(&node, error))
        })
    }
}

pub(crate) fn unreachable(node: &Node, error: NodeCallError) -> UserError {
    match error {
        NodeCallError::Answered(error) => error,
        NodeCallError::Unreachable { .. } | NodeCallError::Lost { .. } => UserError::new(
            ErrorCode::Unreachable,
            format!("{} does not answer: {error}; `jaco node list` shows whether it is down", node.hostname),
        )
        .with("hostname", &node.hostname),
    }
}

#[cfg(test)]
mod tests;
