//! Implements `forward_auth`, in which another service decides whether a request is allowed.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use http::Request;
use http::header::{CONNECTION, CONTENT_LENGTH, HeaderName, UPGRADE};
use http_body::Body as _;
use jaco_types::ForwardAuth;

use super::attempt::UpstreamResponse;
use super::outbound::{Outbound, Recipient};
use super::reply::Rejection;
use super::routing::Routed;
use crate::upstream::body::RequestBody;

/// Sends the request head to the auth service as a GET. If the service denies the request, returns its response, which
/// is sent to the client.
pub(super) async fn authorize(
    routed: &Routed<'_>,
    auth: &ForwardAuth,
    request: &mut Request<RequestBody>,
) -> Result<Option<UpstreamResponse>, Rejection> {
    let copied: Vec<HeaderName> = auth.copy_headers.iter().filter_map(|name| name.parse().ok()).collect();
    // Remove the client's values of the headers that the auth service sets, because the application trusts them.
    for name in &copied {
        request.headers_mut().remove(name);
    }
    let path = auth.path.parse().map_err(|_| Rejection::AuthUnavailable)?;
    let sent = Outbound::new(routed, Recipient::AuthService, path, None).send(auth_request(routed, request)?);
    let result = tokio::time::timeout(routed.client.worker.shared.limits.auth_timeout, sent).await;
    let auth_response = result.ok().and_then(Result::ok).ok_or(Rejection::AuthUnavailable)?;
    if !auth_response.response.status().is_success() {
        return Ok(Some(auth_response));
    }
    for name in copied {
        for value in auth_response.response.headers().get_all(&name) {
            request.headers_mut().append(&name, value.clone());
        }
    }
    // A short body arrives with the head. Reading it frees the connection for the next auth request.
    let mut body = auth_response.response.into_body();
    let _first_frame = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await;
    if body.is_end_stream() {
        auth_response.borrowed_connection.release();
    }
    Ok(None)
}

fn auth_request(routed: &Routed<'_>, request: &Request<RequestBody>) -> Result<Request<RequestBody>, Rejection> {
    let mut auth_request = Request::new(RequestBody::Empty);
    let headers = auth_request.headers_mut();
    headers.clone_from(request.headers());
    for name in [CONTENT_LENGTH, CONNECTION, UPGRADE] {
        headers.remove(name);
    }
    // Send the path with `%2F` decoded. Some applications treat it as a slash, and the auth service must authorize the
    // path that they would serve.
    let target = &routed.destination.target;
    let uri = target.slashes_decoded.as_ref().unwrap_or(&target.normalized);
    for (name, value) in [("x-forwarded-method", request.method().as_str()), ("x-forwarded-uri", uri.as_str())] {
        headers.insert(name, value.parse().map_err(|_| Rejection::BadPath)?);
    }
    Ok(auth_request)
}
