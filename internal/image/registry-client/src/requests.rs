//! Requests a resource from a registry: selects the scheme, authenticates, retries, and honors rate limits.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, RANGE};
use http::{HeaderMap, StatusCode};
use jaco_http_client::Proxies;
use tokio::time::sleep;

use crate::challenge::Challenge;
use crate::error::RegistryError;
use crate::expiring::TtlCache;
use crate::failure::Failure;
use crate::redirect::follow;
use crate::token::{Grant, GrantSlot, MAX_TOKEN_TTL};
use crate::transport::{HttpResponse, Transport};
use crate::upstream::{Login, Upstream};

const MAX_ATTEMPTS: u32 = 3;
/// The maximum total time that one request waits for rate limits.
const RATE_LIMIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after the last of several 429 responses without `Retry-After`.
const DEFAULT_RETRY_DELAY: Duration = Duration::from_secs(60);
const UNREACHABLE_TTL: Duration = Duration::from_secs(30);
/// How long to skip HTTPS for an insecure registry. A filtered port 443 would cost each request 5 s.
const PLAIN_HTTP_TTL: Duration = Duration::from_mins(5);
const MAX_ENTRIES: usize = 256;

/// A manifest or blob in a repository.
pub(crate) struct Resource {
    /// `GET` or `HEAD`.
    pub(crate) method: http::Method,
    /// The path under the repository, such as `manifests/latest`.
    pub(crate) path: String,
    /// The name for messages, such as `tag latest`.
    pub(crate) name: String,
}

pub(crate) struct Requests {
    transport: Transport,
    grants: TtlCache<Upstream, Arc<GrantSlot>>,
    /// Keyed by registry and `is_insecure`.
    unreachable: TtlCache<(String, bool), RegistryError>,
    /// Rate limit responses, keyed by registry and credentials. Limits apply per account, and logging in lifts the
    /// anonymous limit.
    rate_limits: TtlCache<(String, Option<Login>), String>,
    /// Insecure registries that responded over plain HTTP.
    plain_http: TtlCache<String, ()>,
}

impl Requests {
    pub(crate) fn new(certs_d: PathBuf, proxies: Proxies) -> Self {
        Requests {
            transport: Transport::new(certs_d, proxies),
            grants: TtlCache::new(MAX_ENTRIES),
            unreachable: TtlCache::new(MAX_ENTRIES),
            rate_limits: TtlCache::new(MAX_ENTRIES),
            plain_http: TtlCache::new(MAX_ENTRIES),
        }
    }

    /// Fails if the registry was recently unreachable.
    pub(crate) fn check_reachable(&self, upstream: &Upstream) -> Result<(), RegistryError> {
        self.unreachable.get(&(upstream.registry(), upstream.is_insecure)).map_or(Ok(()), |(error, _)| Err(error))
    }

