//! Classifies failed requests, and decides whether a retry may help.

use std::cmp::Reverse;
use std::io;
use std::time::{Duration, SystemTime};

use http::{HeaderMap, HeaderValue, StatusCode};
use jaco_http_client::{cause, printable, retry_after};
use serde_json::Value;

use crate::error::RegistryError;
use crate::transport::{HttpResponse, SendError};
use crate::upstream::Upstream;

const MAX_ERROR_BYTES: usize = 16 * 1024;
/// Timeout for reading an error body. It is short because the status is already known, and the body only adds detail.
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(2);

/// The outcome of a failed attempt.
#[derive(Clone)]
pub(crate) enum Failure {
    /// The connection could not be established, so nothing was sent.
    NoConnection(String),
    /// The server asks the client to retry later.
    Busy {
        reason: String,
        delay: Option<Duration>,
    },
    /// A retry may succeed.
    Transient(RegistryError),
    Permanent(RegistryError),
}

impl Failure {
    pub(crate) fn other(upstream: &Upstream, reason: impl Into<String>) -> Self {
        Failure::Permanent(RegistryError::Other { registry: upstream.registry(), reason: reason.into() })
    }

    pub(crate) fn unreachable(upstream: &Upstream, reason: String) -> Self {
        Failure::Permanent(RegistryError::Unreachable { registry: upstream.registry(), reason })
    }

    pub(crate) fn from_send_error(upstream: &Upstream, error: SendError) -> Self {
        match error {
            SendError::NoConnection(reason) => Failure::NoConnection(reason),
            SendError::Broken(reason) => {
                Failure::Transient(RegistryError::Unreachable { registry: upstream.registry(), reason })
            }
            SendError::TimedOut(reason) => Failure::unreachable(upstream, reason),
        }
    }

    pub(crate) fn from_body_error(upstream: &Upstream, error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::TimedOut => Failure::unreachable(upstream, cause(error)),
            io::ErrorKind::FileTooLarge => Failure::other(upstream, cause(error)),
            _ => Failure::Transient(RegistryError::Other { registry: upstream.registry(), reason: cause(error) }),
        }
    }

    /// Classifies a status that means the same from the registry, its token server and its storage. `response`
    /// describes the response.
    pub(crate) fn from_status(upstream: &Upstream, status: StatusCode, headers: &HeaderMap, response: String) -> Self {
        let registry = upstream.registry();
        let reason = response;
        match (status.as_u16(), retry_after(headers, SystemTime::now())) {
            (429, delay) | (503, delay @ Some(_)) => Failure::Busy { reason, delay },
            (502..=504, _) => Failure::Transient(RegistryError::Unreachable { registry, reason }),
            (408 | 500, _) => Failure::Transient(RegistryError::Other { registry, reason }),
            _ => Failure::other(upstream, reason),
        }
    }

    /// Classifies a response from the registry or its token server. `authorization` is the request's `Authorization` header.
    pub(crate) async fn from_response(
        upstream: &Upstream,
        mut response: HttpResponse,
        authorization: Option<&HeaderValue>,
    ) -> Self {
        let message = if response.is_redirected {
            None
        } else {
            let body = tokio::time::timeout(ERROR_BODY_TIMEOUT, response.read(MAX_ERROR_BYTES)).await;
            body.ok().and_then(|body| message(&body.ok()?, &secrets(upstream, authorization)))
        };
        let summary = match message {
            Some(message) => format!("{}, {message}", status_text(response.status)),
            None => status_text(response.status),
        };
        if !matches!(response.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
            return Failure::from_status(upstream, response.status, &response.headers, summary);
        }
        let path = upstream.repository.path();
        let reason = match &upstream.login {
            Some(login) => format!("rejected the credentials of {} for {path} ({summary})", printable(&login.username)),
            None => format!("requires credentials for {path} ({summary})"),
        };
        Failure::Permanent(RegistryError::Unauthorized { registry: upstream.registry(), reason })
    }
}

pub(crate) fn status_text(status: StatusCode) -> String {
    format!("{} {}", status.as_u16(), status.canonical_reason().unwrap_or_default()).trim_end().to_owned()
}

/// Returns the secrets to redact from an error, longest first. Redacting a secret that is part of another would expose
/// the rest of the other.
fn secrets(upstream: &Upstream, authorization: Option<&HeaderValue>) -> Vec<String> {
    let mut secrets = Vec::from_iter(upstream.login.iter().flat_map(|login| [login.encoded(), login.password.clone()]));
    secrets.extend(authorization.and_then(|value| Some(value.to_str().ok()?.split_once(' ')?.1.to_owned())));
    secrets.retain(|secret| !secret.is_empty());
    secrets.sort_by_key(|secret| Reverse(secret.len()));
    secrets
}

/// Extracts the message from a JSON error body. Other bodies are proxy error pages, which often echo the request.
fn message(body: &[u8], secrets: &[String]) -> Option<String> {
    let json: Value = serde_json::from_slice(body).ok()?;
    let text = ["/errors/0/message", "/details", "/message"].iter().find_map(|path| json.pointer(path)?.as_str())?;
    let text = secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "***"));
    // A URL's query string may contain a signature.
    let summary: Vec<&str> = text.split_whitespace().filter_map(|word| word.split('?').next()).collect();
    Some(printable(&summary.join(" "))).filter(|text| !text.is_empty())
}
