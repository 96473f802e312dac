//! Decides which callers may make which calls: one table of all calls, and pure functions.
//!
//! [`judge`] identifies the caller by its credentials and a view of the store. [`permit`] checks that this caller may make the call. Both
//! run before any handler, and again while a stream is open ([`authorizer`]).

pub(crate) mod authorizer;
pub(crate) mod call_limits;
pub(crate) mod node_gate;
mod open_answer;
pub(crate) mod token_index;

use std::sync::Arc;

use jaco_controlplane::{Standing, standing};
use jaco_identity::{PeerIdentity, TokenHash};
use jaco_state::View;
use jaco_types::{DeploymentLimit, ErrorCode, NodeId, OperatorName, Role, Token, UserError};

use crate::access::token_index::TokenIndex;
use crate::caller::{Caller, Identity, LOCAL};
use crate::{logins, uninitialized};

/// Which callers may make a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rule {
    /// Everybody. The handler checks a secret in the request, or tells an anonymous caller next to nothing.
    Anyone,
    /// Callers on the control socket.
    Socket,
    /// Nodes, even with an expired certificate.
    Node,
    /// No caller: only the port for nodes answers this call.
    Nobody,
    /// Viewers. Answered from the state that this node has applied, so it needs no leader.
    Read,
    /// Viewers, but only on a node that has a leader: without one it may have missed a revocation. Logs and logins need that.
    WithLeader,
    /// Every role, also that for sandboxes. As [`Rule::Read`] otherwise.
    ReadOwn,
    /// The same, but as [`Rule::WithLeader`].
    OwnWithLeader,
    /// The role for sandboxes, and deployers.
    UseSandboxes,
    /// Deployers.
    Deploy,
    /// Admins.
    Administer,
}

/// What a call does for an identity that is limited to some deployments, and whose role allows the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limited {
    /// It is refused before its handler runs.
    Refused,
    /// The request names a deployment, which the handler gives to [`Identity::check_deployment`] before anything else.
    Named,
    /// The handler answers as if no other deployment existed.
    Filtered,
    /// The call concerns no deployment.
    Open,
}

