//! Responds to a registry's authentication challenge with credentials or a token, and caches the result for later
//! requests.
//!
//! The protocol is described at <https://distribution.github.io/distribution/spec/auth/token/>.

use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::Url;

use crate::challenge::TokenServer;
use crate::error::RegistryError;
use crate::failure::Failure;
use crate::redirect::{follow, resolve};
use crate::transport::Transport;
use crate::upstream::{Login, Upstream};

const MAX_RESPONSE_BYTES: usize = 128 * 1024;
/// The protocol's default token lifetime, which is also its minimum.
const MIN_TOKEN_TTL: Duration = Duration::from_secs(60);
pub(crate) const MAX_TOKEN_TTL: Duration = Duration::from_hours(1);
/// Ensures that a token does not expire on its way to the registry.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);
/// How long rejected credentials are not sent again. The downloads of one pull do not all start at the same moment.
const REJECTION_TTL: Duration = Duration::from_secs(5);

/// An `Authorization` header value and its expiry.
#[derive(Clone)]
pub(crate) struct Grant {
    pub(crate) value: HeaderValue,
    expiry: Instant,
}

impl Grant {
    fn new(value: &str, ttl: Duration) -> Option<Grant> {
        let mut value = HeaderValue::from_str(value).ok()?;
        value.set_sensitive(true);
        Some(Grant { value, expiry: Instant::now() + ttl.clamp(MIN_TOKEN_TTL, MAX_TOKEN_TTL) - EXPIRY_MARGIN })
    }

    pub(crate) fn basic(login: &Login) -> Option<Grant> {
        Grant::new(&format!("Basic {}", login.encoded()), MAX_TOKEN_TTL)
    }

    /// Requests a token from the token server that the registry at `base` specified.
    pub(crate) async fn bearer(
        transport: &Transport,
        upstream: &Upstream,
        base: &Url,
        server: &TokenServer,
    ) -> Result<Grant, Failure> {
        let mut url = resolve(upstream, base, &server.realm, "the address of its token server")?;
        let pull = format!("repository:{}:pull", upstream.repository.path());
        if !server.service.is_empty() {
            url.query_pairs_mut().append_pair("service", &server.service);
        }
        url.query_pairs_mut()
            .append_pair("scope", &pull)
            .extend_pairs(server.scope.split_whitespace().filter(|scope| *scope != pull).map(|scope| ("scope", scope)));
        let basic = upstream.login.as_ref().and_then(Grant::basic);
        let headers = HeaderMap::from_iter(basic.map(|basic| (AUTHORIZATION, basic.value)));
        let mut response = follow(transport, upstream, (&http::Method::GET, &url), headers).await.map_err(
            |failure| match failure {
                // Do not report this as `NoConnection`, which would trigger the plain HTTP fallback. The registry
                // responded, so its scheme is correct.
                Failure::NoConnection(reason) => Failure::unreachable(upstream, format!("its token server {reason}")),
                failure => failure,
            },
        )?;
        if !response.status.is_success() {
            return Err(Failure::from_response(upstream, response, None).await);
        }
        let body =
            response.read(MAX_RESPONSE_BYTES).await.map_err(|error| Failure::from_body_error(upstream, &error))?;
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let token = ["token", "access_token"].iter().find_map(|key| json[key].as_str().filter(|text| !text.is_empty()));
        // Ignore `issued_at`: the clocks may differ, and an expired token is replaced after the registry's 401.
        let ttl = Duration::from_secs(json["expires_in"].as_u64().unwrap_or_default());
        token
            .and_then(|token| Grant::new(&format!("Bearer {token}"), ttl))
            .ok_or_else(|| Failure::other(upstream, "its token server responded without a valid token"))
    }
}

/// The cached grant for one repository and set of credentials.
#[derive(Default)]
pub(crate) struct GrantSlot(Mutex<Renewals>);

#[derive(Default)]
struct Renewals {
    count: u64,
    last: Option<Result<Grant, Failure>>,
    /// Set if `last` is a rejection of the credentials.
    rejected_until: Option<Instant>,
}

impl Renewals {
    fn record(&mut self, outcome: Result<Grant, Failure>) {
        let is_rejection = matches!(outcome, Err(Failure::Permanent(RegistryError::Unauthorized { .. })));
        let rejected_until = is_rejection.then(|| Instant::now() + REJECTION_TTL);
        *self = Renewals { count: self.count + 1, last: Some(outcome), rejected_until };
    }
}

impl GrantSlot {
    /// Returns the `Authorization` value, if one is valid, and the number of renewals so far.
    pub(crate) async fn current(&self) -> (Option<HeaderValue>, u64) {
        let renewals = self.0.lock().await;
        let valid = renewals.last.iter().flatten().find(|grant| grant.expiry > Instant::now());
        (valid.map(|grant| grant.value.clone()), renewals.count)
    }

    /// Replaces the cached grant with a rejection, because the registry no longer accepts the password.
    pub(crate) async fn reject(&self, rejection: Failure) {
        self.0.lock().await.record(Err(rejection));
    }

    /// Runs `renewal`, unless another request has renewed since the caller saw the count `seen`. Failures are shared
    /// too, and a rejection is cached briefly, because sending a wrong password once per layer can lock the account.
    pub(crate) async fn renew(
        &self,
        seen: u64,
        renewal: impl Future<Output = Result<Grant, Failure>>,
    ) -> Result<HeaderValue, Failure> {
        let mut renewals = self.0.lock().await;
        let is_rejected = renewals.rejected_until.is_some_and(|expiry| expiry > Instant::now());
        let was_renewed_meanwhile = renewals.count != seen;
        let reusable = if is_rejected || was_renewed_meanwhile { renewals.last.clone() } else { None };
        let outcome = match reusable {
            Some(Ok(grant)) if grant.expiry > Instant::now() => Ok(grant),
            Some(Err(failure)) => Err(failure),
            Some(Ok(_)) | None => {
                let outcome = renewal.await;
                renewals.record(outcome.clone());
                outcome
            }
        };
        outcome.map(|grant| grant.value)
    }
}
