//! Requests a resource from a registry: selects the scheme, authenticates, retries, and honors rate limits.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, RANGE};
use http::{HeaderMap, StatusCode};
use jaco_http_client::Proxies;
use tokio::time::sleep;

use crate::challenge::Challenge;
use crate::error::OriginError;
use crate::expiring::Expiring;
use crate::failure::Failure;
use crate::origin::{Login, Origin};
use crate::redirect::follow;
use crate::token::{Grant, GrantSlot, LONGEST_LIFE};
use crate::transport::{Answer, Transport};

const ATTEMPTS: u32 = 3;
/// The maximum total time that one request waits for rate limits.
const PATIENCE: Duration = Duration::from_secs(30);
/// The delay after the last of several 429 responses without `Retry-After`.
const DEFAULT_PAUSE: Duration = Duration::from_secs(60);
const UNREACHABLE_LIFE: Duration = Duration::from_secs(30);
/// How long to skip HTTPS for an insecure registry. A filtered port 443 would cost each request 5 s.
const PLAIN_LIFE: Duration = Duration::from_mins(5);
const MAX_ENTRIES: usize = 256;

/// A manifest or blob in a repository.
pub(crate) struct Resource {
    /// The path under the repository, such as `manifests/latest`.
    pub(crate) path: String,
    /// The name for messages, such as `tag latest`.
    pub(crate) name: String,
}

pub(crate) struct Requests {
    transport: Transport,
    grants: Expiring<Origin, Arc<GrantSlot>>,
    /// Keyed by registry and `is_insecure`.
    unreachable: Expiring<(String, bool), OriginError>,
    /// Rate limit responses, keyed by registry and credentials. Limits apply per account, and logging in lifts the
    /// anonymous limit.
    pauses: Expiring<(String, Option<Login>), String>,
    /// Insecure registries that responded over plain HTTP.
    plain: Expiring<String, ()>,
}

impl Requests {
    pub(crate) fn new(certs_d: PathBuf, proxies: Proxies) -> Self {
        Requests {
            transport: Transport::new(certs_d, proxies),
            grants: Expiring::new(MAX_ENTRIES),
            unreachable: Expiring::new(MAX_ENTRIES),
            pauses: Expiring::new(MAX_ENTRIES),
            plain: Expiring::new(MAX_ENTRIES),
        }
    }

    /// Fails if the registry was recently unreachable.
    pub(crate) fn check_reachable(&self, origin: &Origin) -> Result<(), OriginError> {
        self.unreachable.get(&(origin.registry(), origin.is_insecure)).map_or(Ok(()), |(error, _)| Err(error))
    }

