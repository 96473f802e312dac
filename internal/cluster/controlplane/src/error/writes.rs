//! Defines the errors with which the leader rejects a write forwarded by another node.

use jaco_types::{DeploymentLimit, NodeId, Role, UserError};

/// Why a forwarded write was rejected. Only the message is returned to the node. `record` is a record kind and key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteRefusal {
    #[error("node {node} may not write {record}")]
    NotOfNode { node: NodeId, record: String },
    #[error("there is no identity {0:?}")]
    UnknownIdentity(String),
    #[error("the identity {0:?} was revoked")]
    Revoked(String),
    #[error("{0:?} has the role {role}, which changes nothing", role = Role::Viewer)]
    Viewer(String),
    #[error("{identity:?} has the role {role}, which may not write {record}")]
    RoleTooLow { identity: String, role: Role, record: String },
    #[error("{identity:?} is limited to {limit}, and may not write {record}")]
    BeyondLimit { identity: String, limit: DeploymentLimit, record: String },
    #[error("{identity:?} may not write {record}, which this node cannot read")]
    Unreadable { identity: String, record: String },
    #[error("{identity:?} may not write {record}: replicas are placed by the leader")]
    PlacesReplica { identity: String, record: String },
    #[error("{0:?} may write only its own sandboxes")]
    ForeignSandbox(String),
    #[error("{0:?} may not issue a token with more rights than its own")]
    TokenWithMoreRights(String),
    #[error("{0:?} may push an image only with its own name and rights")]
    ForeignPush(String),
    #[error("{0:?} may log a browser in only with its own name")]
    ForeignLogin(String),
    #[error("{}", .0.message)]
    ReachesHost(UserError),
}
