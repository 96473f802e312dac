//! Issues and revokes tokens, and adds the cluster's CA and keys to its first transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_state::{Growth, Transaction, View};
use jaco_types::{
    Authority, ClusterMeta, DataKey, DeploymentLimit, EncryptedValue, OperatorName, Permissions, PushedImage,
    RecoveryRecipient, Requester, Role, Stored, Token, UserError,
};

use crate::error::{MissingFeature, TokenError};

/// How long the record of a revoked token is kept. During this time, the token is still listed and is rejected with a
/// specific error code.
const REVOKED_TOKEN_TTL: Duration = Duration::from_secs(30 * 24 * 3600);
/// Maximum number of revoked token records that one transaction deletes. Far below the transaction size limit.
const MAX_DELETES_PER_TRANSACTION: usize = 1_000;

/// The CA, keys and first operator of a new cluster.
#[derive(Debug, Clone)]
pub struct InitialCredentials {
    /// The CA certificate, in PEM format.
    pub ca_certificate: String,
    /// The encrypted CA private key.
    pub ca_key: EncryptedValue,
    /// The first data key, which encrypts the secrets in the cluster state, as encrypted copies.
    pub data_key: DataKey,
    /// The public part of the recovery key.
    pub recovery: RecoveryRecipient,
    /// The first operator's token, if one was requested.
    pub operator: Option<NewToken>,
}

/// A token to be issued.
#[derive(Debug, Clone)]
pub struct NewToken {
    /// The bearer's name.
    pub identity: OperatorName,
    /// The token's SHA-256 hash, in lowercase hex.
    pub hash: String,
    /// The bearer's role.
    pub role: Role,
    /// Whether the bearer may apply privileged services.
    pub allows_privileged: bool,
    /// The deployments that the token is scoped to.
    pub deployments: DeploymentLimit,
    /// The public keys of the bearer's client certificates.
    pub certificate_keys: BTreeSet<String>,
}

impl NewToken {
    fn record(self, now_ms: u64) -> Token {
        Token {
            identity: self.identity,
            hash: self.hash,
            role: self.role,
            allows_privileged: self.allows_privileged,
            deployments: self.deployments,
            issued_at_ms: now_ms,
            revoked_at_ms: None,
            expires_at_ms: None,
            certificate_keys: self.certificate_keys,
        }
    }
}

/// Adds the initial CA, keys and operator token to a cluster's first transaction.
pub fn add_initial_credentials(transaction: &mut Transaction, credentials: InitialCredentials, now_ms: u64) {
    transaction
        .put(Authority::only(credentials.ca_certificate, credentials.ca_key))
        .put(credentials.data_key)
        .put(credentials.recovery);
    if let Some(operator) = credentials.operator {
        audit_issue(transaction, &operator);
        transaction.put(operator.record(now_ms));
    }
}

/// Issues a token. The name of a revoked token can be reused.
///
/// Errors: `permission_denied` if the token would have more permissions than the requester; `identity_exists`;
/// `validation_failed` and `version_incompatible` for a scoped token.
pub fn issue_token(view: &View, token: NewToken, now_ms: u64, requester: &Requester) -> Result<Transaction, UserError> {
    let key = token.identity.to_string();
    let requested = Permissions { role: token.role, allows_privileged: token.allows_privileged };
    if !requester.permissions.covers(requested) {
        return Err(TokenError::PrivilegeEscalation { requester: requester.identity.clone(), requested }.into());
    }
    if requested.role == Role::Sandbox {
        check_sandboxes_level(view)?;
    }
    if token.deployments.is_limited() {
        check_scoped(view, requested)?;
        check_no_preview_name_clash(view, &token.deployments)?;
    }
    if view.get::<Token>(&key).is_some_and(|stored| stored.revoked_at_ms.is_none()) {
        return Err(TokenError::Exists(key).into());
    }
    let mut transaction = Transaction::new(requester.identity.as_str());
    transaction.within_quota(Growth::default());
    transaction.check_unchanged::<Token>(key.clone(), view.version::<Token>(&key));
    remove_revoked(view, &mut transaction, &key, now_ms);
    audit_issue(&mut transaction, &token);
    transaction.put(token.record(now_ms));
    Ok(transaction)
}

