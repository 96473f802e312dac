//! Follows redirects. `Authorization` is sent only to the scheme, host and port that it was meant for.

use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderMap, StatusCode};
use url::{Position, Url};

use crate::failure::{Failure, status_text};
use crate::origin::Origin;
use crate::transport::{Answer, Transport};

const MAX_REDIRECTS: usize = 10;

/// Returns the response from the server at `start`, whatever its status, or a successful response from a server that it
/// redirects to.
pub(crate) async fn follow(
    transport: &Transport,
    origin: &Origin,
    start: &Url,
    mut headers: HeaderMap,
) -> Result<Answer, Failure> {
    let mut url = start.clone();
    let mut has_left = false;
    for redirects in 0..=MAX_REDIRECTS {
        let sent = transport.get(origin.repository.registry(), &url, headers.clone()).await;
        let mut answer = sent.map_err(|error| match Failure::of_send(origin, error) {
            // The first server responded, so its scheme is correct.
            Failure::NoConnection(reason) if redirects > 0 => Failure::unreachable(origin, reason),
            failure => failure,
        })?;
        if !matches!(answer.status.as_u16(), 301 | 302 | 303 | 307 | 308) {
            if has_left && !answer.status.is_success() {
                return Err(failure_elsewhere(origin, &url, &answer));
            }
            answer.is_redirected = redirects > 0;
            return Ok(answer);
        }
        let location = answer.headers.get(LOCATION).and_then(|location| location.to_str().ok());
        url = resolve(origin, &url, location.unwrap_or_default(), "a redirect")?;
        if url.origin() != start.origin() {
            has_left = true;
            headers.remove(AUTHORIZATION);
        }
    }
    Err(Failure::other(origin, format!("more than {MAX_REDIRECTS} redirects")))
}

/// Resolves a URL from a server, and checks that it is allowed for this registry. `subject` describes the URL's source
/// in errors.
pub(crate) fn resolve(origin: &Origin, base: &Url, reference: &str, subject: &str) -> Result<Url, Failure> {
    let named = if reference.is_empty() { None } else { base.join(reference).ok() };
    match named {
        Some(url) if url.scheme() == "https" || (url.scheme() == "http" && origin.is_insecure) => Ok(url),
        Some(url) if url.scheme() == "http" => {
            let reason = format!("{subject} points to plain HTTP, but Docker does not list the registry as insecure");
            Err(Failure::other(origin, reason))
        }
        _ => Err(Failure::other(origin, format!("{subject} has no valid URL"))),
    }
}

/// Omits the body, because object stores echo the URL's signature in it.
fn failure_elsewhere(origin: &Origin, url: &Url, answer: &Answer) -> Failure {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let reason = format!("the registry redirected to {host}, which responded with {}", status_text(answer.status));
    if answer.status == StatusCode::UNAUTHORIZED {
        // Responding to its challenge would send the credentials to a token server of its choice.
        return Failure::unreachable(origin, reason);
    }
    Failure::of_status(origin, answer.status, &answer.headers, reason)
}
