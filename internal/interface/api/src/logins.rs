//! Exchanges login links for browser sessions on the dashboard domain, and ends those sessions. Does no I/O.
//!
//! Links and sessions are both stored as a [`DashboardLogin`]. The transaction that creates a session also consumes its
//! link, so a link works only once, regardless of which nodes receive it.

#[cfg(test)]
mod tests;

use std::time::Duration;

use jaco_identity::TokenHash;
use jaco_state::{Transaction, View};
use jaco_types::{CLUSTER_KEY, DashboardLogin, DashboardSite, Domain, ErrorCode, Token, UserError};

use crate::caller::{Identity, LOCAL};

const LINK_TTL: Duration = Duration::from_secs(60);
pub(crate) const SESSION_TTL: Duration = Duration::from_hours(7 * 24);
/// The limit on unused links per identity. Creating a link lets even a viewer write to the cluster state, so additional
/// links are rejected.
const MAX_LINKS_PER_IDENTITY: usize = 8;
/// The limit on sessions per identity. An additional session replaces the oldest.
const MAX_SESSIONS_PER_IDENTITY: usize = 16;
/// The limit on sessions and links per cluster. One transaction must be able to delete them all.
const MAX_LOGINS_PER_CLUSTER: usize = 2000;

fn expiry_ms(ttl: Duration, now_ms: u64) -> u64 {
    now_ms.saturating_add(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX))
}

pub(crate) fn domain(view: &View) -> Result<&Domain, UserError> {
    view.dashboard_domain().ok_or_else(|| {
        let text = "the dashboard has no domain; use `jaco ui`, which does not need one, or have an admin run `jaco \
                    cluster set dashboard_domain=NAME`";
        UserError::new(ErrorCode::RouteNotFound, text)
    })
}

/// Returns the active token whose permissions a session or link has, or `None` for the control socket identity.
///
/// Errors: `token_revoked`.
pub(crate) fn token_of<'a>(view: &'a View, login: &DashboardLogin) -> Result<Option<&'a Token>, UserError> {
    if login.token_hash.is_none() && login.identity == LOCAL {
        return Ok(None);
    }
    let hash = login.token_hash.as_ref().ok_or_else(ended)?;
    // After a revocation, the name may have been reissued with a different token.
    if let Some(token) = view.get::<Token>(&login.identity)
        && token.hash == *hash
        && token.revoked_at_ms.is_none()
    {
        return Ok(Some(token));
    }
    Err(UserError::new(ErrorCode::TokenRevoked, format!("the token for {} has been revoked", login.identity)))
}

fn ended() -> UserError {
    UserError::new(ErrorCode::TokenInvalid, "this browser has been logged out")
}

/// Finds the session of the browser with this cookie.
///
/// Errors: `token_invalid`.
pub(crate) fn find<'a>(view: &'a View, cookie: &TokenHash, now_ms: u64) -> Result<&'a DashboardLogin, UserError> {
    let login = view.get::<DashboardLogin>(&cookie.to_string()).ok_or_else(ended)?;
    let has_expired = now_ms >= login.expires_at_ms;
    // A link's code is not valid as a cookie: it must be exchanged for one, which consumes the link.
    if login.is_link || has_expired {
        return Err(ended());
    }
    Ok(login)
}

