//! Joins, drains and removes nodes, and issues join tokens, for the `Cluster` service.

use std::time::Duration;

use jaco_controlplane::{JoinRequest, NodeUpdate};
use jaco_identity::{Certificate, CertificateRequest, EncryptionPublicKey, JoinSecret, JoinedNode};
use jaco_proto::v1;
use jaco_state::{Leadership, RequestId, View};
use jaco_types::{
    ErrorCode, Hostname, InvalidName, JoinToken, Node, NodeId, NodeOperationKind, NodeRole, NodeText, PublicName,
    UserError,
};

use crate::Api;

/// The maximum number of times a join is forwarded when the leader changes or does not respond.
const MAX_JOIN_ATTEMPTS: usize = 3;

fn invalid(field: &str, reason: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, format!("{field}: {reason}")).with("field", field)
}

/// Validates the request of a joining node.
pub(crate) fn join_request(request: v1::JoinRequest) -> Result<JoinRequest, UserError> {
    let secret = JoinSecret::parse(&request.secret).map_err(|error| error.user_error())?;
    let csr = CertificateRequest::from_der(&request.certificate_request).map_err(|error| error.user_error())?;
    let hostname = hostname(&request.hostname)?;
    let seal_key: EncryptionPublicKey = request.seal_key.parse().map_err(|error| invalid("seal_key", error))?;
    for (field, kind, text) in [
        ("address", NodeText::Address, &request.address),
        ("grpc_address", NodeText::Endpoint, &request.grpc_address),
        ("cluster_address", NodeText::Endpoint, &request.cluster_address),
        ("version", NodeText::Version, &request.version),
    ] {
        kind.check(text).map_err(|error| invalid(field, error))?;
    }
    if request.feature_level == 0 {
        return Err(UserError::new(
            ErrorCode::VersionIncompatible,
            "the joining node did not report which data formats it supports (its feature level); install the version \
             of jacod that the other nodes run",
        ));
    }
    if request.public_names.len() > Node::MAX_PUBLIC_NAMES {
        return Err(invalid(
            "public_names",
            format!("a node can have at most {} `public_names` in jacod.yaml", Node::MAX_PUBLIC_NAMES),
        ));
    }
    let public_names = request.public_names.iter().map(|name| PublicName::new(name.as_str())).collect();
    let public_names: Result<Vec<PublicName>, InvalidName> = public_names;
    let public_names = public_names.map_err(|error| invalid("public_names", error))?;
    let node = Node {
        id: NodeId(request.node_id),
        hostname,
        address: request.address,
        grpc_address: request.grpc_address,
        version: request.version,
        joined_at_ms: 0,
        cluster_address: request.cluster_address,
        public_keys: Vec::new(),
        seal_key: String::new(),
        labels: Default::default(),
        public_names,
        allowed_binds: Default::default(),
        architecture: String::new(),
        public_addresses: Default::default(),
        cordoned: false,
        role: Default::default(),
        is_demoting: false,
        has_ingress: false,
        resources: Default::default(),
    };
    let token_hash = secret.hash().to_string();
    let host_routes = request.host_routes.iter().filter_map(|route| route.parse().ok()).collect();
    Ok(JoinRequest {
        host_routes,
        token_hash,
        csr,
        node,
        feature_level: request.feature_level,
        encryption_key: seal_key,
    })
}

fn node_role(number: i32) -> Result<NodeRole, UserError> {
    let role = v1::NodeRole::try_from(number).ok().and_then(|role| role.try_into().ok());
    role.ok_or_else(|| invalid("role", "must be manager or worker"))
}

fn node_key(node: JoinedNode) -> v1::NodeKey {
    v1::NodeKey { node_id: node.node_id.0, public_keys: node.public_keys, cluster_address: node.address }
}

pub(crate) fn hostname(text: &str) -> Result<Hostname, UserError> {
    Hostname::new(text).map_err(|error: InvalidName| {
        UserError::new(ErrorCode::ValidationFailed, error.to_string()).with("field", "hostname")
    })
}

