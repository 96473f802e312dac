//! Implements `forward_auth`, in which another service decides whether a request is allowed.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use http::Request;
use http::header::{CONNECTION, CONTENT_LENGTH, HeaderName, UPGRADE};
use http_body::Body as _;
use jaco_types::ForwardAuth;

use super::attempt::Answer;
use super::outbound::{Outbound, Recipient};
use super::reply::Refusal;
use super::routing::Routed;
use crate::upstream::body::RequestBody;

/// Sends the request head to the auth service as a GET. If the service denies the request, returns its response, which
/// is sent to the client.
pub(super) async fn ask(
    routed: &Routed<'_>,
    auth: &ForwardAuth,
    request: &mut Request<RequestBody>,
) -> Result<Option<Answer>, Refusal> {
    let copied: Vec<HeaderName> = auth.copy_headers.iter().filter_map(|name| name.parse().ok()).collect();
    // The application trusts these headers, so clients must not be able to set them.
    for name in &copied {
        request.headers_mut().remove(name);
    }
    let path = auth.path.parse().map_err(|_| Refusal::AuthUnavailable)?;
    let sent = Outbound::new(routed, Recipient::AuthService, path, None).send(question(routed, request)?);
    let answered = tokio::time::timeout(routed.client.worker.shared.limits.auth_timeout, sent).await;
    let answer = answered.ok().and_then(Result::ok).ok_or(Refusal::AuthUnavailable)?;
    if !answer.response.status().is_success() {
        return Ok(Some(answer));
    }
    for name in copied {
        for value in answer.response.headers().get_all(&name) {
            request.headers_mut().append(&name, value.clone());
        }
    }
    // A short body arrives with the head. Reading it frees the connection for the next auth request.
    let mut body = answer.response.into_body();
    let _first_frame = poll_fn(|cx| Poll::Ready(Pin::new(&mut body).poll_frame(cx))).await;
    if body.is_end_stream() {
        answer.borrowed.give_back();
    }
    Ok(None)
}

fn question(routed: &Routed<'_>, request: &Request<RequestBody>) -> Result<Request<RequestBody>, Refusal> {
    let mut question = Request::new(RequestBody::Empty);
    let headers = question.headers_mut();
    headers.clone_from(request.headers());
    for name in [CONTENT_LENGTH, CONNECTION, UPGRADE] {
        headers.remove(name);
    }
    // Some applications treat `%2F` as a slash, and the auth service must authorize the path that they would serve.
    let target = &routed.destination.target;
    let uri = target.slashes_decoded.as_ref().unwrap_or(&target.normal);
    for (name, value) in [("x-forwarded-method", request.method().as_str()), ("x-forwarded-uri", uri.as_str())] {
        headers.insert(name, value.parse().map_err(|_| Refusal::BadPath)?);
    }
    Ok(question)
}