    /// Retries `attempt` as long as that may help.
    pub(crate) async fn retry<T, F>(&self, origin: &Origin, attempt: impl Fn() -> F) -> Result<T, OriginError>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let mut attempts = 0;
        let mut patience = PATIENCE;
        let error = loop {
            self.keep_pause(origin, &mut patience).await?;
            attempts += 1;
            let is_last = attempts >= ATTEMPTS;
            let backoff = Duration::from_secs(attempts.into());
            match Box::pin(attempt()).await {
                Ok(value) => {
                    self.unreachable.remove(&(origin.registry(), origin.is_insecure));
                    return Ok(value);
                }
                Err(Failure::Busy { reason, pause }) => {
                    let pause = pause.unwrap_or(if is_last { DEFAULT_PAUSE } else { backoff });
                    self.pauses.keep((origin.registry(), origin.login.clone()), reason.clone(), pause);
                    if is_last {
                        break rate_limited(origin, reason, pause);
                    }
                }
                Err(Failure::Passing(_)) if !is_last => sleep(backoff).await,
                Err(Failure::Passing(error) | Failure::Final(error)) => break error,
                Err(Failure::NoConnection(reason)) => {
                    break OriginError::Unreachable { registry: origin.registry(), reason };
                }
            }
        };
        if error.is_unreachable() {
            self.unreachable.keep((origin.registry(), origin.is_insecure), error.clone(), UNREACHABLE_LIFE);
        }
        Err(error)
    }

    /// Waits until the registry's rate limit ends. Other requests may extend it in the meantime.
    async fn keep_pause(&self, origin: &Origin, patience: &mut Duration) -> Result<(), OriginError> {
        while let Some((reason, rest)) = self.pauses.get(&(origin.registry(), origin.login.clone())) {
            *patience = patience.checked_sub(rest).ok_or_else(|| rate_limited(origin, reason, rest))?;
            sleep(rest).await;
        }
        Ok(())
    }

    /// Makes one attempt to get a successful response.
    pub(crate) async fn get(
        &self,
        origin: &Origin,
        resource: &Resource,
        headers: &HeaderMap,
    ) -> Result<Answer, Failure> {
        let registry = origin.registry();
        if origin.is_insecure && self.plain.get(&registry).is_some() {
            let outcome = self.get_by("http", origin, resource, headers).await;
            if !matches!(outcome, Err(Failure::NoConnection(_))) {
                return outcome;
            }
            self.plain.remove(&registry);
        }
        let reason = match self.get_by("https", origin, resource, headers).await {
            Err(Failure::NoConnection(reason)) if origin.is_insecure => reason,
            outcome => return outcome,
        };
        let mut outcome = self.get_by("http", origin, resource, headers).await;
        match &mut outcome {
            Ok(_) => self.plain.keep(registry, (), PLAIN_LIFE),
            // The HTTPS error is more informative, for example that the certificate is not trusted.
            Err(Failure::NoConnection(plain)) => *plain = reason,
            // An HTTPS-only port may also hang up or not respond, just like a failing plain HTTP port.
            Err(
                Failure::Passing(OriginError::Unreachable { reason: plain, .. })
                | Failure::Final(OriginError::Unreachable { reason: plain, .. }),
            ) => *plain = format!("over HTTPS, {reason}; over plain HTTP, {plain}"),
            Err(_) => {}
        }
        outcome
    }

    async fn get_by(
        &self,
        scheme: &str,
        origin: &Origin,
        resource: &Resource,
        headers: &HeaderMap,
    ) -> Result<Answer, Failure> {
        let url = origin.repository.url(scheme, &resource.path);
        let url = url.map_err(|error| Failure::other(origin, error.to_string()))?;
        let send = |authorization: Option<_>| {
            let mut headers = headers.clone();
            headers.extend(authorization.map(|value| (AUTHORIZATION, value)));
            Box::pin(follow(&self.transport, origin, &url, headers))
        };
        let slot = self.grants.keep(origin.clone(), Arc::default(), LONGEST_LIFE);
        let (mut authorization, seen) = slot.current().await;
        let mut answer = send(authorization.clone()).await?;
        if answer.status == StatusCode::UNAUTHORIZED {
            match (Challenge::of(&answer.headers), origin.login.as_ref().and_then(Grant::basic)) {
                (Some(Challenge::Bearer(server)), _) => {
                    let renewal = Box::pin(Grant::bearer(&self.transport, origin, &url, &server));
                    authorization = Some(slot.renew(seen, renewal).await?);
                    answer = send(authorization.clone()).await?;
                }
                // The same password would be rejected again.
                (Some(Challenge::Basic), Some(basic)) if authorization.as_ref() == Some(&basic.value) => {
                    let refusal = Failure::of_answer(origin, answer, None).await;
                    slot.refuse(refusal.clone()).await;
                    return Err(refusal);
                }
                (Some(Challenge::Basic), Some(basic)) => {
                    // One request tries the password, and the others wait for the result.
                    let mut tried = None;
                    let attempt = async {
                        match send(Some(basic.value.clone())).await {
                            Ok(answer) if answer.status == StatusCode::UNAUTHORIZED => {
                                Err(Failure::of_answer(origin, answer, None).await)
                            }
                            outcome => {
                                tried = Some(outcome);
                                Ok(basic)
                            }
                        }
                    };
                    authorization = Some(slot.renew(seen, Box::pin(attempt)).await?);
                    answer = match tried {
                        Some(outcome) => outcome?,
                        None => send(authorization.clone()).await?,
                    };
                }
                (Some(Challenge::Basic), None) | (None, _) => {}
            }
        }
        match answer.status {
            StatusCode::PARTIAL_CONTENT if !headers.contains_key(RANGE) => {
                Err(Failure::other(origin, "the registry sent only a partial response"))
            }
            StatusCode::OK | StatusCode::PARTIAL_CONTENT => Ok(answer),
            StatusCode::NOT_FOUND => Err(Failure::Final(OriginError::NotFound {
                repository: origin.repository.to_string(),
                reference: resource.name.clone(),
            })),
            // This is how an HTTPS-only port responds. Docker accepts any certificate from an insecure registry, so it
            // may still succeed.
            StatusCode::BAD_REQUEST if scheme == "http" => {
                Err(Failure::NoConnection("the registry rejects plain HTTP".to_owned()))
            }
            _ => Err(Failure::of_answer(origin, answer, authorization.as_ref()).await),
        }
    }
}

fn rate_limited(origin: &Origin, reason: String, rest: Duration) -> OriginError {
    let retry_after = Duration::from_secs(rest.as_secs() + u64::from(rest.subsec_nanos() > 0));
    OriginError::RateLimited { registry: origin.registry(), reason, retry_after }
}
