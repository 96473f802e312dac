//! Defines the errors for issuing and revoking operator tokens.

use jaco_types::{DeploymentName, ErrorCode, Permissions, UserError};

/// Why a token cannot be issued or revoked.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenError {
    #[error(
        "{requester:?} may not issue a token {}, because its own token has fewer permissions; issue it through a \
         node's control socket, or with a token that has these permissions",
        describe(*requested)
    )]
    PrivilegeEscalation { requester: String, requested: Permissions },
    #[error(
        "a token with --deployment cannot have the admin role or --allow-privileged, because both grant host access \
         and therefore access to every deployment on the host"
    )]
    ScopedWithHostAccess,
    #[error(
        "deployment {0} is not a preview but is named like one, so this token would have access to it; delete that \
         deployment first"
    )]
    NamedLikePreview(DeploymentName),
    #[error("{0} already has a token; revoke it first with `jaco token revoke {0}`, or choose a different name")]
    Exists(String),
    #[error("identity {0:?} not found; run `jaco token list` to list identities")]
    NotFound(String),
}

fn describe(permissions: Permissions) -> String {
    if permissions.allows_privileged {
        "with --allow-privileged".to_owned()
    } else {
        format!("with the {} role", permissions.role)
    }
}

impl From<TokenError> for UserError {
    fn from(error: TokenError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            TokenError::PrivilegeEscalation { requester, .. } => {
                with_code(ErrorCode::PermissionDenied).with("identity", requester)
            }
            TokenError::ScopedWithHostAccess => with_code(ErrorCode::ValidationFailed).with("field", "deployments"),
            TokenError::NamedLikePreview(_) => with_code(ErrorCode::Conflict),
            TokenError::Exists(identity) => with_code(ErrorCode::IdentityExists).with("identity", identity),
            TokenError::NotFound(identity) => with_code(ErrorCode::IdentityNotFound).with("identity", identity),
        }
    }
}