/// Stores a link, and deletes expired and revoked records. Returns `None` if an earlier attempt already stored the
/// link.
///
/// Errors: `route_not_found`, `request_too_large`.
pub(crate) fn issue_link(
    view: &View,
    caller: &Identity,
    code: &TokenHash,
    now_ms: u64,
) -> Result<Option<Transaction>, UserError> {
    let domain = domain(view)?;
    let hash = code.to_string();
    if view.get::<DashboardLogin>(&hash).is_some() {
        return Ok(None);
    }
    let is_live = |login: &&DashboardLogin| now_ms < login.expires_at_ms && token_of(view, login).is_ok();
    let (live, ended): (Vec<_>, Vec<_>) = view.list::<DashboardLogin>().partition(is_live);
    let identity = &*caller.name;
    if live.iter().filter(|login| login.is_link && login.identity == identity).count() >= MAX_LINKS_PER_IDENTITY {
        let text = format!(
            "{identity} already has {MAX_LINKS_PER_IDENTITY} unused login links; use one, or wait a minute for them to expire"
        );
        return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", MAX_LINKS_PER_IDENTITY));
    }
    if live.len() >= MAX_LOGINS_PER_CLUSTER {
        let text = format!(
            "the cluster has reached its limit of {MAX_LOGINS_PER_CLUSTER} dashboard sessions; run `jaco ui --log-out` to \
             end the sessions of an identity"
        );
        return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", MAX_LOGINS_PER_CLUSTER));
    }
    let mut transaction = Transaction::new(identity);
    check_domain_unchanged(&mut transaction, view);
    // Delete only records that have also expired by the cluster time, because this node's clock may be ahead. The
    // cluster time comes from the leader, and can only lag.
    let has_ended_in_cluster_time =
        |login: &&DashboardLogin| login.expires_at_ms <= view.now_ms() || token_of(view, login).is_err();
    for login in ended.into_iter().filter(has_ended_in_cluster_time) {
        transaction.delete::<DashboardLogin>(login.hash.clone());
    }
    transaction.check_absent::<DashboardLogin>(hash.clone()).audit("dashboard_link", [("domain", domain.as_str())]);
    transaction.put(DashboardLogin {
        hash,
        is_link: true,
        identity: identity.to_owned(),
        token_hash: caller.token_hash.clone(),
        expires_at_ms: expiry_ms(LINK_TTL, now_ms),
    });
    Ok(Some(transaction))
}

/// Makes the transaction fail if the dashboard domain has changed, because such a change ends all sessions.
fn check_domain_unchanged(transaction: &mut Transaction, view: &View) {
    transaction.check_unchanged::<DashboardSite>(CLUSTER_KEY, view.version::<DashboardSite>(CLUSTER_KEY));
}

pub(crate) fn invalid_link() -> UserError {
    UserError::new(ErrorCode::TokenInvalid, "the login code is invalid, already used, or more than a minute old")
}

/// Exchanges a link for a session of the browser at this address.
///
/// Errors: `token_invalid`, `token_revoked`.
pub(crate) fn log_in(
    view: &View,
    code: &TokenHash,
    cookie: &TokenHash,
    address: std::net::IpAddr,
    now_ms: u64,
) -> Result<Transaction, UserError> {
    let key = code.to_string();
    let link = view.get::<DashboardLogin>(&key).ok_or_else(invalid_link)?;
    let has_expired = now_ms >= link.expires_at_ms;
    if !link.is_link || has_expired {
        return Err(invalid_link());
    }
    token_of(view, link)?;
    let mut transaction = Transaction::new(link.identity.as_str());
    check_domain_unchanged(&mut transaction, view);
    let is_same_identity = |login: &&DashboardLogin| !login.is_link && login.identity == link.identity;
    let mut sessions = Vec::from_iter(view.list::<DashboardLogin>().filter(is_same_identity));
    sessions.sort_by_key(|login| std::cmp::Reverse(login.expires_at_ms));
    for oldest in sessions.into_iter().skip(MAX_SESSIONS_PER_IDENTITY - 1) {
        transaction.delete::<DashboardLogin>(oldest.hash.clone());
    }
    transaction.check_unchanged::<DashboardLogin>(key.as_str(), view.version::<DashboardLogin>(&key));
    transaction.delete::<DashboardLogin>(key).audit("dashboard_login", [("address", address.to_string())]);
    let expires_at_ms = expiry_ms(SESSION_TTL, now_ms);
    transaction.put(DashboardLogin { hash: cookie.to_string(), is_link: false, expires_at_ms, ..link.clone() });
    Ok(transaction)
}

/// Deletes these sessions and links, which belong to one identity. Returns `None` if there are none.
pub(crate) fn log_out(view: &View, logins: &[&DashboardLogin]) -> Option<Transaction> {
    let mut transaction = Transaction::new(logins.first()?.identity.as_str());
    jaco_certificates::delete_logins(&mut transaction, view, logins.iter().copied());
    transaction.audit("dashboard_logout", [("logins", logins.len().to_string())]);
    Some(transaction)
}
