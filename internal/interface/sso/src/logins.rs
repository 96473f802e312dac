//! Turns a verified ID token into a temporary token, and revokes such tokens. Does no I/O.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_identity::TokenHash;
use jaco_state::{Transaction, View};
use jaco_types::{
    CLUSTER_KEY, DashboardLogin, DashboardSite, Domain, ErrorCode, OperatorName, SsoProvider, Stored, Token, UserError,
};
use serde_json::Value;

use crate::id_token::{CLOCK_SKEW_SECONDS, Claims, MAX_AGE_SECONDS, Verified};
use crate::{rejected, rules};

/// How long a person stays logged in, and so how long a change at the provider can go unnoticed.
pub const LOGIN_TTL: Duration = Duration::from_hours(12);
const CI_TTL: Duration = Duration::from_secs(MAX_AGE_SECONDS);
/// One transaction must be able to revoke them all.
const MAX_LOGINS_PER_PROVIDER: usize = 1000;
const MAX_LOGINS_PER_NAME: usize = 100;
const MAX_DELETES: usize = 100;

/// The session that a login on the dashboard domain creates.
pub struct Browser {
    /// The dashboard domain.
    pub domain: Domain,
    /// The hash of the session cookie.
    pub cookie: TokenHash,
}

/// A login whose ID token has been verified.
pub(crate) struct Login<'a> {
    pub(crate) provider: &'a SsoProvider,
    pub(crate) verified: Verified,
    pub(crate) token: TokenHash,
    pub(crate) browser: Option<&'a Browser>,
    pub(crate) address: &'a str,
}

fn prefix(provider: &str) -> String {
    format!("sso:{provider}:")
}

fn text<'a>(claims: &'a Claims, name: &str) -> Option<&'a str> {
    claims.get(name).and_then(Value::as_str).filter(|text| !text.is_empty())
}

/// Returns a readable name for the person or the CI project. Only `sub` is unique.
fn display_name(claims: &Claims) -> String {
    let email = text(claims, "email").filter(|_| rules::has_verified_email(claims));
    let names = ["preferred_username", "repository", "project_path", "sub"];
    // Users may be able to choose these names, which therefore must not look like someone else's address.
    let other = || names.iter().find_map(|name| text(claims, name)).unwrap_or_default().replace('@', "_");
    let name = email.map_or_else(other, str::to_owned);
    name.chars().take(64).map(|c| if c.is_ascii_alphanumeric() || "_.-@/+".contains(c) { c } else { '_' }).collect()
}