/// Rejects a token for a deployment's previews (its temporary copies) if a regular deployment is named like one of
/// them. The token matches previews by name, so it would gain access to that deployment.
fn check_no_preview_name_clash(view: &View, scope: &DeploymentLimit) -> Result<(), TokenError> {
    let mut names = view.list::<jaco_types::Deployment>().map(|deployment| &deployment.name);
    let Some(name) = names.find(|name| scope.original_of(name).is_some() && view.preview(name).is_none()) else {
        return Ok(());
    };
    Err(TokenError::NamedLikePreview(name.clone()))
}

pub(super) fn check_sandboxes_level(view: &View) -> Result<(), MissingFeature> {
    if view.cluster().is_some_and(ClusterMeta::has_sandboxes) { Ok(()) } else { Err(MissingFeature::Sandboxes) }
}

fn check_scoped(view: &View, requested: Permissions) -> Result<(), UserError> {
    if requested.has_host_access() {
        return Err(TokenError::ScopedWithHostAccess.into());
    }
    if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::SCOPED_TOKENS_LEVEL) {
        return Err(MissingFeature::ScopedTokens.into());
    }
    Ok(())
}

/// Returns the token's scope as an audit event field, if it has one.
fn scope_audit_field(scope: &DeploymentLimit) -> Option<(&'static str, String)> {
    scope.is_limited().then(|| ("deployments", scope.to_string()))
}

/// Deletes tokens that were revoked long ago, except the one that is being reissued. This runs whenever a token is
/// issued, because nothing else adds tokens.
fn remove_revoked(view: &View, transaction: &mut Transaction, issued: &str, now_ms: u64) {
    let ttl_ms = u64::try_from(REVOKED_TOKEN_TTL.as_millis()).unwrap_or(u64::MAX);
    let is_due = |token: &&Token| token.revoked_at_ms.is_some_and(|at| at.saturating_add(ttl_ms) <= now_ms);
    let due = view.list::<Token>().filter(is_due).map(|token| token.identity.as_str());
    for identity in due.filter(|identity| *identity != issued).take(MAX_DELETES_PER_TRANSACTION) {
        // The token may have been reissued since this view.
        transaction.check_unchanged::<Token>(identity, view.version::<Token>(identity));
        transaction.delete::<Token>(identity);
    }
}

fn audit_issue(transaction: &mut Transaction, token: &NewToken) {
    transaction.audit(
        "token_issue",
        [
            ("identity", token.identity.to_string()),
            ("role", token.role.to_string()),
            ("allows_privileged", token.allows_privileged.to_string()),
        ]
        .into_iter()
        .chain(scope_audit_field(&token.deployments)),
    );
}

/// Revokes a token and its identity's client certificates. Also returns the revocation time, in milliseconds since the
/// Unix epoch. Revoking a token again changes nothing and returns the original time.
///
/// Errors: `identity_not_found`.
pub fn revoke_token(view: &View, identity: &str, now_ms: u64, actor: &str) -> Result<(Transaction, u64), UserError> {
    let Some(stored) = view.get::<Token>(identity) else {
        return Err(TokenError::NotFound(identity.to_owned()).into());
    };
    let mut transaction = Transaction::new(actor);
    if let Some(revoked_at_ms) = stored.revoked_at_ms {
        return Ok((transaction, revoked_at_ms));
    }
    transaction.check_unchanged::<Token>(identity, view.version::<Token>(identity));
    transaction.audit(
        "token_revoke",
        [("identity", identity.to_owned()), ("allows_privileged", stored.allows_privileged.to_string())]
            .into_iter()
            .chain(scope_audit_field(&stored.deployments)),
    );
    // Delete the images that the identity pushed and that are not deployed yet. The token may have leaked, and the next
    // apply would deploy them.
    let is_deployed = |push: &PushedImage| {
        view.retained_services().any(|(.., service)| service.container.digest.as_ref() == Some(&push.digest))
    };
    for push in view.list::<PushedImage>().filter(|push| push.identity == identity && !is_deployed(push)) {
        transaction.delete::<PushedImage>(push.key());
    }
    transaction.put(Token { revoked_at_ms: Some(now_ms), certificate_keys: BTreeSet::new(), ..stored.clone() });
    Ok((transaction, now_ms))
}
