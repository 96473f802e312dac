//! Defines the errors for issuing and revoking operator tokens.

use jaco_types::{DeploymentName, ErrorCode, Rights, UserError};

/// Why a token cannot be issued or revoked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error(
        "{requester:?} may not issue a token {}, as its own has less; issue it by the control socket of a node, or \
         with a token that has these rights",
        described(*wanted)
    )]
    MoreRights { requester: String, wanted: Rights },
    #[error(
        "a token with --deployment can have neither the role admin nor --allow-privileged: both reach the host, and so \
         every deployment on it"
    )]
    LimitedButReachesHost,
    #[error("{0} is no preview but is named like one, so this token would reach it; delete it first")]
    NamedLikePreview(DeploymentName),
    #[error("{0} has a token already: revoke it first with `jaco token revoke {0}`, or choose another name")]
    Exists(String),
    #[error("there is no identity {0:?}; `jaco token list` shows those there are")]
    NotFound(String),
}

fn described(rights: Rights) -> String {
    if rights.allows_privileged { "with --allow-privileged".to_owned() } else { format!("of role {}", rights.role) }
}

impl From<TokenError> for UserError {
    fn from(error: TokenError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            TokenError::MoreRights { requester, .. } => coded(ErrorCode::PermissionDenied).with("identity", requester),
            TokenError::LimitedButReachesHost => coded(ErrorCode::ValidationFailed).with("field", "deployments"),
            TokenError::NamedLikePreview(_) => coded(ErrorCode::Conflict),
            TokenError::Exists(identity) => coded(ErrorCode::IdentityExists).with("identity", identity),
            TokenError::NotFound(identity) => coded(ErrorCode::IdentityNotFound).with("identity", identity),
        }
    }
}