/// Every call of the API, sorted by path. A call that is missing here is not answered, and a test fails.
pub(crate) const CALLS: &[(&str, Rule, Limited)] = &[
    ("/jaco.v1.Alerts/Add", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Alerts/List", Rule::Read, Limited::Refused),
    ("/jaco.v1.Alerts/Remove", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Alerts/Silence", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Alerts/Test", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Audit/Query", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Backups/Change", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Backups/Init", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Backups/List", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Backups/Restore", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Backups/Run", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Backups/Status", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Blobs/Lacking", Rule::Deploy, Limited::Filtered),
    ("/jaco.v1.Blobs/Replicate", Rule::Deploy, Limited::Filtered),
    ("/jaco.v1.Blobs/Write", Rule::Deploy, Limited::Filtered),
    ("/jaco.v1.Builds/Build", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Certificates/Add", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Certificates/CreateAuthority", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Certificates/GetAuthority", Rule::Read, Limited::Refused),
    ("/jaco.v1.Certificates/List", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Certificates/Remove", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Certificates/Retry", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/Backup", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/GetUsage", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Cluster/Init", Rule::Socket, Limited::Refused),
    ("/jaco.v1.Cluster/IssueJoinToken", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/Join", Rule::Anyone, Limited::Open),
    ("/jaco.v1.Cluster/NodeAcceptData", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/NodeDrain", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/NodeJoin", Rule::Socket, Limited::Refused),
    ("/jaco.v1.Cluster/NodeList", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Cluster/NodeProgress", Rule::Read, Limited::Refused),
    ("/jaco.v1.Cluster/NodeRemove", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/NodeReset", Rule::Socket, Limited::Refused),
    ("/jaco.v1.Cluster/NodeUncordon", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/Readdress", Rule::Socket, Limited::Refused),
    ("/jaco.v1.Cluster/RotateCa", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/RotateKey", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Cluster/Status", Rule::Anyone, Limited::Filtered),
    ("/jaco.v1.Cluster/WatchNodeProgress", Rule::Read, Limited::Refused),
    ("/jaco.v1.Deploy/Apply", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Deploy/ChangeServices", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Deploy/Delete", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Deploy/Exec", Rule::Deploy, Limited::Filtered),
    ("/jaco.v1.Deploy/GetDeployment", Rule::Read, Limited::Named),
    ("/jaco.v1.Deploy/GetDeployments", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Deploy/GetReplicas", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Deploy/GetRoute", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Deploy/GetRoutes", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Deploy/History", Rule::Read, Limited::Named),
    ("/jaco.v1.Deploy/Logs", Rule::WithLeader, Limited::Named),
    ("/jaco.v1.Deploy/PurgeLogs", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Deploy/Rollback", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Deploy/Status", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Deploy/WatchStatus", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Images/Export", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Images/List", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Images/Prune", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Images/Push", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Images/Remove", Rule::Deploy, Limited::Filtered),
    ("/jaco.v1.Internal/Admit", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/BackupPart", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Build", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/BuilderStatus", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/BuiltImage", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/CommandVolume", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ComposeVolumes", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ConfirmNode", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/CopyLogs", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Diagnose", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Exec", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/FetchBlobs", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/KeepImage", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ListImages", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ListVolumes", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Logs", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/MeasureUsage", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/NodeStatus", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/OfferSandbox", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Peer", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/PeerStream", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/PruneImages", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/PurgeLogs", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ReadBlob", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ReadHistory", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ReadImageBlob", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ReadVitals", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ReceiveVolume", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Relocate", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Replicas", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/RoutesApplied", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/RunBackupTask", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/SearchLogs", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/ServeRepository", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Session", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/SetLogLevel", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/SignNodeCert", Rule::Node, Limited::Refused),
    ("/jaco.v1.Internal/TryConnection", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Internal/Withdraw", Rule::Nobody, Limited::Refused),
    ("/jaco.v1.Monitoring/GetUsageHistory", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Networks/CheckMesh", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Networks/Create", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Networks/ExplainConnection", Rule::Deploy, Limited::Filtered),
    ("/jaco.v1.Networks/List", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Networks/Remove", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Node/Diagnose", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Node/SetLogLevel", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Node/Status", Rule::Read, Limited::Refused),
    ("/jaco.v1.NodeLabels/Change", Rule::Administer, Limited::Refused),
    ("/jaco.v1.NodeLabels/Get", Rule::Read, Limited::Refused),
    ("/jaco.v1.Registry/List", Rule::Read, Limited::Refused),
    ("/jaco.v1.Registry/Login", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Registry/Logout", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Sandboxes/Create", Rule::UseSandboxes, Limited::Filtered),
    ("/jaco.v1.Sandboxes/Exec", Rule::UseSandboxes, Limited::Filtered),
    ("/jaco.v1.Sandboxes/Extend", Rule::UseSandboxes, Limited::Filtered),
    ("/jaco.v1.Sandboxes/Get", Rule::UseSandboxes, Limited::Filtered),
    ("/jaco.v1.Sandboxes/List", Rule::ReadOwn, Limited::Filtered),
    ("/jaco.v1.Sandboxes/Logs", Rule::OwnWithLeader, Limited::Filtered),
    ("/jaco.v1.Sandboxes/Remove", Rule::UseSandboxes, Limited::Filtered),
    ("/jaco.v1.Sandboxes/Stop", Rule::UseSandboxes, Limited::Filtered),
    ("/jaco.v1.Scheduler/CommandRollout", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Scheduler/Cordon", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Scheduler/Explain", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Scheduler/RunJob", Rule::Deploy, Limited::Named),
    ("/jaco.v1.Secrets/List", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Secrets/Remove", Rule::Deploy, Limited::Refused),
    ("/jaco.v1.Secrets/Set", Rule::Deploy, Limited::Refused),
    ("/jaco.v1.Settings/Get", Rule::Read, Limited::Refused),
    ("/jaco.v1.Settings/Set", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Tokens/EndLogins", Rule::WithLeader, Limited::Open),
    ("/jaco.v1.Tokens/GetOwn", Rule::ReadOwn, Limited::Open),
    ("/jaco.v1.Tokens/Issue", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Tokens/IssueLink", Rule::WithLeader, Limited::Open),
    ("/jaco.v1.Tokens/List", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Tokens/Revoke", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Upgrades/Begin", Rule::Socket, Limited::Refused),
    ("/jaco.v1.Upgrades/Finish", Rule::Socket, Limited::Refused),
    ("/jaco.v1.Upgrades/Get", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Upgrades/Request", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Volumes/Backup", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Volumes/BackupFrozen", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Volumes/Choose", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Volumes/CopyFromCompose", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Volumes/List", Rule::Read, Limited::Filtered),
    ("/jaco.v1.Volumes/Move", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Volumes/Remove", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Volumes/Restore", Rule::Administer, Limited::Refused),
    ("/jaco.v1.Watch/Subscribe", Rule::Read, Limited::Refused),
];

/// The rule of a call; `None` for a call that does not exist.
pub(crate) fn rule(path: &str) -> Option<Rule> {
    row(path).map(|(_, rule, _)| *rule)
}

fn row(path: &str) -> Option<&'static (&'static str, Rule, Limited)> {
    CALLS.get(CALLS.binary_search_by_key(&path, |(name, ..)| name).ok()?)
}

/// Checks that the caller's limit to deployments allows this call. Pages for scrapers have no row, and show all deployments.
///
/// Errors: `permission_denied`.
pub(crate) fn permit_limited(path: &str, caller: &Caller) -> Result<(), UserError> {
    if jaco_web::serves(path) {
        // It shows only what its own calls get.
        return Ok(());
    }
    let is_refused = row(path).is_none_or(|(.., limited)| *limited == Limited::Refused);
    match caller {
        Caller::Operator(identity) if is_refused && identity.deployments.is_limited() => {
            Err(identity.deployments.refusal(&identity.name, "this concerns the whole cluster"))
        }
        Caller::Operator(_) | Caller::Node(_) | Caller::Anonymous => Ok(()),
    }
}

/// Whether a copy of a node serves this call. Its view of the cluster would mislead, and any other call might start a container.
pub(crate) fn is_served_by_copy(path: &str, caller: &Caller) -> bool {
    // An anonymous caller must not learn the addresses in the refusal.
    matches!(caller, Caller::Anonymous)
        || matches!(path, "/jaco.v1.Cluster/NodeReset" | "/jaco.v1.Node/Diagnose" | "/jaco.v1.Node/SetLogLevel")
}

/// What a call needs of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Need {
    /// Nothing: the call neither reads nor changes the cluster's state.
    Nothing,
    /// The state that this node has applied. Without a majority it may be old, and the answer says so.
    View,
    /// A majority: the call changes something, or must see every acknowledged change.
    Majority,
}

pub(crate) fn need(path: &str, rule: Rule) -> Need {
    match path {
        "/jaco.v1.Cluster/Join"
        | "/jaco.v1.Tokens/EndLogins"
        | "/jaco.v1.Tokens/IssueLink"
        | "/jaco.v1.Upgrades/Begin"
        | "/jaco.v1.Upgrades/Finish" => Need::Majority,
        "/jaco.v1.Cluster/Status"
        | "/jaco.v1.Tokens/List"
        | "/jaco.v1.Networks/CheckMesh"
        | "/jaco.v1.Networks/ExplainConnection" => Need::View,
        "/jaco.v1.Node/Diagnose" | "/jaco.v1.Node/SetLogLevel" | "/jaco.v1.Node/Status" => Need::Nothing,
        _ => match rule {
            Rule::UseSandboxes | Rule::Deploy | Rule::Administer => Need::Majority,
            Rule::Read | Rule::ReadOwn => Need::View,
            Rule::Anyone | Rule::Socket | Rule::Node | Rule::Nobody | Rule::WithLeader | Rule::OwnWithLeader => {
                Need::Nothing
            }
        },
    }
}

/// The calls that stream their answer. Their callers are judged again while the stream is open.
pub(crate) const STREAMS: &[&str] = &[
    "/jaco.v1.Audit/Query",
    "/jaco.v1.Backups/Init",
    "/jaco.v1.Backups/List",
    "/jaco.v1.Backups/Restore",
    "/jaco.v1.Backups/Run",
    "/jaco.v1.Builds/Build",
    "/jaco.v1.Cluster/Backup",
    "/jaco.v1.Cluster/WatchNodeProgress",
    "/jaco.v1.Deploy/Exec",
    "/jaco.v1.Deploy/Logs",
    "/jaco.v1.Deploy/WatchStatus",
    "/jaco.v1.Images/Export",
    "/jaco.v1.Images/Push",
    "/jaco.v1.Sandboxes/Exec",
    "/jaco.v1.Sandboxes/Logs",
    "/jaco.v1.Volumes/Backup",
    "/jaco.v1.Volumes/BackupFrozen",
    "/jaco.v1.Volumes/CopyFromCompose",
    "/jaco.v1.Volumes/Move",
    "/jaco.v1.Volumes/Remove",
    "/jaco.v1.Volumes/Restore",
    "/jaco.v1.Watch/Subscribe",
];

/// The calls that stream their request, too.
pub(crate) const UPLOADS: &[&str] = &[
    "/jaco.v1.Builds/Build",
    "/jaco.v1.Deploy/Exec",
    "/jaco.v1.Images/Push",
    "/jaco.v1.Sandboxes/Exec",
    "/jaco.v1.Volumes/Restore",
];

/// The credentials of a caller, without any secret: they are kept while a stream is open.
#[derive(Debug, Clone)]
pub(crate) enum Credentials {
    /// A connection to the control socket whose other end the kernel has identified.
    Socket,
    /// A bearer token.
    Bearer(TokenHash),
    /// The cookie of a browser at the dashboard's domain.
    Login(TokenHash),
    /// A certificate that the cluster's authority signed.
    Certificate(Arc<PeerIdentity>),
    /// Neither a token nor a certificate.
    Nothing,
}

/// Identifies the caller with these credentials, as of this view.
///
/// Errors: `token_invalid`, `token_revoked`, `node_removed`, `cluster_incarnation_mismatch`, `cluster_uninitialized`.
pub(crate) fn judge(
    view: &View,
    tokens: &TokenIndex,
    credentials: &Credentials,
    now_ms: u64,
) -> Result<Caller, UserError> {
    match credentials {
        Credentials::Socket => Ok(Caller::Operator(identity_of_socket())),
        Credentials::Login(cookie) => match logins::token_of(view, logins::find(view, cookie, now_ms)?)? {
            Some(token) => operator_of(token),
            // The browser is not on the node, so the limits and checks of the network apply to it.
            None => Ok(Caller::Operator(Identity { local: false, ..identity_of_socket() })),
        },
        Credentials::Bearer(hash) => judge_bearer(view, tokens, hash),
        Credentials::Certificate(identity) => match &**identity {
            PeerIdentity::None => Ok(Caller::Anonymous),
            PeerIdentity::Node { node_id, public_key, incarnation, .. } => {
                judge_node(view, *node_id, &public_key.to_string(), *incarnation)
            }
            PeerIdentity::Operator { identity, public_key, not_after_ms, .. } => {
                judge_certificate(view, identity, &public_key.to_string(), (now_ms, *not_after_ms))
            }
        },
        Credentials::Nothing => Ok(Caller::Anonymous),
    }
}

pub(crate) fn identity_of_socket() -> Identity {
    Identity {
        name: LOCAL.into(),
        role: Role::Admin,
        allows_privileged: true,
        deployments: DeploymentLimit::NONE,
        token_hash: None,
        local: true,
    }
}

fn judge_bearer(view: &View, tokens: &TokenIndex, hash: &TokenHash) -> Result<Caller, UserError> {
    if view.cluster().is_none() {
        return Err(uninitialized());
    }
    let token = tokens
        .find(view, hash)
        .ok_or_else(|| UserError::new(ErrorCode::TokenInvalid, "the operator token is not one of this cluster's"))?;
    operator_of(token)
}

fn judge_certificate(
    view: &View,
    identity: &OperatorName,
    public_key: &str,
    (now_ms, not_after_ms): (u64, u64),
) -> Result<Caller, UserError> {
    if view.cluster().is_none() {
        return Err(uninitialized());
    }
    if now_ms > not_after_ms {
        return Err(UserError::new(
            ErrorCode::TokenInvalid,
            format!(
                "the client certificate of {identity} has expired; have a new one issued with \
                 `jaco token issue --certificate`"
            ),
        )
        .with("identity", identity));
    }
    let token = view.get::<Token>(identity.as_str()).ok_or_else(|| {
        UserError::new(ErrorCode::TokenInvalid, format!("there is no identity {identity} in this cluster"))
            .with("identity", identity)
    })?;
    if token.revoked_at_ms.is_none() && !token.certificate_keys.contains(public_key) {
        return Err(revoked("client certificate", identity));
    }
    operator_of(token)
}

fn operator_of(token: &Token) -> Result<Caller, UserError> {
    if token.revoked_at_ms.is_some() {
        return Err(revoked("token", &token.identity));
    }
    Ok(Caller::Operator(Identity {
        name: token.identity.as_str().into(),
        role: token.role,
        allows_privileged: token.allows_privileged,
        deployments: token.deployments.clone(),
        token_hash: Some(token.hash.clone()),
        local: false,
    }))
}

fn revoked(what: &str, identity: &OperatorName) -> UserError {
    UserError::new(ErrorCode::TokenRevoked, format!("this {what} of {identity} was revoked")).with("identity", identity)
}

/// Whether the holder of a node's certificate is a node of the cluster, as far as this node's own copy of the store knows.
///
/// Errors: `node_removed`, `node_unknown`, `cluster_incarnation_mismatch`.
pub(crate) fn judge_node(view: &View, node: NodeId, public_key: &str, incarnation: u64) -> Result<Caller, UserError> {
    let (code, text) = match standing(view, node, public_key, incarnation) {
        Standing::Known => return Ok(Caller::Node(node)),
        Standing::Removed => (ErrorCode::NodeRemoved, "this node was removed from the cluster"),
        Standing::Unknown(reason) => (ErrorCode::NodeUnknown, reason),
        Standing::OtherIncarnation => (
            ErrorCode::ClusterIncarnationMismatch,
            "the calling and the answering node belong to different incarnations of the cluster: the one from before the restore or recovery has to join anew",
        ),
    };
    Err(UserError::new(code, text).with("node_id", node))
}

/// Checks that this caller may make a call with this rule.
///
/// Errors: `permission_denied`; `token_invalid` for an anonymous caller.
pub(crate) fn permit(rule: Rule, caller: &Caller) -> Result<(), UserError> {
    match rule {
        Rule::Anyone => Ok(()),
        Rule::Nobody => Err(denied("only the port for other nodes answers this call")),
        Rule::Socket => match caller {
            Caller::Operator(Identity { local: true, .. }) => Ok(()),
            Caller::Operator(_) | Caller::Node(_) | Caller::Anonymous => {
                Err(denied("this can be asked for on the node itself only, by its control socket"))
            }
        },
        Rule::Node => match caller {
            Caller::Node(_) => Ok(()),
            Caller::Operator(_) | Caller::Anonymous => Err(denied("this is for members of the cluster only")),
        },
        Rule::Read | Rule::WithLeader => permit_role(Role::Viewer, caller),
        Rule::ReadOwn | Rule::OwnWithLeader => permit_role(Role::Sandbox, caller),
        Rule::UseSandboxes => match caller {
            Caller::Operator(identity) if identity.role.may_use_sandboxes() => Ok(()),
            Caller::Operator(_) | Caller::Node(_) | Caller::Anonymous => permit_role(Role::Deployer, caller),
        },
        Rule::Deploy => permit_role(Role::Deployer, caller),
        Rule::Administer => permit_role(Role::Admin, caller),
    }
}

fn permit_role(needed: Role, caller: &Caller) -> Result<(), UserError> {
    match caller {
        Caller::Operator(identity) if identity.role.allows(needed) => Ok(()),
        Caller::Operator(identity) => {
            Err(denied(&format!("{} has the role {}, and this needs the role {needed}", identity.name, identity.role))
                .with("identity", &identity.name)
                .with("role", identity.role)
                .with("needed", needed))
        }
        Caller::Node(_) => Err(denied("a node's certificate is no operator's: this needs a token")),
        Caller::Anonymous => Err(UserError::new(
            ErrorCode::TokenInvalid,
            "an operator token is missing: give it with --token or JACO_TOKEN, or in the header `Authorization: Bearer`",
        )),
    }
}

fn denied(text: &str) -> UserError {
    UserError::new(ErrorCode::PermissionDenied, text)
}

/// Whether a node without a leader answers this call. It may have missed a revocation, so it gives operators on the network reads only.
pub(crate) fn is_answered_without_leader(rule: Rule, caller: &Caller) -> bool {
    match caller {
        Caller::Operator(Identity { local: false, .. }) => match rule {
            Rule::Anyone | Rule::Socket | Rule::Node | Rule::Nobody | Rule::Read | Rule::ReadOwn => true,
            Rule::WithLeader | Rule::OwnWithLeader | Rule::UseSandboxes | Rule::Deploy | Rule::Administer => false,
        },
        Caller::Operator(Identity { local: true, .. }) | Caller::Node(_) | Caller::Anonymous => true,
    }
}
