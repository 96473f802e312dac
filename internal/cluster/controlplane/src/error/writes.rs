//! Defines the errors with which the leader rejects a write forwarded by another node.

use jaco_types::{DeploymentLimit, NodeId, Role, UserError};

/// Why a forwarded write was rejected. Only the message is returned to the node. `record` is a record kind and key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteRejection {
    #[error("node {node} is not allowed to write {record}")]
    NotOwnedByNode { node: NodeId, record: String },
    #[error("node {0} was removed from the cluster")]
    RemovedNode(NodeId),
    #[error("worker {worker} is not allowed to {action}")]
    NotForWorkers { worker: jaco_types::Hostname, action: &'static str },
    #[error("unknown identity {0:?}")]
    UnknownIdentity(String),
    #[error("identity {0:?} has been revoked")]
    Revoked(String),
    #[error("{0:?} has the role {role}, which is read-only", role = Role::Viewer)]
    Viewer(String),
    #[error("{identity:?} has the role {role}, which is not allowed to write {record}")]
    RoleTooLow { identity: String, role: Role, record: String },
    #[error("{identity:?} is scoped to {limit} and is not allowed to write {record}")]
    OutOfScope { identity: String, limit: DeploymentLimit, record: String },
    #[error("{identity:?} is not allowed to write {record}, which this node cannot decode")]
    Undecodable { identity: String, record: String },
    #[error("{identity:?} is not allowed to write {record}: only the leader schedules replicas")]
    SchedulesReplica { identity: String, record: String },
    #[error("{0:?} can modify only its own sandboxes")]
    ForeignSandbox(String),
    #[error("{0:?} cannot issue a token with more permissions than it has")]
    PrivilegeEscalation(String),
    #[error("{0:?} can push images only with its own identity and permissions")]
    ForeignPush(String),
    #[error("{0:?} can log in to the dashboard only as itself")]
    ForeignLogin(String),
    #[error("{0} is not a privileged admin, and may not reboot nodes")]
    UnprivilegedReboot(String),
    #[error("{}", .0.message)]
    HostAccess(UserError),
}