impl Login<'_> {
    /// Returns the token's name, such as `sso:corp:ada@example.org:1a2b3c4d`.
    pub(crate) fn identity(&self) -> String {
        format!(
            "{}{}:{:.8}",
            prefix(&self.provider.name),
            display_name(&self.verified.claims),
            self.verified.fingerprint
        )
    }

    /// Issues the token. Returns `None` if an earlier attempt of the same request did.
    pub(crate) fn plan(&self, view: &View, now_ms: u64) -> Result<Option<Transaction>, UserError> {
        let (identity, claims) = (self.identity(), &self.verified.claims);
        let (person, _) = identity.split_at(identity.len() - 8);
        // The rules may have changed while the provider was contacted.
        let current = view.get::<SsoProvider>(&self.provider.name).filter(|now| now.issuer == self.provider.issuer);
        let Some(grant) = rules::grant(current.map_or(&[], |provider| &provider.rules), claims)? else {
            return Err(no_rule_error(self.provider, claims));
        };
        match view.get::<Token>(&identity) {
            Some(issued) if issued.hash == self.token.to_string() => return Ok(None),
            Some(_) => return Err(rejected("the ID token has already been used")),
            None => {}
        }
        // The hash of a token is no secret. Reusing it would put another's calls under this name.
        if view.list::<Token>().any(|other| other.hash == self.token.to_string()) {
            return Err(rejected("the token is already in use"));
        }
        for (prefix, limit) in [(person, MAX_LOGINS_PER_NAME), (&prefix(&self.provider.name), MAX_LOGINS_PER_PROVIDER)]
        {
            if view.list_prefix::<Token>(prefix).filter(|token| !token.has_expired(now_ms)).count() >= limit {
                let text = format!("{prefix}* has reached its limit of {limit} logins; retry when one has expired");
                return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", limit));
            }
        }
        let mut transaction = Transaction::new(identity.as_str());
        transaction.check_absent::<Token>(identity.as_str());
        transaction
            .check_unchanged::<SsoProvider>(self.provider.key(), view.version::<SsoProvider>(&self.provider.name));
        // Rewriting the record makes a concurrent `revoke_all` start again, and so include this token.
        if let Some(provider) = current {
            transaction.put(provider.clone());
        }
        delete_expired(&mut transaction, view);
        let ttl = if self.provider.client.is_some() { LOGIN_TTL } else { CI_TTL };
        let expires_at_ms = now_ms + ttl.as_secs() * 1000;
        if let Some(Browser { domain, cookie }) = self.browser {
            if view.dashboard_domain() != Some(domain) {
                return Err(rejected("the dashboard domain has changed"));
            }
            transaction.check_unchanged::<DashboardSite>(CLUSTER_KEY, view.version::<DashboardSite>(CLUSTER_KEY));
            let (hash, token_hash) = (cookie.to_string(), Some(self.token.to_string()));
            transaction.put(DashboardLogin {
                hash,
                is_link: false,
                identity: identity.clone(),
                token_hash,
                expires_at_ms,
            });
        }
        let quoted = ["sub", "actor", "user_login", "ref"].into_iter();
        let quoted = quoted.filter_map(|name| Some((name, jaco_http_client::printable(text(claims, name)?))));
        let granted = [("role", grant.permissions.role.to_string()), ("address", self.address.to_owned())];
        let scope = grant.deployments.is_limited().then(|| ("deployments", grant.deployments.to_string()));
        transaction.audit("sso_login", quoted.chain(granted).chain(scope)).put(Token {
            identity: OperatorName::new(identity)?,
            hash: self.token.to_string(),
            role: grant.permissions.role,
            allows_privileged: grant.permissions.allows_privileged,
            deployments: grant.deployments,
            issued_at_ms: now_ms,
            revoked_at_ms: None,
            expires_at_ms: Some(expires_at_ms),
            certificate_keys: BTreeSet::new(),
        });
        Ok(Some(transaction))
    }
}

fn no_rule_error(provider: &SsoProvider, claims: &Claims) -> UserError {
    let names = ["groups", "repository_id", "project_id", "ref", "environment"].into_iter();
    let shown = Vec::from_iter(names.filter_map(|name| Some(format!("{name}={:.200}", claims.get(name)?.to_string()))));
    let shown = if shown.is_empty() { "no groups".to_owned() } else { shown.join(", ") };
    let (name, provider) = (display_name(claims), &provider.name);
    let text = format!("no rule lets {name} log in ({shown}); an admin can add one with `jaco sso allow {provider}`");
    UserError::new(ErrorCode::PermissionDenied, text)
}

/// Deletes the tokens and sessions that have expired by the cluster time, which one wrong clock cannot advance.
fn delete_expired(transaction: &mut Transaction, view: &View) {
    let settled_ms = view.now_ms().saturating_sub(5 * CLOCK_SKEW_SECONDS * 1000);
    for token in view.list_prefix::<Token>("sso:").filter(|token| token.has_expired(settled_ms)).take(MAX_DELETES) {
        transaction.delete::<Token>(token.key());
    }
    for login in view.list::<DashboardLogin>().filter(|login| login.expires_at_ms <= settled_ms).take(MAX_DELETES) {
        transaction.delete::<DashboardLogin>(login.key());
    }
}

/// Revokes all logins through a provider. The claims are not stored, so those that a rule matched are not known.
pub(crate) fn revoke_all(transaction: &mut Transaction, view: &View, provider: &str, now_ms: u64) {
    let prefix = prefix(provider);
    for token in view.list_prefix::<Token>(&prefix).filter(|token| token.revoked_at_ms.is_none()) {
        transaction.put(Token { revoked_at_ms: Some(now_ms), ..token.clone() });
    }
}
