//! Sends requests to one node or all nodes, and handles such requests on this node.
//!
//! A handler does not need to know whether the target is this node: [`Api::call_node`] handles local requests directly.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_proto::{InternalRequest, decode_response, v1};
use jaco_state::{Leadership, View};
use jaco_types::{ErrorCode, Node, NodeId, UserError};

use crate::Api;
use crate::daemon::{OtherNodes, Responses};

/// Limits the connections and the memory of a request to all nodes.
pub(crate) const MAX_CONCURRENT_NODES: usize = 64;

/// Sends a request to another node.
pub async fn call_node<Q: InternalRequest>(
    nodes: &dyn OtherNodes,
    node: &Node,
    request: Q,
    deadline: Duration,
) -> Result<Q::Response, UserError> {
    decode_response::<Q>(nodes.send_request(node, Q::PATH, request.encode_to_vec().into(), deadline).await?)
}

/// Opens a bidirectional stream to another node. The call ends when the response stream is dropped.
pub async fn open_node_stream<Q: InternalRequest>(
    nodes: &dyn OtherNodes,
    node: &Node,
    messages: BoxStream<'static, Q>,
) -> Result<Responses<Q::Response>, UserError> {
    let replies = nodes.open(node, Q::PATH, messages.map(|message| message.encode_to_vec().into()).boxed()).await?;
    Ok(replies.map(|reply| decode_response::<Q>(reply?)).boxed())
}

/// A request that each node handles locally.
pub(crate) trait NodeHandler: InternalRequest {
    /// The timeout for another node's response. Most are served from memory, or take a measurement for a second or two.
    const TIMEOUT: Duration = Duration::from_secs(5);

    /// Handles the request on this node.
    fn reply(self, api: &Api) -> impl Future<Output = Result<Self::Response, UserError>> + Send;
}

impl Api {
    /// Sends a request to a node, which may be this one.
    pub(crate) async fn call_node<Q: NodeHandler>(&self, node: NodeId, request: Q) -> Result<Q::Response, UserError> {
        if node == self.parts().node {
            return request.reply(self).await;
        }
        let record = self.parts().store.view().get::<Node>(&node.to_string()).cloned();
        let record =
            record.ok_or_else(|| UserError::new(ErrorCode::NodeNotFound, "the node was removed from the cluster"))?;
        call_node(&*self.parts().other_nodes, &record, request, Q::TIMEOUT).await
    }

    /// Sends a request to the leader, which may be this node.
    pub(crate) async fn call_leader<Q: NodeHandler>(&self, request: Q) -> Result<Q::Response, UserError> {
        let leader = match self.parts().store.leadership() {
            Leadership::Leader { .. } => Some(self.parts().node),
            Leadership::Follower { leader } => leader,
        };
        let no_leader = || UserError::new(ErrorCode::NoLeader, "the cluster has no leader; retry in a moment");
        self.call_node(leader.ok_or_else(no_leader)?, request).await
    }

    /// Sends a request to all nodes concurrently. A node that is down yields an error immediately.
    pub(crate) async fn call_all_nodes<'a, Q: NodeHandler + Clone>(
        &self,
        view: &'a View,
        request: Q,
    ) -> Vec<(&'a Node, Result<Q::Response, UserError>)> {
        self.call_nodes(view, view.list().collect(), request).await
    }

    /// Like [`Api::call_all_nodes`], for some nodes.
    pub(crate) async fn call_nodes<'a, Q: NodeHandler + Clone>(
        &self,
        view: &View,
        nodes: Vec<&'a Node>,
        request: Q,
    ) -> Vec<(&'a Node, Result<Q::Response, UserError>)> {
        let mut replies = Vec::new();
        for node in nodes {
            let request = request.clone();
            replies.push(async move {
                if node.id != self.parts().node && view.is_lost(node.id) {
                    let text = format!("node {} is down", node.hostname);
                    return (node, Err(UserError::new(ErrorCode::Unreachable, text).with("hostname", &node.hostname)));
                }
                (node, self.call_node(node.id, request).await)
            });
        }
        futures_util::stream::iter(replies).buffered(MAX_CONCURRENT_NODES).collect().await
    }
}

impl NodeHandler for v1::NodeReplicasRequest {
    /// The timeout is short because these reports are optional for `jaco status`.
    const TIMEOUT: Duration = Duration::from_millis(500);

    async fn reply(self, api: &Api) -> Result<v1::NodeReplicasResponse, UserError> {
        Ok(v1::NodeReplicasResponse { replicas: api.parts().containers.reports() })
    }
}

impl NodeHandler for v1::MeasureUsageRequest {
    async fn reply(self, api: &Api) -> Result<v1::MeasureUsageResponse, UserError> {
        Ok(api.parts().containers.measure().await)
    }
}

impl NodeHandler for v1::ListRequest {
    async fn reply(self, api: &Api) -> Result<v1::ListVolumesResponse, UserError> {
        let all = api.parts().volumes.list().await?;
        let (volumes, replaced) = all.into_iter().partition(|volume| volume.replaced_at_ms == 0);
        Ok(v1::ListVolumesResponse { volumes, replaced, ..Default::default() })
    }
}

impl NodeHandler for v1::ProbeReplicationRequest {
    async fn reply(self, api: &Api) -> Result<v1::ProbeReplicationResponse, UserError> {
        Ok(v1::ProbeReplicationResponse { available_bytes: api.parts().volumes.disk().replication_space().await? })
    }
}

impl NodeHandler for v1::ComposeVolumesRequest {
    async fn reply(self, api: &Api) -> Result<v1::ComposeVolumesResponse, UserError> {
        // An apply waits for this, so the timeout also applies to the local Docker daemon.
        let search = async {
            let mut found = api.parts().volumes.compose_volumes(&self).await?;
            found.digests = api.parts().containers.compose_images(&self, !found.volumes.is_empty()).await?;
            Ok(found)
        };
        let found = tokio::time::timeout(Self::TIMEOUT, search).await;
        found.map_err(|_| UserError::new(ErrorCode::DockerError, "the Docker daemon is not responding"))?
    }
}

impl NodeHandler for v1::TryConnectionRequest {
    const TIMEOUT: Duration = Duration::from_secs(15);

    async fn reply(self, api: &Api) -> Result<v1::TryConnectionResponse, UserError> {
        api.parts().network.try_connection(self).await
    }
}

impl NodeHandler for v1::NodeStatusRequest {
    async fn reply(self, api: &Api) -> Result<v1::NodeStatusResponse, UserError> {
        Ok(api.local_status())
    }
}

impl NodeHandler for v1::NodeLogLevelRequest {
    async fn reply(self, api: &Api) -> Result<v1::SetLogLevelResponse, UserError> {
        api.set_local_log_level(&self.level, &self.actor)
    }
}

impl NodeHandler for v1::DiagnoseRequest {
    /// The node queries its Docker daemon.
    const TIMEOUT: Duration = Duration::from_secs(15);

    async fn reply(self, api: &Api) -> Result<v1::DiagnoseResponse, UserError> {
        Ok(api.local_debug_bundle().await)
    }
}

impl NodeHandler for v1::JoinRequest {
    /// Short enough for several attempts within the joining node's own timeout.
    const TIMEOUT: Duration = Duration::from_secs(10);

    async fn reply(self, api: &Api) -> Result<v1::JoinResponse, UserError> {
        api.admit(self).await
    }
}
