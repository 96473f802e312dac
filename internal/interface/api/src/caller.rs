//! Describes the caller of a request. The authorizer authenticates the caller before the handler runs; handlers only
//! read the result.

use std::sync::Arc;

use jaco_identity::TokenHash;
use jaco_proto::to_status;
use jaco_types::{DeploymentLimit, ErrorCode, NodeId, Permissions, Requester, Role, UserError};
use tonic::{Request, Status};

/// The identity of every caller on the control socket.
pub(crate) const LOCAL: &str = "local";

/// The peer of a control socket connection.
#[derive(Debug, Clone)]
pub(crate) struct SocketClient {
    /// Whether the kernel reported the peer's credentials.
    pub(crate) has_credentials: bool,
    /// The connection limit, if this connection exceeds it. Its calls are then rejected with an error that states this
    /// number.
    pub(crate) over_limit: Option<usize>,
}

/// The hash of the session cookie in a request to the dashboard domain.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LoginCookie(pub(crate) TokenHash);

/// An authenticated operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The token's name, or [`LOCAL`]. Recorded in the audit log.
    pub(crate) name: Arc<str>,
    pub(crate) role: Role,
    /// Whether the operator may apply privileged services.
    pub(crate) allows_privileged: bool,
    /// The deployments that the token is scoped to; see [`crate::token_scope`].
    pub(crate) deployments: DeploymentLimit,
    /// The hash of the operator's token at the time of authentication, or `None` for [`LOCAL`].
    pub(crate) token_hash: Option<String>,
    /// Whether the operator is connected to the control socket.
    pub(crate) local: bool,
}

impl Identity {
    /// Returns this identity as the requester of a change.
    pub(crate) fn requester(&self) -> Requester {
        let permissions = Permissions { role: self.role, allows_privileged: self.allows_privileged };
        Requester { identity: self.name.to_string(), permissions, deployments: self.deployments.clone() }
    }
}

/// The caller of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Caller {
    /// An operator.
    Operator(Identity),
    /// A node.
    Node(NodeId),
    /// A caller without a valid token or certificate.
    Anonymous,
}

/// Returns the caller of a request. If no authorizer ran, the caller is anonymous and has no permissions.
pub(crate) fn caller<T>(request: &Request<T>) -> Caller {
    request.extensions().get::<Caller>().cloned().unwrap_or(Caller::Anonymous)
}

/// Returns the operator who makes this call.
///
/// Errors: `permission_denied` for any other caller, which the authorizer has already rejected.
pub(crate) fn operator<T>(request: &Request<T>) -> Result<Identity, Status> {
    match caller(request) {
        Caller::Operator(identity) => Ok(identity),
        Caller::Node(_) | Caller::Anonymous => {
            Err(to_status(&UserError::new(ErrorCode::PermissionDenied, "cannot identify the caller")))
        }
    }
}

/// Returns the operator's name, for the audit log.
///
/// Errors: see [`operator`].
pub(crate) fn identity<T>(request: &Request<T>) -> Result<Arc<str>, Status> {
    operator(request).map(|identity| identity.name)
}
