//! Verifies a request's user name and password against the bcrypt hashes of its route.

use std::net::IpAddr;
use std::sync::{Arc, PoisonError};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::header::{AUTHORIZATION, HeaderMap};
use sha2::{Digest, Sha256};
use tokio::sync::OwnedSemaphorePermit;

use super::reply::Refusal;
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
) -> Result<(), Refusal> {
    let Credentials { user, password } = take_credentials(headers).ok_or(Refusal::Unauthorized)?;
    let users = &route.options.basic_auth;
    // An unknown user takes as long as a known one, so timing does not reveal which users exist.
    let hash = users.get(&user).or_else(|| users.values().next()).ok_or(Refusal::Unauthorized)?.clone();
    let digest: [u8; 32] = Sha256::new().chain_update(hash.reveal()).chain_update(&password).finalize().into();
    let logins = || route.state.logins.lock().unwrap_or_else(PoisonError::into_inner);
    let is_known = || users.contains_key(&user) && logins().get(&user) == Some(&digest);
    let limit = shared.limits.password_checks;
    let now = || shared.clock.now_micros();
    // This precedes the cache of verified passwords. Otherwise a rate-limited client could keep guessing against the
    // cache, bypassing bcrypt.
    shared.rates.check(Subject::PasswordChecks, client, limit, now()).map_err(Refusal::RateLimited)?;
    if !is_known() {
        shared.rates.take(Subject::PasswordChecks, client, limit, now()).map_err(Refusal::RateLimited)?;
        let turn = await_turn(shared, &route.state).await?;
        let verify = move || {
            // Hold the permit until the work is done, even if the client disconnects.
            let _turn = turn;
            bcrypt::verify(password, hash.reveal()).unwrap_or(false)
        };
        // Another request with the same password may have been verified in the meantime.
        let is_right = is_known() || tokio::task::spawn_blocking(verify).await.unwrap_or(false);
        // An unknown user's password was compared with another user's hash.
        let user_exists = users.contains_key(&user);
        if !is_right || !user_exists {
            return Err(Refusal::Unauthorized);
        }
        let mut logins = logins();
        logins.retain(|known, _| users.contains_key(known));
        logins.insert(user.clone(), digest);
    }
    headers.insert("x-forwarded-user", user.parse().map_err(|_| Refusal::Unauthorized)?);
    Ok(())
}

/// Waits for the permit to run bcrypt. Only one request per route waits in the shared queue, so a flood on one route
/// cannot starve the others.
async fn await_turn(shared: &Shared, route: &RouteState) -> Result<OwnedSemaphorePermit, Refusal> {
    let queued = async {
        let _first_of_route = route.password_queue.lock().await;
        Arc::clone(&shared.password_check).acquire_owned().await
    };
    let waited = tokio::time::timeout(shared.limits.auth_timeout, queued).await;
    waited.ok().and_then(Result::ok).ok_or(Refusal::AuthUnavailable)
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
        let running = await_turn(&shared, &flooded).await.unwrap();
        let checked = RefCell::new(Vec::new());
        let request = async |route: &RouteState| {
            let _turn = await_turn(&shared, route).await.unwrap();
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
    async fn a_password_that_gets_no_turn_in_time_is_refused_and_leaves_the_queue() {
        let shared = Shared::new(Limits { auth_timeout: Duration::ZERO, ..Limits::default() }, 1);
        let route = RouteState::new("route".to_owned(), 1);
        let running = await_turn(&shared, &route).await.unwrap();
        assert_eq!(await_turn(&shared, &route).await.err(), Some(Refusal::AuthUnavailable));
        drop(running);
        assert!(await_turn(&shared, &route).await.is_ok());
    }

    #[test]
    fn credentials_end_their_user_at_the_first_colon_and_never_stay_in_the_request() {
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