impl Api {
    /// Serves a join on any node. A follower verifies the token first, so that anonymous requests do not reach the
    /// leader. A join is safe to retry, and each attempt starts with a read that waits for any election to finish.
    pub(crate) async fn join_node(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, UserError> {
        let mut attempts = 0;
        loop {
            let leader = match self.admit(request.clone()).await {
                Err(error) if error.code == ErrorCode::NoLeader => {
                    self.remote_leader(&self.parts().store.view()).ok_or(error)?.id
                }
                result => return result,
            };
            attempts += 1;
            match self.call_node(leader, request.clone()).await {
                Err(error)
                    if attempts < MAX_JOIN_ATTEMPTS
                        && matches!(error.code, ErrorCode::NoLeader | ErrorCode::Unreachable) => {}
                result => return result,
            }
        }
    }

    /// Returns the leader's record, if it is another node.
    pub(crate) fn remote_leader<'a>(&self, view: &'a View) -> Option<&'a Node> {
        let Leadership::Follower { leader: Some(leader) } = self.parts().store.leadership() else { return None };
        view.get(&leader.to_string())
    }

    /// Admits a node, if this node is the leader.
    pub(crate) async fn admit(&self, request: v1::JoinRequest) -> Result<v1::JoinResponse, UserError> {
        let joined = self.parts().enrollment()?.join(join_request(request)?).await?;
        Ok(v1::JoinResponse {
            cluster_id: joined.cluster_id,
            incarnation: joined.incarnation,
            certificate: joined.certificate,
            ca_certificate: joined.ca_certificate,
            peers: joined.nodes.iter().map(|node| node.address.clone()).collect(),
            nodes: joined.nodes.into_iter().map(node_key).collect(),
            serves_ipv6: joined.serves_ipv6,
            is_worker: joined.is_worker,
        })
    }

    pub(crate) async fn issue_join_token(
        &self,
        request: v1::IssueJoinTokenRequest,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<v1::IssueJoinTokenResponse, UserError> {
        if request.token_hash.len() != 64 || !request.token_hash.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(invalid("token_hash", "must be the hexadecimal SHA-256 hash of a secret"));
        }
        let enrollment = self.parts().enrollment()?;
        let validity = Duration::from_millis(request.ttl_ms);
        let role = if request.role == 0 { NodeRole::Manager } else { node_role(request.role)? };
        let token: JoinToken =
            enrollment.issue_join_token(&request.token_hash, (validity, role), actor, request_id).await?;
        let view = self.parts().store.view();
        let ca_certificate = jaco_controlplane::ca_certificate_pem(&view)?;
        let fingerprint = Certificate::from_pem(&ca_certificate).map(|certificate| certificate.fingerprint());
        let local_node = self.parts().node;
        let mut nodes: Vec<&Node> = view.managers().collect();
        nodes.sort_by_key(|node| (node.id != local_node, node.hostname.clone()));
        Ok(v1::IssueJoinTokenResponse {
            expires_at_ms: token.expires_at_ms,
            peer_addrs: nodes.into_iter().map(|node| node.grpc_address.clone()).collect(),
            ca_fingerprint: fingerprint.map(|fingerprint| fingerprint.to_string()).unwrap_or_default(),
            ca_certificate,
            role: v1::NodeRole::from(token.role).into(),
        })
    }

    pub(crate) async fn update_node(
        &self,
        request: v1::NodeUpdateRequest,
        actor: &str,
    ) -> Result<v1::NodeOperationResponse, UserError> {
        let (host, id) = (hostname(&request.hostname)?, crate::request_id::request_id(request.request_id)?);
        let change = match request.change.ok_or_else(|| invalid("change", "set `role` or `ingress`"))? {
            v1::node_update_request::Change::Role(role) => NodeUpdate::Role(node_role(role)?),
            v1::node_update_request::Change::Ingress(has_ingress) => NodeUpdate::Ingress(has_ingress),
        };
        let view = self.linearizable_view().await?;
        let node = jaco_controlplane::find_node(&view, &host)?;
        if change == NodeUpdate::Role(NodeRole::Worker) && node.is_manager() {
            self.check_no_last_copy(host.as_str()).await?;
            self.parts().blobs()?.hand_over(node.id).await?;
        }
        self.parts().enrollment()?.update_node(&host, change, actor, id).await?;
        Ok(v1::NodeOperationResponse { hostname: host.to_string() })
    }

    pub(crate) async fn operate_node(
        &self,
        host: &str,
        kind: NodeOperationKind,
        force: bool,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<v1::NodeOperationResponse, UserError> {
        let host = hostname(host)?;
        self.parts().enrollment()?.request_operation(&host, kind, force, actor, request_id).await?;
        Ok(v1::NodeOperationResponse { hostname: host.to_string() })
    }

    pub(crate) async fn uncordon_node(
        &self,
        host: &str,
        actor: &str,
        request_id: Option<RequestId>,
    ) -> Result<v1::NodeOperationResponse, UserError> {
        let host = hostname(host)?;
        self.parts().enrollment()?.uncordon(&host, actor, request_id).await?;
        Ok(v1::NodeOperationResponse { hostname: host.to_string() })
    }
}
