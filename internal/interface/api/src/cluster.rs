//! Serves `Cluster`: init and join, status, nodes, resource usage, backups and key rotation.

use jaco_proto::v1;
use jaco_proto::v1::cluster_server::Cluster;
use jaco_state::View;
use jaco_types::{Authority, ErrorCode, Node, NodeId, NodeOperationKind, NodeState, NodeStatus, UserError};
use tonic::Request;

use crate::caller::{identity, operator};
use crate::daemon::ConsensusStatus;
use crate::node_progress::progress;
use crate::read::{check_service, find_deployment};
use crate::request_id::request_id;
use crate::response_stream::{ResponseStream, RpcResult, respond};
use crate::{Api, clone_status, membership, uninitialized};

#[tonic::async_trait]
impl Cluster for Api {
    type BackupStream = crate::backup::ChunkStream;

    async fn backup(&self, request: Request<v1::BackupRequest>) -> RpcResult<Self::BackupStream> {
        let actor = identity(&request)?;
        respond(self.open_backup(actor)).await
    }

    async fn rotate_key(&self, request: Request<v1::RotateKeyRequest>) -> RpcResult<v1::RotateKeyResponse> {
        let actor = identity(&request)?;
        respond(self.rotate_data_key(request.into_inner(), &actor)).await
    }

    async fn rotate_ca(&self, request: Request<v1::RotateCaRequest>) -> RpcResult<v1::RotateCaResponse> {
        let actor = identity(&request)?;
        respond(self.rotate_cluster_ca(request.into_inner(), &actor)).await
    }

    async fn init(&self, request: Request<v1::InitRequest>) -> RpcResult<v1::InitResponse> {
        let actor = identity(&request)?;
        respond(self.parts().consensus.initialize(request.into_inner(), &actor)).await
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> RpcResult<v1::JoinResponse> {
        respond(self.join_node(request.into_inner())).await
    }

    async fn node_join(&self, request: Request<v1::NodeJoinRequest>) -> RpcResult<v1::NodeJoinResponse> {
        identity(&request)?;
        respond(self.parts().consensus.join(request.into_inner())).await
    }

    async fn issue_join_token(
        &self,
        request: Request<v1::IssueJoinTokenRequest>,
    ) -> RpcResult<v1::IssueJoinTokenResponse> {
        let actor = identity(&request)?;
        respond(async {
            let mut request = request.into_inner();
            let id = request_id(request.request_id.take())?;
            Api::issue_join_token(self, request, &actor, id).await
        })
        .await
    }

    async fn get_usage(&self, request: Request<v1::UsageRequest>) -> RpcResult<v1::UsageResponse> {
        let caller = operator(&request)?;
        respond(async {
            let request = request.into_inner();
            caller.check_filter(&request.deployment)?;
            let view = self.view_for(&caller)?;
            if !request.deployment.is_empty() {
                let deployment = find_deployment(&view, &request.deployment)?;
                if !request.service.is_empty() {
                    check_service(&view, deployment, &request.service)?;
                }
            }
            Ok(self.resource_usage(&view, &request).await)
        })
        .await
    }

    async fn node_list(&self, request: Request<v1::NodeListRequest>) -> RpcResult<v1::NodeListResponse> {
        let caller = operator(&request)?;
        respond(async {
            let view = self.view()?;
            let consensus = self.parts().consensus.status();
            let mut nodes: Vec<v1::NodeInfo> =
                view.list::<Node>().map(|node| node_info(&view, &consensus, node)).collect();
            nodes.sort_by(|a, b| a.hostname.cmp(&b.hostname));
            caller.hide_details(&mut nodes);
            Ok(v1::NodeListResponse { nodes })
        })
        .await
    }

    async fn node_drain(&self, request: Request<v1::NodeDrainRequest>) -> RpcResult<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            self.operate_node(&request.hostname, NodeOperationKind::Drain, request.force, &actor, id).await
        })
        .await
    }

    async fn node_uncordon(&self, request: Request<v1::NodeUncordonRequest>) -> RpcResult<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            self.uncordon_node(&request.hostname, &actor, id).await
        })
        .await
    }

    async fn node_update(&self, request: Request<v1::NodeUpdateRequest>) -> RpcResult<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        respond(self.update_node(request.into_inner(), &actor)).await
    }

    async fn node_remove(&self, request: Request<v1::NodeRemoveRequest>) -> RpcResult<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            if !request.force {
                self.check_no_last_copy(&request.hostname).await?;
            }
            self.operate_node(&request.hostname, NodeOperationKind::Remove, request.force, &actor, id).await
        })
        .await
    }

    async fn node_accept_data(
        &self,
        request: Request<v1::NodeAcceptDataRequest>,
    ) -> RpcResult<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        respond(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            let hostname = membership::hostname(&request.hostname)?;
            self.parts().enrollment()?.accept_data(&hostname, &actor, id).await?;
            Ok(v1::NodeOperationResponse { hostname: hostname.to_string() })
        })
        .await
    }

    async fn readdress(&self, request: Request<v1::ReaddressRequest>) -> RpcResult<v1::ReaddressResponse> {
        identity(&request)?;
        respond(async {
            self.view()?;
            self.find_moved_nodes(request.into_inner()).await
        })
        .await
    }

    async fn node_reset(&self, request: Request<v1::NodeResetRequest>) -> RpcResult<v1::NodeOperationResponse> {
        identity(&request)?;
        respond(async {
            self.view()?;
            let parts = self.parts();
            if parts.consensus.cloned_from().is_none() {
                let text = "this host is not a clone of another node, so nothing was changed; to remove a node from \
                            its cluster, use `jaco node remove`";
                return Err(UserError::new(ErrorCode::Conflict, text));
            }
            parts.consensus.reset();
            Ok(v1::NodeOperationResponse { hostname: parts.hostname.to_string() })
        })
        .await
    }

    async fn node_progress(&self, request: Request<v1::NodeProgressRequest>) -> RpcResult<v1::NodeProgressResponse> {
        identity(&request)?;
        respond(async {
            let view = self.view()?;
            let host = membership::hostname(&request.into_inner().hostname)?;
            Ok(progress(&view, &host))
        })
        .await
    }

    type WatchNodeProgressStream = ResponseStream<v1::NodeProgressResponse>;

    async fn watch_node_progress(
        &self,
        request: Request<v1::NodeProgressRequest>,
    ) -> RpcResult<Self::WatchNodeProgressStream> {
        let caller = operator(&request)?;
        respond(async {
            self.view()?;
            membership::hostname(&request.get_ref().hostname).and_then(|host| self.open_progress_watch(&caller, host))
        })
        .await
    }

    async fn status(&self, request: Request<v1::ClusterStatusRequest>) -> RpcResult<v1::ClusterStatusResponse> {
        respond(async {
            let view = self.parts().store.view();
            let caller = match operator(&request) {
                Ok(caller) if caller.role.allows(jaco_types::Role::Viewer) => caller,
                // Anyone may call this, but without the viewer role the response shows only whether the node belongs to
                // a cluster.
                Ok(_) | Err(_) => {
                    let initialized = view.cluster().is_some();
                    return Ok(v1::ClusterStatusResponse { initialized, ..Default::default() });
                }
            };
            let mut result = match view.cluster() {
                Some(_) => cluster_status(&view, &self.parts().consensus.status()).ok_or_else(uninitialized)?,
                None => v1::ClusterStatusResponse::default(),
            };
            caller.hide_details(&mut result.nodes);
            // A worker knows only some of the other workers, and not who votes.
            if self.parts().consensus.is_worker() {
                let own = view.hostname(self.parts().node).map(ToString::to_string);
                result
                    .nodes
                    .retain(|node| node.role() == v1::NodeRole::Manager || Some(&node.hostname) == own.as_ref());
                let managers = result.nodes.iter_mut().filter(|node| node.role() == v1::NodeRole::Manager);
                managers.for_each(|node| node.set_suffrage(v1::Suffrage::Unknown));
            }
            Ok(result)
        })
        .await
    }
}