    /// Retries `attempt` as long as that may help.
    pub(crate) async fn retry<T, F>(&self, upstream: &Upstream, attempt: impl Fn() -> F) -> Result<T, RegistryError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut attempts = 0;
        let mut wait_budget = RATE_LIMIT_TIMEOUT;
        let error = loop {
            self.wait_for_rate_limit(upstream, &mut wait_budget).await?;
            attempts += 1;
            let is_last = attempts >= MAX_ATTEMPTS;
            let backoff = Duration::from_secs(attempts.into());
            match Box::pin(attempt()).await {
                Ok(value) => {
                    self.unreachable.remove(&(upstream.registry(), upstream.is_insecure));
                    return Ok(value);
                }
                Err(Failure::Busy { reason, delay }) => {
                    let delay = delay.unwrap_or(if is_last { DEFAULT_RETRY_DELAY } else { backoff });
                    self.rate_limits.get_or_insert(
                        (upstream.registry(), upstream.login.clone()),
                        reason.clone(),
                        delay,
                    );
                    if is_last {
                        break rate_limited(upstream, reason, delay);
                    }
                }
                Err(Failure::Transient(_)) if !is_last => sleep(backoff).await,
                Err(Failure::Transient(error) | Failure::Permanent(error)) => break error,
                Err(Failure::NoConnection(reason)) => {
                    break RegistryError::Unreachable { registry: upstream.registry(), reason };
                }
            }
        };
        if error.is_unreachable() {
            self.unreachable.get_or_insert((upstream.registry(), upstream.is_insecure), error.clone(), UNREACHABLE_TTL);
        }
        Err(error)
    }

    /// Waits until the registry's rate limit ends. Other requests may extend it in the meantime.
    async fn wait_for_rate_limit(&self, upstream: &Upstream, wait_budget: &mut Duration) -> Result<(), RegistryError> {
        while let Some((reason, remaining)) = self.rate_limits.get(&(upstream.registry(), upstream.login.clone())) {
            *wait_budget =
                wait_budget.checked_sub(remaining).ok_or_else(|| rate_limited(upstream, reason, remaining))?;
            sleep(remaining).await;
        }
        Ok(())
    }

    /// Makes one attempt to get a successful response.
    pub(crate) async fn get(
        &self,
        upstream: &Upstream,
        resource: &Resource,
        headers: &HeaderMap,
    ) -> Result<HttpResponse, Failure> {
        let registry = upstream.registry();
        if upstream.is_insecure && self.plain_http.get(&registry).is_some() {
            let outcome = self.get_with_scheme("http", upstream, resource, headers).await;
            if !matches!(outcome, Err(Failure::NoConnection(_))) {
                return outcome;
            }
            self.plain_http.remove(&registry);
        }
        let reason = match self.get_with_scheme("https", upstream, resource, headers).await {
            Err(Failure::NoConnection(reason)) if upstream.is_insecure => reason,
            outcome => return outcome,
        };
        let mut outcome = self.get_with_scheme("http", upstream, resource, headers).await;
        match &mut outcome {
            Ok(_) => self.plain_http.get_or_insert(registry, (), PLAIN_HTTP_TTL),
            // Report the HTTPS error, which is more informative, for example that the certificate is not trusted.
            Err(Failure::NoConnection(plain_http)) => *plain_http = reason,
            // Report both errors, because an HTTPS-only port may hang up or not respond, just like a failing plain HTTP
            // port.
            Err(
                Failure::Transient(RegistryError::Unreachable { reason: plain_http, .. })
                | Failure::Permanent(RegistryError::Unreachable { reason: plain_http, .. }),
            ) => *plain_http = format!("over HTTPS, {reason}; over plain HTTP, {plain_http}"),
            Err(_) => {}
        }
        outcome
    }

    async fn get_with_scheme(
        &self,
        scheme: &str,
        upstream: &Upstream,
        resource: &Resource,
        headers: &HeaderMap,
    ) -> Result<HttpResponse, Failure> {
        let url = upstream.repository.url(scheme, &resource.path);
        let url = url.map_err(|error| Failure::other(upstream, error.to_string()))?;
        let send = |authorization: Option<_>| {
            let mut headers = headers.clone();
            headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
            Box::pin(follow(&self.transport, upstream, (&resource.method, &url), headers))
        };
        let slot = self.grants.get_or_insert(upstream.clone(), Arc::default(), MAX_TOKEN_TTL);
        let (mut authorization, seen_renewals) = slot.current().await;
        let mut response = send(authorization.clone()).await?;
        if response.status == StatusCode::UNAUTHORIZED {
            match (Challenge::of(&response.headers), upstream.login.as_ref().and_then(Grant::basic)) {
                (Some(Challenge::Bearer(server)), _) => {
                    let renewal = Box::pin(Grant::bearer(&self.transport, upstream, &url, &server));
                    authorization = Some(slot.renew(seen_renewals, renewal).await?);
                    response = send(authorization.clone()).await?;
                }
                // The same password would be rejected again.
                (Some(Challenge::Basic), Some(basic)) if authorization.as_ref() == Some(&basic.value) => {
                    let rejection = Failure::from_response(upstream, response, None).await;
                    slot.reject(rejection.clone()).await;
                    return Err(rejection);
                }
                (Some(Challenge::Basic), Some(basic)) => {
                    // One request tries the password, and the others wait for the result.
                    let mut tried = None;
                    let attempt = async {
                        match send(Some(basic.value.clone())).await {
                            Ok(response) if response.status == StatusCode::UNAUTHORIZED => {
                                Err(Failure::from_response(upstream, response, None).await)
                            }
                            outcome => {
                                tried = Some(outcome);
                                Ok(basic)
                            }
                        }
                    };
                    authorization = Some(slot.renew(seen_renewals, Box::pin(attempt)).await?);
                    response = match tried {
                        Some(outcome) => outcome?,
                        None => send(authorization.clone()).await?,
                    };
                }
                (Some(Challenge::Basic), None) | (None, _) => {}
            }
        }
        match response.status {
            StatusCode::PARTIAL_CONTENT if !headers.contains_key(RANGE) => {
                Err(Failure::other(upstream, "the registry sent only a partial response"))
            }
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok(response),
            StatusCode::NOT_FOUND => Err(Failure::Permanent(RegistryError::NotFound {
                repository: upstream.repository.to_string(),
                reference: resource.name.clone(),
            })),
            // This is how an HTTPS-only port responds. Docker accepts any certificate from an insecure registry, so it
            // may still succeed.
            StatusCode::BAD_REQUEST if scheme == "http" => {
                Err(Failure::NoConnection("the registry rejects plain HTTP".to_owned()))
            }
            _ => Err(Failure::from_response(upstream, response, authorization.as_ref()).await),
        }
    }
}

fn rate_limited(upstream: &Upstream, reason: String, remaining: Duration) -> RegistryError {
    let retry_after = Duration::from_secs(remaining.as_secs() + u64::from(remaining.subsec_nanos() > 0));
    RegistryError::RateLimited { registry: upstream.registry(), reason, retry_after }
}
