//! Authenticates callers on the node-to-node port, and checks that they belong to the cluster.

use std::net::IpAddr;

use jaco_identity::RemoteIdentity;
use jaco_proto::to_status;
use jaco_state::View;
use jaco_types::{ErrorCode, Node, NodeId, NodeRole, UserError};
use tonic::{Request, Status};

use super::{InternalApi, permissions};
use crate::access::identify::check_node;
use crate::connections::tls_listener::TlsClient;

/// The calling node, as identified by its connection's certificate.
pub(super) struct CallingNode {
    pub(super) id: NodeId,
    /// The SHA-256 hash of the node's public key, in lowercase hex.
    public_key: String,
    /// The cluster's incarnation (an ID that changes with each restore or recovery) when the certificate was issued.
    incarnation: u64,
    /// The node's source address.
    address: IpAddr,
    /// The role for which the certificate was issued.
    certified_role: NodeRole,
}

impl CallingNode {
    fn of(extensions: &http::Extensions) -> Result<CallingNode, Status> {
        let rejected =
            || to_status(&UserError::new(ErrorCode::PermissionDenied, "this port accepts only cluster nodes"));
        let client = extensions.get::<TlsClient>().ok_or_else(rejected)?;
        let RemoteIdentity::Node { node_id, public_key, incarnation, expired: false, is_worker, .. } =
            &*client.identity
        else {
            return Err(rejected());
        };
        Ok(CallingNode {
            id: *node_id,
            public_key: public_key.to_string(),
            incarnation: *incarnation,
            address: client.address,
            certified_role: if *is_worker { NodeRole::Worker } else { NodeRole::Manager },
        })
    }

    /// Returns the role in the node's record, which may have changed since the certificate was issued. The certificate
    /// decides only for a node without a record, so that a lagging manager never takes a new worker for a Raft member.
    fn role(&self, view: &View) -> NodeRole {
        view.get::<Node>(&self.id.to_string()).map_or(self.certified_role, |node| node.role)
    }

    fn check(&self, view: &View) -> Result<(), UserError> {
        check_node(view, self.id, &self.public_key, self.incarnation)
    }
}

/// The sender of Raft messages. It is reauthorized for each message in a stream, which would otherwise continue after
/// the node was removed.
pub(super) struct RaftSender {
    pub(super) node: CallingNode,
    /// Whether another node has confirmed the sender, in which case the store may lack it, or its promotion.
    is_confirmed: bool,
}

impl RaftSender {
    pub(super) fn is_accepted(&self, view: &View) -> bool {
        match self.node.check(view) {
            Ok(()) => self.is_confirmed || self.node.role(view) == NodeRole::Manager,
            Err(error) => self.is_confirmed && error.code == ErrorCode::NodeUnknown,
        }
    }
}

impl InternalApi {
    /// Checks that the calling node may make this call, before the body is read.
    pub(crate) async fn authorize(&self, path: &str, extensions: &http::Extensions) -> Result<(), Status> {
        let node = CallingNode::of(extensions)?;
        let is_raft = matches!(path, "/jaco.v1.Internal/Peer" | "/jaco.v1.Internal/PeerStream");
        let is_session = path == "/jaco.v1.Internal/Session";
        // A worker only names the leader, also to the nodes outside its assignment.
        if is_session && self.role() == NodeRole::Worker {
            return Ok(());
        }
        let is_unknown = node.check(&self.store.view()).is_err_and(|error| error.code == ErrorCode::NodeUnknown);
        if is_unknown && self.role() == NodeRole::Worker {
            // The update that introduces the caller may still be on its way. Without a leader, the check below fails.
            drop(self.store.linearizable_view().await);
        }
        // A lagging manager learns of a promotion only through Raft, possibly from the promoted node itself.
        let may_be_promoted = is_raft && node.certified_role == NodeRole::Manager;
        let role = if may_be_promoted { NodeRole::Manager } else { node.role(&self.store.view()) };
        permissions::check(path, role, self.role()).map_err(|error| to_status(&error))?;
        if is_raft {
            return self.sender(extensions).await.map(drop);
        }
        if is_session { self.member_or_removed_node(extensions) } else { self.member_node(extensions) }.map(drop)
    }

    /// Returns the calling node, if it belongs to the cluster.
    pub(super) fn caller<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        self.member_node(request.extensions())
    }

    fn member_node(&self, extensions: &http::Extensions) -> Result<NodeId, Status> {
        let node = CallingNode::of(extensions)?;
        node.check(&self.store.view()).map_err(|error| to_status(&error))?;
        Ok(node.id)
    }

    /// Returns the node that opens a session (its heartbeat stream to the leader).
    ///
    /// A removed node may open one too, because that is how it learns of its removal. The leader rejects it inside the
    /// session, and includes its Raft term as proof of leadership. Any other node responds with the name of the leader.
    pub(super) fn member_or_removed_node(&self, extensions: &http::Extensions) -> Result<NodeId, Status> {
        let node = CallingNode::of(extensions)?;
        match node.check(&self.store.view()) {
            Ok(()) => Ok(node.id),
            Err(error) if error.code == ErrorCode::NodeRemoved => Ok(node.id),
            Err(error) => Err(to_status(&error)),
        }
    }

    /// Authenticates the sender of a Raft message. This node's store may lag, so it asks other nodes to confirm a
    /// sender that it does not know as a manager.
    pub(super) async fn sender(&self, extensions: &http::Extensions) -> Result<RaftSender, Status> {
        let node = CallingNode::of(extensions)?;
        let view = self.store.view();
        let is_member = || permissions::check("Peer", node.role(&view), NodeRole::Manager);
        let checked = node.check(&view).and_then(|()| is_member());
        let Err(error) = checked else { return Ok(RaftSender { node, is_confirmed: false }) };
        let is_unknown = matches!(error.code, ErrorCode::NodeUnknown | ErrorCode::PermissionDenied);
        // Boxed, because it would otherwise increase the size of every call's future.
        if is_unknown && Box::pin(self.raft()?.known_nodes.confirm(node.id, &node.public_key, node.address)).await {
            return Ok(RaftSender { node, is_confirmed: true });
        }
        Err(to_status(&error))
    }
}