/// Returns the cluster status as this node sees it, or `None` before init.
fn cluster_status(view: &View, consensus: &ConsensusStatus) -> Option<v1::ClusterStatusResponse> {
    let cluster = view.cluster()?;
    let leader = consensus.leader.and_then(|id| view.get::<Node>(&id.to_string()));
    let mut nodes: Vec<v1::NodeInfo> = view.list::<Node>().map(|node| node_info(view, consensus, node)).collect();
    nodes.sort_by(|a, b| a.hostname.cmp(&b.hostname));
    Some(v1::ClusterStatusResponse {
        initialized: true,
        cluster_id: cluster.cluster_id.clone(),
        cluster_name: cluster.name.clone(),
        leader: leader.map(|node| node.hostname.to_string()),
        leader_addr: leader.map(|node| node.grpc_address.clone()),
        raft_index: consensus.index,
        quorum: consensus.quorum,
        authority_changing: view.list::<Authority>().any(Authority::is_rotating),
        authority_waits_for: nodes_blocking_ca_rotation(view),
        nodes,
        feature_level: cluster.feature_level,
        store_bytes: consensus.store.bytes,
        store_quota_bytes: consensus.store.quota,
        recovery_public_key: view.list::<jaco_types::RecoveryRecipient>().map(|own| own.public_key.as_str()).collect(),
    })
}

/// Returns the unreachable or down nodes that block a CA rotation. Empty if no rotation is in progress.
fn nodes_blocking_ca_rotation(view: &View) -> Vec<String> {
    if !view.list::<Authority>().any(Authority::is_rotating) {
        return Vec::new();
    }
    let is_unavailable = |node: &&Node| {
        let status = view.get::<NodeStatus>(&node.id.to_string());
        status.is_none_or(|status| matches!(status.state, NodeState::Unreachable | NodeState::Down))
    };
    view.list::<Node>().filter(is_unavailable).map(|node| node.hostname.to_string()).collect()
}

fn node_info(view: &View, consensus: &ConsensusStatus, node: &Node) -> v1::NodeInfo {
    let status = view.get::<NodeStatus>(&node.id.to_string());
    let cordon =
        node.cordoned.then(|| ("cordoned".to_owned(), "no new replicas are scheduled on this node".to_owned()));
    v1::NodeInfo {
        hostname: node.hostname.to_string(),
        address: node.address.clone(),
        grpc_address: node.grpc_address.clone(),
        status: v1::NodeState::from(status.map_or(NodeState::Joining, |status| status.state)).into(),
        suffrage: suffrage(consensus, node.id).into(),
        role: v1::NodeRole::from(node.role).into(),
        serves_ingress: node.serves_ingress(),
        version: node.version.clone(),
        last_seen_at_ms: consensus.last_seen_ms.get(&node.id).copied(),
        status_details: status
            .map(|status| status.details.clone())
            .unwrap_or_default()
            .into_iter()
            .chain(cordon)
            .chain(node.is_demoting.then(|| ("demoting".to_owned(), "this node is leaving the Raft group".to_owned())))
            .chain(clone_status::details(view, &consensus.findings, node))
            .collect(),
    }
}

fn suffrage(consensus: &ConsensusStatus, id: NodeId) -> v1::Suffrage {
    if consensus.leader.is_none() {
        v1::Suffrage::Unknown
    } else if consensus.voters.contains(&id) {
        v1::Suffrage::Voter
    } else {
        v1::Suffrage::Nonvoter
    }
}
