//! Sends requests to one node or all nodes, and handles such requests on this node.
//!
//! A handler does not need to know whether the target is this node: [`Api::ask`] handles local requests directly.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::BoxStream;
use jaco_proto::{Question, decode_answer, v1};
use jaco_state::View;
use jaco_types::{ErrorCode, Node, NodeId, UserError};

use crate::Api;
use crate::daemon::{Answers, OtherNodes};

/// Sends a request to another node.
pub async fn ask<Q: Question>(
    nodes: &dyn OtherNodes,
    node: &Node,
    question: Q,
    deadline: Duration,
) -> Result<Q::Answer, UserError> {
    decode_answer::<Q>(nodes.ask(node, Q::PATH, question.encode_to_vec().into(), deadline).await?)
}

/// Opens a bidirectional stream to another node. The call ends when the response stream is dropped.
pub async fn open<Q: Question>(
    nodes: &dyn OtherNodes,
    node: &Node,
    messages: BoxStream<'static, Q>,
) -> Result<Answers<Q::Answer>, UserError> {
    let answers = nodes.open(node, Q::PATH, messages.map(|message| message.encode_to_vec().into()).boxed()).await?;
    Ok(answers.map(|answer| decode_answer::<Q>(answer?)).boxed())
}

/// A request that each node handles locally.
pub(crate) trait Answerable: Question {
    /// The timeout for another node's response. Most are served from memory, or take a measurement for a second or two.
    const DEADLINE: Duration = Duration::from_secs(5);

    /// Handles the request on this node.
    fn answer(self, api: &Api) -> impl Future<Output = Result<Self::Answer, UserError>> + Send;
}

impl Api {
    /// Sends a request to a node, which may be this one.
    pub(crate) async fn ask<Q: Answerable>(&self, node: NodeId, question: Q) -> Result<Q::Answer, UserError> {
        if node == self.parts().node {
            return question.answer(self).await;
        }
        let record = self.parts().store.view().get::<Node>(&node.to_string()).cloned();
        let record =
            record.ok_or_else(|| UserError::new(ErrorCode::NodeNotFound, "the node was removed from the cluster"))?;
        ask(&*self.parts().other_nodes, &record, question, Q::DEADLINE).await
    }

    /// Sends a request to all nodes concurrently. A node that is down yields an error immediately.
    pub(crate) async fn ask_all<'a, Q: Answerable + Clone>(
        &self,
        view: &'a View,
        question: Q,
    ) -> Vec<(&'a Node, Result<Q::Answer, UserError>)> {
        let mut answers = Vec::new();
        for node in view.list::<Node>() {
            let question = question.clone();
            answers.push(async move {
                if node.id != self.parts().node && view.is_lost(node.id) {
                    let text = format!("node {} is down", node.hostname);
                    return (node, Err(UserError::new(ErrorCode::Unreachable, text).with("hostname", &node.hostname)));
                }
                (node, self.ask(node.id, question).await)
            });
        }
        join_all(answers).await
    }
}

impl Answerable for v1::NodeReplicasRequest {
    /// `jaco status` can do without these reports.
    const DEADLINE: Duration = Duration::from_millis(500);

    async fn answer(self, api: &Api) -> Result<v1::NodeReplicasResponse, UserError> {
        Ok(v1::NodeReplicasResponse { replicas: api.parts().containers.reports() })
    }
}

impl Answerable for v1::MeasureUsageRequest {
    async fn answer(self, api: &Api) -> Result<v1::MeasureUsageResponse, UserError> {
        Ok(api.parts().containers.measure().await)
    }
}

impl Answerable for v1::ListRequest {
    async fn answer(self, api: &Api) -> Result<v1::ListVolumesResponse, UserError> {
        let all = api.parts().volumes.list().await?;
        let (volumes, replaced) = all.into_iter().partition(|volume| volume.replaced_at_ms == 0);
        Ok(v1::ListVolumesResponse { volumes, replaced, ..Default::default() })
    }
}

impl Answerable for v1::ComposeVolumesRequest {
    async fn answer(self, api: &Api) -> Result<v1::ComposeVolumesResponse, UserError> {
        // An apply waits for this, so the timeout also applies to the local Docker daemon.
        let search = async {
            let mut found = api.parts().volumes.of_compose(&self).await?;
            found.digests = api.parts().containers.compose_images(&self, !found.volumes.is_empty()).await?;
            Ok(found)
        };
        let found = tokio::time::timeout(Self::DEADLINE, search).await;
        found.map_err(|_| UserError::new(ErrorCode::DockerError, "the Docker daemon is not responding"))?
    }
}

impl Answerable for v1::TryConnectionRequest {
    const DEADLINE: Duration = Duration::from_secs(15);

    async fn answer(self, api: &Api) -> Result<v1::TryConnectionResponse, UserError> {
        api.parts().network.try_connection(self).await
    }
}

impl Answerable for v1::NodeStatusRequest {
    async fn answer(self, api: &Api) -> Result<v1::NodeStatusResponse, UserError> {
        Ok(api.own_status())
    }
}

impl Answerable for v1::NodeLogLevelRequest {
    async fn answer(self, api: &Api) -> Result<v1::SetLogLevelResponse, UserError> {
        api.set_own_log_level(&self.level, &self.actor)
    }
}

impl Answerable for v1::DiagnoseRequest {
    /// The node queries its Docker daemon.
    const DEADLINE: Duration = Duration::from_secs(15);

    async fn answer(self, api: &Api) -> Result<v1::DiagnoseResponse, UserError> {
        Ok(api.own_diagnosis().await)
    }
}

impl Answerable for v1::JoinRequest {
    /// The joining node waits long enough for several attempts.
    const DEADLINE: Duration = Duration::from_secs(10);

    async fn answer(self, api: &Api) -> Result<v1::JoinResponse, UserError> {
        api.admit(self).await
    }
}
