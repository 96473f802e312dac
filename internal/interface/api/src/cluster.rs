//! Serves `Cluster`: init and join, status, nodes, resource usage, backups and key rotation.

use jaco_proto::v1;
use jaco_proto::v1::cluster_server::Cluster;
use jaco_state::View;
use jaco_types::{Authority, ErrorCode, Node, NodeId, NodeOperationKind, NodeState, NodeStatus, UserError};
use tonic::Request;

use crate::answer_stream::{Answer, AnswerStream, answer};
use crate::caller::{identity, operator};
use crate::daemon::ConsensusStatus;
use crate::node_progress::progress;
use crate::read::{check_service, find_deployment};
use crate::request_id::request_id;
use crate::{Api, marks, membership, uninitialized};

#[tonic::async_trait]
impl Cluster for Api {
    type BackupStream = crate::backup::Pieces;

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Answer<Self::BackupStream> {
        let actor = identity(&request)?;
        answer(self.open_backup(actor)).await
    }

    async fn rotate_key(&self, request: Request<v1::RotateKeyRequest>) -> Answer<v1::RotateKeyResponse> {
        let actor = identity(&request)?;
        answer(self.change_key(request.into_inner(), &actor)).await
    }

    async fn rotate_ca(&self, request: Request<v1::RotateCaRequest>) -> Answer<v1::RotateCaResponse> {
        let actor = identity(&request)?;
        answer(self.change_authority(request.into_inner(), &actor)).await
    }

    async fn init(&self, request: Request<v1::InitRequest>) -> Answer<v1::InitResponse> {
        let actor = identity(&request)?;
        answer(self.parts().consensus.initialise(request.into_inner(), &actor)).await
    }

    async fn join(&self, request: Request<v1::JoinRequest>) -> Answer<v1::JoinResponse> {
        answer(self.join_node(request.into_inner())).await
    }

    async fn node_join(&self, request: Request<v1::NodeJoinRequest>) -> Answer<v1::NodeJoinResponse> {
        identity(&request)?;
        answer(self.parts().consensus.join(request.into_inner())).await
    }

    async fn issue_join_token(
        &self,
        request: Request<v1::IssueJoinTokenRequest>,
    ) -> Answer<v1::IssueJoinTokenResponse> {
        let actor = identity(&request)?;
        answer(async {
            let mut request = request.into_inner();
            let id = request_id(request.request_id.take())?;
            Api::issue_join_token(self, request, &actor, id).await
        })
        .await
    }

    async fn get_usage(&self, request: Request<v1::UsageRequest>) -> Answer<v1::UsageResponse> {
        let caller = operator(&request)?;
        answer(async {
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

    async fn node_list(&self, request: Request<v1::NodeListRequest>) -> Answer<v1::NodeListResponse> {
        let caller = operator(&request)?;
        answer(async {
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

    async fn node_drain(&self, request: Request<v1::NodeDrainRequest>) -> Answer<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        answer(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            self.operate_node(&request.hostname, NodeOperationKind::Drain, request.force, &actor, id).await
        })
        .await
    }

    async fn node_uncordon(&self, request: Request<v1::NodeUncordonRequest>) -> Answer<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        answer(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            self.uncordon_node(&request.hostname, &actor, id).await
        })
        .await
    }

    async fn node_remove(&self, request: Request<v1::NodeRemoveRequest>) -> Answer<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        answer(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            if !request.force {
                self.refuse_last_copies(&request.hostname).await?;
            }
            self.operate_node(&request.hostname, NodeOperationKind::Remove, request.force, &actor, id).await
        })
        .await
    }

    async fn node_accept_data(&self, request: Request<v1::NodeAcceptDataRequest>) -> Answer<v1::NodeOperationResponse> {
        let actor = identity(&request)?;
        answer(async {
            let request = request.into_inner();
            let id = request_id(request.request_id)?;
            let hostname = membership::hostname(&request.hostname)?;
            self.parts().enrolment()?.accept_data(&hostname, &actor, id).await?;
            Ok(v1::NodeOperationResponse { hostname: hostname.to_string() })
        })
        .await
    }

    async fn readdress(&self, request: Request<v1::ReaddressRequest>) -> Answer<v1::ReaddressResponse> {
        identity(&request)?;
        answer(async {
            self.view()?;
            self.find_moved_nodes(request.into_inner()).await
        })
        .await
    }

    async fn node_reset(&self, request: Request<v1::NodeResetRequest>) -> Answer<v1::NodeOperationResponse> {
        identity(&request)?;
        answer(async {
            self.view()?;
            let parts = self.parts();
            if parts.consensus.original().is_none() {
                let text = "this host is not a clone of another node, so nothing was changed; to remove a node from \
                            its cluster, use `jaco node remove`";
                return Err(UserError::new(ErrorCode::Conflict, text));
            }
            parts.consensus.reset();
            Ok(v1::NodeOperationResponse { hostname: parts.hostname.to_string() })
        })
        .await
    }

    async fn node_progress(&self, request: Request<v1::NodeProgressRequest>) -> Answer<v1::NodeProgressResponse> {
        identity(&request)?;
        answer(async {
            let view = self.view()?;
            let host = membership::hostname(&request.into_inner().hostname)?;
            Ok(progress(&view, &host))
        })
        .await
    }

    type WatchNodeProgressStream = AnswerStream<v1::NodeProgressResponse>;

    async fn watch_node_progress(
        &self,
        request: Request<v1::NodeProgressRequest>,
    ) -> Answer<Self::WatchNodeProgressStream> {
        let caller = operator(&request)?;
        answer(async {
            self.view()?;
            membership::hostname(&request.get_ref().hostname).and_then(|host| self.open_progress_watch(&caller, host))
        })
        .await
    }

    async fn status(&self, request: Request<v1::ClusterStatusRequest>) -> Answer<v1::ClusterStatusResponse> {
        answer(async {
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
            let mut answer = match view.cluster() {
                Some(_) => cluster_status(&view, &self.parts().consensus.status()).ok_or_else(uninitialized)?,
                None => v1::ClusterStatusResponse::default(),
            };
            caller.hide_details(&mut answer.nodes);
            Ok(answer)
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
        authority_changing: view.list::<Authority>().any(Authority::is_changing),
        authority_waits_for: authority_waits_for(view),
        nodes,
        feature_level: cluster.feature_level,
        store_bytes: consensus.store.bytes,
        store_quota_bytes: consensus.store.quota,
    })
}

/// Returns the unreachable or down nodes that block a CA rotation. Empty if no rotation is in progress.
fn authority_waits_for(view: &View) -> Vec<String> {
    if !view.list::<Authority>().any(Authority::is_changing) {
        return Vec::new();
    }
    let is_absent = |node: &&Node| {
        let status = view.get::<NodeStatus>(&node.id.to_string());
        status.is_none_or(|status| matches!(status.state, NodeState::Unreachable | NodeState::Down))
    };
    view.list::<Node>().filter(is_absent).map(|node| node.hostname.to_string()).collect()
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
        version: node.version.clone(),
        last_seen_at_ms: consensus.last_seen_ms.get(&node.id).copied(),
        status_details: status
            .map(|status| status.details.clone())
            .unwrap_or_default()
            .into_iter()
            .chain(cordon)
            .chain(marks::details(view, &consensus.sightings, node))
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
