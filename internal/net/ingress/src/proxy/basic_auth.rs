//! Verifies a request's user name and password against the bcrypt hashes of its route.

use std::net::IpAddr;
use std::sync::{Arc, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, HeaderMap};
use sha2::{Digest, Sha256};
use tokio::sync::OwnedSemaphorePermit;

use super::reply::Rejection;
use crate::client::rates::Subject;
use crate::routes::live_route::{LiveRoute, RouteState};
use crate::shared::Shared;

/// Verifies the credentials, and replaces `Authorization` with `X-Forwarded-User` so that the service never sees the
/// password.
pub(super) async fn check(
    shared: &Shared,
    route: &LiveRoute,
    client: IpAddr,
    headers: &mut HeaderMap,
) -> Result<(), Rejection> {
    let Credentials { user, password } = take_credentials(headers).ok_or(Rejection::Unauthorized)?;
    let users = &route.options.basic_auth;
    // Check an unknown user against another user's hash, so that timing does not reveal which users exist.
    let hash = users.get(&user).or_else(|| users.values().next()).ok_or(Rejection::Unauthorized)?.clone();
    let digest: [u8; 32] = Sha256::new().chain_update(hash.reveal()).chain_update(&password).finalize().into();
    let verified = || route.state.verified_passwords.lock().unwrap_or_else(PoisonError::into_inner);
    let is_cached = || users.contains_key(&user) && verified().get(&user) == Some(&digest);
    let limit = shared.limits.password_checks;
    let now = || shared.clock.now_micros();
    // Check the rate limit before the cache of verified passwords. Otherwise a rate-limited client could keep guessing
    // against the cache, bypassing bcrypt.
    shared.rate_limiter.check(Subject::PasswordChecks, client, limit, now()).map_err(Rejection::RateLimited)?;
    if !is_cached() {
        shared
            .rate_limiter
            .try_acquire(Subject::PasswordChecks, client, limit, now())
            .map_err(Rejection::RateLimited)?;
        let permit = acquire_permit(shared, &route.state).await?;
        let verify = move || {
            // Hold the permit until the work is done, even if the client disconnects.
            let _permit = permit;
            bcrypt::verify(password, hash.reveal()).unwrap_or(false)
        };
        // Another request with the same password may have been verified in the meantime.
        let is_correct = is_cached() || tokio::task::spawn_blocking(verify).await.unwrap_or(false);
        // Reject an unknown user even after a match, because the password was compared with another user's hash.
        let user_exists = users.contains_key(&user);
        if !is_correct || !user_exists {
            return Err(Rejection::Unauthorized);
        }
        let mut verified = verified();
        verified.retain(|known, _| users.contains_key(known));
        verified.insert(user.clone(), digest);
    }
    headers.insert("x-forwarded-user", user.parse().map_err(|_| Rejection::Unauthorized)?);
    Ok(())
}

/// Waits for the permit to run bcrypt. Only one request per route waits in the shared queue, so a flood on one route
/// cannot starve the others.
async fn acquire_permit(shared: &Shared, route: &RouteState) -> Result<OwnedSemaphorePermit, Rejection> {
    let queued = async {
        let _route_lock = route.password_queue.lock().await;
        Arc::clone(&shared.bcrypt_permit).acquire_owned().await
    };
    let result = tokio::time::timeout(shared.limits.auth_timeout, queued).await;
    result.ok().and_then(Result::ok).ok_or(Rejection::AuthUnavailable)
}

/// Deliberately does not implement `Debug`, so that it cannot end up in a log.
struct Credentials {
    user: String,
    password: String,
}

fn take_credentials(headers: &mut HeaderMap) -> Option<Credentials> {
    let value = headers.remove(AUTHORIZATION)?;
    let (scheme, encoded) = value.to_str().ok()?.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let decoded = String::from_utf8(BASE64_STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = decoded.split_once(':')?;
    Some(Credentials { user: user.to_owned(), password: password.to_owned() })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::time::Duration;

    use futures_util::future::join_all;

    use super::*;
    use crate::limits::Limits;

    #[tokio::test]
    async fn a_flood_of_passwords_on_one_route_delays_another_route_by_one_check() {
        let shared = Shared::new(Limits::default(), 1);
        let [flooded, other] = ["flooded", "other"].map(|name| RouteState::new(name.to_owned(), 1));
        let running = acquire_permit(&shared, &flooded).await.unwrap();
        let checked = RefCell::new(Vec::new());
        let request = async |route: &RouteState| {
            let _permit = acquire_permit(&shared, route).await.unwrap();
            checked.borrow_mut().push(route.name.clone());
            tokio::task::yield_now().await;
        };
        let mut requests = Box::pin(join_all([&flooded, &flooded, &flooded, &other].map(&request)));
        assert!(futures_util::FutureExt::now_or_never(requests.as_mut()).is_none());
        drop(running);
        requests.await;
        assert_eq!(*checked.borrow(), ["flooded", "other", "flooded", "flooded"]);
    }

    #[tokio::test]
    async fn queued_password_check_times_out_and_leaves_the_queue() {
        let shared = Shared::new(Limits { auth_timeout: Duration::ZERO, ..Limits::default() }, 1);
        let route = RouteState::new("route".to_owned(), 1);
        let running = acquire_permit(&shared, &route).await.unwrap();
        assert_eq!(acquire_permit(&shared, &route).await.err(), Some(Rejection::AuthUnavailable));
        drop(running);
        assert!(acquire_permit(&shared, &route).await.is_ok());
    }

    #[test]
    fn credentials_split_at_the_first_colon_and_are_removed_from_the_request() {
        let taken = |scheme: &str, text: &[u8]| {
            let value = format!("{scheme} {}", BASE64_STANDARD.encode(text));
            let mut headers = HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]);
            let credentials = take_credentials(&mut headers);
            assert!(headers.is_empty());
            credentials.map(|Credentials { user, password }| format!("{user} {password}"))
        };
        assert_eq!(taken("bAsIc", b"u:p:q").as_deref(), Some("u p:q"));
        assert_eq!([taken("Bearer", b"u:p"), taken("Basic", b"u"), taken("Basic", b"u:\xff")], [None, None, None]);
    }
}
