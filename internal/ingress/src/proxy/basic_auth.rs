//! Checks the user and the password of a request against the bcrypt hashes of its route.

use std::net::IpAddr;
use std::sync::{Arc, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, HeaderMap};
use sha2::{Digest, Sha256};

use super::reply::Refusal;
use crate::client::rates::Subject;
use crate::routes::live_route::LiveRoute;
use crate::shared::Shared;

/// Replaces `Authorization` by `X-Forwarded-User`, so that the service never sees the password.
pub(super) async fn check(
    shared: &Shared,
    route: &LiveRoute,
    client: IpAddr,
    headers: &mut HeaderMap,
) -> Result<(), Refusal> {
    let (user, password) = take_credentials(headers).ok_or(Refusal::Unauthorized)?;
    let users = &route.options.basic_auth;
    // An unknown user takes as long as a known one, so the time does not tell which users exist.
    let hash = users.get(&user).or_else(|| users.values().next()).ok_or(Refusal::Unauthorized)?.clone();
    let digest: [u8; 32] = Sha256::new().chain_update(hash.reveal()).chain_update(&password).finalize().into();
    let logins = || route.state.logins.lock().unwrap_or_else(PoisonError::into_inner);
    let is_known = || users.contains_key(&user) && logins().get(&user) == Some(&digest);
    let (limit, now) = (shared.limits.password_checks, || shared.clock.now_micros());
    // This comes before the known logins: otherwise a client over its limit could go on guessing against them, without bcrypt.
    shared.rates.check(Subject::PasswordChecks, client, limit, now()).map_err(Refusal::RateLimited)?;
    if !is_known() {
        shared.rates.take(Subject::PasswordChecks, client, limit, now()).map_err(Refusal::RateLimited)?;
        let queued = async {
            let _first_of_route = route.state.password_queue.lock().await;
            Arc::clone(&shared.password_check).acquire_owned().await
        };
        let waited = tokio::time::timeout(shared.limits.auth_timeout, queued).await;
        let turn = waited.ok().and_then(Result::ok).ok_or(Refusal::AuthUnavailable)?;
        let verify = move || {
            // The turn lasts as long as the work, even if the client leaves.
            let _turn = turn;
            bcrypt::verify(password, hash.reveal()).unwrap_or(false)
        };
        // Another request with the same password may have had its turn meanwhile.
        let is_right = is_known() || tokio::task::spawn_blocking(verify).await.unwrap_or(false);
        if !is_right || !users.contains_key(&user) {
            return Err(Refusal::Unauthorized);
        }
        let mut logins = logins();
        logins.retain(|known, _| users.contains_key(known));
        logins.insert(user.clone(), digest);
    }
    headers.insert("x-forwarded-user", user.parse().map_err(|_| Refusal::Unauthorized)?);
    Ok(())
}

fn take_credentials(headers: &mut HeaderMap) -> Option<(String, String)> {
    let value = headers.remove(AUTHORIZATION)?;
    let (_, encoded) =
        value.to_str().ok()?.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))?;
    let decoded = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    decoded.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()))
}
