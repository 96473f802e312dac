//! Authenticates a caller by looking up its credentials in a view of the cluster state. Does no I/O.

use jaco_controlplane::{MembershipStatus, membership_status};
use jaco_identity::{RemoteIdentity, TokenHash};
use jaco_state::View;
use jaco_types::{DeploymentLimit, ErrorCode, NodeId, OperatorName, Role, Token, UserError};

use crate::access::credentials::Credentials;
use crate::access::token_index::TokenIndex;
use crate::caller::{Caller, Identity, LOCAL};
use crate::{logins, uninitialized};

/// Identifies the caller with these credentials, as of this view.
///
/// Errors: `token_invalid`, `token_revoked`, `cluster_uninitialized`, and those of [`check_node`].
pub(super) fn identify(
    view: &View,
    tokens: &TokenIndex,
    credentials: &Credentials,
    now_ms: u64,
) -> Result<Caller, UserError> {
    match credentials {
        Credentials::Socket => Ok(Caller::Operator(socket_identity())),
        Credentials::Login(cookie) => by_login(view, cookie, now_ms),
        Credentials::Bearer(hash) => by_token(view, tokens, hash, now_ms),
        Credentials::Certificate(certificate) => by_certificate(view, certificate, now_ms),
        Credentials::Nothing => Ok(Caller::Anonymous),
    }
}

/// Returns the identity that all control socket callers share, which has every permission.
pub(crate) fn socket_identity() -> Identity {
    Identity {
        name: LOCAL.into(),
        role: Role::Admin,
        allows_privileged: true,
        deployments: DeploymentLimit::NONE,
        token_hash: None,
        local: true,
    }
}

fn by_login(view: &View, cookie: &TokenHash, now_ms: u64) -> Result<Caller, UserError> {
    let login = logins::find(view, cookie, now_ms)?;
    match logins::token_of(view, login)? {
        Some(token) => check_expiry(token, now_ms).and_then(|()| operator_of(token)),
        // The login link was issued on the control socket, but the browser is remote, so the limits and checks for
        // network callers apply.
        None => Ok(Caller::Operator(Identity { local: false, ..socket_identity() })),
    }
}

fn by_token(view: &View, tokens: &TokenIndex, hash: &TokenHash, now_ms: u64) -> Result<Caller, UserError> {
    if view.cluster().is_none() {
        return Err(uninitialized());
    }
    let token = tokens
        .find(view, hash)
        .ok_or_else(|| UserError::new(ErrorCode::TokenInvalid, "the operator token is not valid for this cluster"))?;
    check_expiry(token, now_ms)?;
    operator_of(token)
}

fn by_certificate(view: &View, certificate: &RemoteIdentity, now_ms: u64) -> Result<Caller, UserError> {
    match certificate {
        RemoteIdentity::None => Ok(Caller::Anonymous),
        RemoteIdentity::Node { node_id, public_key, incarnation, .. } => {
            check_node(view, *node_id, &public_key.to_string(), *incarnation)?;
            Ok(Caller::Node(*node_id))
        }
        RemoteIdentity::Operator { identity, public_key, not_after_ms, .. } => {
            if view.cluster().is_none() {
                return Err(uninitialized());
            }
            if now_ms > *not_after_ms {
                return Err(expired(identity));
            }
            operator_with_key(view, identity, &public_key.to_string())
        }
    }
}

fn operator_with_key(view: &View, identity: &OperatorName, public_key: &str) -> Result<Caller, UserError> {
    let token = view.get::<Token>(identity.as_str()).ok_or_else(|| {
        UserError::new(ErrorCode::TokenInvalid, format!("identity {identity} does not exist in this cluster"))
            .with("identity", identity)
    })?;
    // Revoking a token also revokes all its certificates. In that case, the error names the token.
    let is_only_key_revoked = token.revoked_at_ms.is_none() && !token.certificate_keys.contains(public_key);
    if is_only_key_revoked {
        return Err(revoked("client certificate", identity));
    }
    operator_of(token)
}

fn check_expiry(token: &Token, now_ms: u64) -> Result<(), UserError> {
    if !token.has_expired(now_ms) {
        return Ok(());
    }
    let text = format!("the token for {} has expired; run `jaco login` again", token.identity);
    Err(UserError::new(ErrorCode::TokenInvalid, text).with("identity", &token.identity))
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

fn expired(identity: &OperatorName) -> UserError {
    let text = format!(
        "the client certificate for {identity} has expired; issue a new one with `jaco token issue --certificate`"
    );
    UserError::new(ErrorCode::TokenInvalid, text).with("identity", identity)
}

fn revoked(credential_kind: &str, identity: &OperatorName) -> UserError {
    let advice = if identity.as_str().starts_with("sso:") { "; run `jaco login` again" } else { "" };
    UserError::new(ErrorCode::TokenRevoked, format!("this {credential_kind} for {identity} has been revoked{advice}"))
        .with("identity", identity)
}

/// Checks that the holder of a node certificate is a cluster member, according to this node's copy of the cluster
/// state.
///
/// Errors: `node_removed`, `node_unknown`, `cluster_incarnation_mismatch`.
pub(crate) fn check_node(view: &View, node: NodeId, public_key: &str, incarnation: u64) -> Result<(), UserError> {
    let (code, text) = match membership_status(view, node, public_key, incarnation) {
        MembershipStatus::Known => return Ok(()),
        MembershipStatus::Removed => (ErrorCode::NodeRemoved, "this node was removed from the cluster"),
        MembershipStatus::Unknown(reason) => (ErrorCode::NodeUnknown, reason),
        MembershipStatus::OtherIncarnation => (
            ErrorCode::ClusterIncarnationMismatch,
            "the cluster was restored or recovered, and either the calling or the responding node still has the \
             earlier cluster state; that node must rejoin",
        ),
    };
    Err(UserError::new(code, text).with("node_id", node))
}
