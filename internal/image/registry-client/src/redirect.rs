//! Follows redirects. `Authorization` is sent only to the scheme, host and port that it was meant for.

use http::header::{AUTHORIZATION, LOCATION};
use http::{HeaderMap, Method, StatusCode};
use url::{Position, Url};

use crate::failure::{Failure, status_text};
use crate::transport::{HttpResponse, Transport};
use crate::upstream::Upstream;

const MAX_REDIRECTS: usize = 10;

/// Returns the response from the server at `start`, whatever its status, or a successful response from a server that it
/// redirects to.
pub(crate) async fn follow(
    transport: &Transport,
    upstream: &Upstream,
    (method, start): (&Method, &Url),
    mut headers: HeaderMap,
) -> Result<HttpResponse, Failure> {
    let mut url = start.clone();
    let mut is_cross_origin = false;
    for redirects in 0..=MAX_REDIRECTS {
        let sent = transport.send(upstream.repository.registry(), (method, &url), headers.clone()).await;
        let mut response = sent.map_err(|error| match Failure::from_send_error(upstream, error) {
            // Do not report this as `NoConnection`, which would trigger the plain HTTP fallback. The first server
            // responded, so its scheme is correct.
            Failure::NoConnection(reason) if redirects > 0 => Failure::unreachable(upstream, reason),
            failure => failure,
        })?;
        if !matches!(response.status.as_u16(), 301 | 302 | 303 | 307 | 308) {
            if is_cross_origin && !response.status.is_success() {
                return Err(redirect_target_failure(upstream, &url, &response));
            }
            response.is_redirected = redirects > 0;
            return Ok(response);
        }
        let location = response.headers.get(LOCATION).and_then(|location| location.to_str().ok());
        url = resolve(upstream, &url, location.unwrap_or_default(), "a redirect")?;
        if url.origin() != start.origin() {
            is_cross_origin = true;
            headers.remove(AUTHORIZATION);
        }
    }
    Err(Failure::other(upstream, format!("more than {MAX_REDIRECTS} redirects")))
}

/// Resolves a URL from a server, and checks that it is allowed for this registry. `subject` describes the URL's source
/// in errors.
pub(crate) fn resolve(upstream: &Upstream, base: &Url, reference: &str, subject: &str) -> Result<Url, Failure> {
    let resolved = if reference.is_empty() { None } else { base.join(reference).ok() };
    match resolved {
        Some(url) if url.scheme() == "https" || (url.scheme() == "http" && upstream.is_insecure) => Ok(url),
        Some(url) if url.scheme() == "http" => {
            let reason = format!("{subject} points to plain HTTP, but Docker does not list the registry as insecure");
            Err(Failure::other(upstream, reason))
        }
        _ => Err(Failure::other(upstream, format!("{subject} has no valid URL"))),
    }
}

/// Omits the body, because object stores echo the URL's signature in it.
fn redirect_target_failure(upstream: &Upstream, url: &Url, response: &HttpResponse) -> Failure {
    let host = &url[Position::BeforeHost..Position::AfterPort];
    let reason = format!("the registry redirected to {host}, which responded with {}", status_text(response.status));
    if response.status == StatusCode::UNAUTHORIZED {
        // Do not respond to a redirect target's challenge. That would send the credentials to a token server of its
        // choice.
        return Failure::unreachable(upstream, reason);
    }
    Failure::from_status(upstream, response.status, &response.headers, reason)
}
