//! Calls the daemons of other nodes, on the port that is for nodes only.

use std::time::Duration;

use jaco_api::OtherNodes;
use jaco_client::{NodeCallError, NodeClient};
use jaco_proto::v1;
use jaco_state::BoxFuture;
use jaco_types::{ErrorCode, Node, UserError};

/// The daemons of other nodes, on the port that is for nodes only.
pub(crate) struct OtherDaemons(pub(crate) Option<NodeClient>);

/// Deadlines: a node answers about itself from memory, or measures for a second or two; a diagnosis asks its engine.
const QUESTION: Duration = Duration::from_secs(5);
const DIAGNOSIS: Duration = Duration::from_secs(15);
/// Deadline of another node's health checks and pulls; `jaco status` is answered without them.
const REPORTS: Duration = Duration::from_millis(500);

impl OtherDaemons {
    fn client(&self) -> Result<&NodeClient, UserError> {
        self.0.as_ref().ok_or_else(|| UserError::internal("no other node can be asked", "this node has no certificate"))
    }
}

impl OtherNodes for OtherDaemons {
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
