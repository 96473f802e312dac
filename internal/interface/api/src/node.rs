//! Serves `Node`: the status, log level and debug bundle of this daemon, or of the daemon on another node.

use jaco_proto::v1;
use jaco_proto::v1::node_server::Node as NodeService;
use jaco_types::{ErrorCode, Node, NodeId, NodeState, NodeStatus, UserError};
use tonic::{Request, Response, Status};

use crate::caller::identity;
use crate::response_stream::respond;
use crate::{Api, uninitialized};

/// The daemon that a request targets.
pub(crate) enum Target {
    /// The daemon on this node.
    Local,
    /// The daemon on another node.
    Remote(Box<Node>),
}

fn node_not_found(hostname: &str) -> UserError {
    UserError::new(
        ErrorCode::NodeNotFound,
        format!("node {hostname} not found; run `jaco node list` to list the nodes"),
    )
    .with("hostname", hostname)
}

impl Api {
    /// Finds a node by name, ignoring case. An empty name means this node.
    ///
    /// Errors: `node_not_found`, or `cluster_uninitialized` if this node does not belong to a cluster yet.
    fn node_named(&self, hostname: &str) -> Result<NodeId, UserError> {
        let parts = self.parts();
        if hostname.is_empty() || hostname.eq_ignore_ascii_case(parts.hostname.as_str()) {
            return Ok(parts.node);
        }
        let view = parts.store.view();
        let node = view.list::<Node>().find(|node| hostname.eq_ignore_ascii_case(node.hostname.as_str()));
        node.map(|node| node.id)
            .ok_or_else(|| if view.cluster().is_none() { uninitialized() } else { node_not_found(hostname) })
    }

    /// Finds the node that runs a container.
    pub(crate) fn target_by_id(&self, id: NodeId) -> Result<Target, UserError> {
        if id == self.parts().node {
            return Ok(Target::Local);
        }
        match self.parts().store.view().get::<Node>(&id.to_string()) {
            Some(node) => Ok(Target::Remote(Box::new(node.clone()))),
            None => Err(UserError::new(
                ErrorCode::NodeNotFound,
                "the node that ran the container was removed from the cluster",
            )),
        }
    }

    /// Returns this daemon's status.
    pub(crate) fn local_status(&self) -> v1::NodeStatusResponse {
        let parts = self.parts();
        let view = parts.store.view();
        let status = view.get::<NodeStatus>(&parts.node.to_string());
        let mut status_details = status.map(|status| status.details.clone()).unwrap_or_default();
        if let Some(node) = view.get::<Node>(&parts.node.to_string()) {
            status_details.extend(crate::clone_status::details(&view, &parts.consensus.status().findings, node));
        }
        let mut loops = parts.diagnostics.loops();
        loops.sort_by(|a, b| a.name.cmp(&b.name));
        v1::NodeStatusResponse {
            hostname: parts.hostname.to_string(),
            version: parts.version.clone(),
            status: v1::NodeState::from(status.map_or(NodeState::Joining, |status| status.state)).into(),
            status_details,
            loops,
            log_level: parts.diagnostics.log_level(),
        }
    }

    /// Changes this daemon's log level.
    ///
    /// Errors: `validation_failed` for an unknown level.
    pub(crate) fn set_local_log_level(&self, level: &str, actor: &str) -> Result<v1::SetLogLevelResponse, UserError> {
        let parts = self.parts();
        parts.diagnostics.set_log_level(level)?;
        tracing::info!(%level, %actor, "log level changed");
        Ok(v1::SetLogLevelResponse { level: parts.diagnostics.log_level(), hostname: parts.hostname.to_string() })
    }

    /// Collects this node's debug bundle.
    pub(crate) async fn local_debug_bundle(&self) -> v1::DiagnoseResponse {
        let parts = self.parts();
        v1::DiagnoseResponse { hostname: parts.hostname.to_string(), files: parts.diagnostics.collect().await }
    }
}

#[tonic::async_trait]
impl NodeService for Api {
    async fn status(
        &self,
        request: Request<v1::NodeStatusRequest>,
    ) -> Result<Response<v1::NodeStatusResponse>, Status> {
        identity(&request)?;
        respond(async {
            self.call_node(self.node_named(&request.get_ref().hostname)?, v1::NodeStatusRequest::default()).await
        })
        .await
    }

    async fn set_log_level(
        &self,
        request: Request<v1::SetLogLevelRequest>,
    ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
        let actor = identity(&request)?;
        let v1::SetLogLevelRequest { level, hostname } = request.into_inner();
        let node_request = v1::NodeLogLevelRequest { level, actor: actor.to_string() };
        respond(async { self.call_node(self.node_named(&hostname)?, node_request).await }).await
    }

    async fn diagnose(&self, request: Request<v1::DiagnoseRequest>) -> Result<Response<v1::DiagnoseResponse>, Status> {
        let actor = identity(&request)?;
        let hostname = request.into_inner().hostname;
        tracing::debug!(%actor, %hostname, "creating a debug bundle");
        respond(async { self.call_node(self.node_named(&hostname)?, v1::DiagnoseRequest::default()).await }).await
    }
}
