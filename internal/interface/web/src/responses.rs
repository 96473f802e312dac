//! Builds HTTP responses, each with the browser security headers.

use std::convert::Infallible;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use http::{HeaderValue, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use jaco_client::Body;
use jaco_proto::DASHBOARD_HEADER;
use jaco_types::{ErrorCode, UserError};
use maud::Markup;

pub(crate) const EVENTS: &str = "text/event-stream";
pub(crate) const HTML: &str = "text/html; charset=utf-8";
/// The `details` key that lists the allowed methods, for a request that used a different method.
pub(crate) const ALLOWED_METHODS: &str = "allowed_methods";

const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
                              connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) struct Asset {
    path: &'static str,
    content_type: &'static str,
    content: &'static str,
    /// A hash of the content. It is part of the URL, so browsers can cache the file indefinitely.
    hash: u32,
}

pub(crate) const STYLE: Asset = Asset::new("/assets/style.css", "text/css", include_str!("assets/style.css"));
pub(crate) const SCRIPT: Asset = Asset::new("/assets/live.js", "text/javascript", include_str!("assets/live.js"));
pub(crate) const ICON: Asset = Asset::new("/assets/icon.svg", "image/svg+xml", include_str!("assets/icon.svg"));

impl Asset {
    const fn new(path: &'static str, content_type: &'static str, content: &'static str) -> Asset {
        // FNV-1a, which is simple enough to evaluate at compile time.
        let mut hash = 0x811c_9dc5_u32;
        let mut rest = content.as_bytes();
        while let [byte, tail @ ..] = rest {
            (hash, rest) = ((hash ^ *byte as u32).wrapping_mul(0x0100_0193), tail);
        }
        Asset { path, content_type, content, hash }
    }

    pub(crate) fn url(&self) -> String {
        format!("{}?{:08x}", self.path, self.hash)
    }
}

/// Returns the static asset at this path, if there is one. Assets are the same for all users.
pub fn asset(path: &str) -> Option<Response<Body>> {
    let asset = [STYLE, SCRIPT, ICON].into_iter().find(|asset| asset.path == path)?;
    let mut response =
        with_security_headers(StatusCode::OK, asset.content_type, Body::new(Full::new(Bytes::from(asset.content))));
    response
        .headers_mut()
        .insert(header::CACHE_CONTROL, HeaderValue::from_static("private, max-age=31536000, immutable"));
    Some(response)
}

pub(crate) fn page(status: StatusCode, document: Markup) -> Response<Body> {
    with_security_headers(status, HTML, Body::new(Full::new(Bytes::from(document.into_string()))))
}

pub(crate) fn events(events: impl Stream<Item = String> + Send + 'static) -> Response<Body> {
    let frames = events.map(|event| Ok::<_, Infallible>(Frame::data(Bytes::from(event))));
    with_security_headers(StatusCode::OK, EVENTS, Body::new(StreamBody::new(frames)))
}

/// Redirects a browser to a page.
pub fn see_other(url: &str) -> Response<Body> {
    let mut response = with_security_headers(StatusCode::SEE_OTHER, "text/plain", Body::empty());
    let location = HeaderValue::from_str(url).unwrap_or(HeaderValue::from_static("/"));
    response.headers_mut().insert(header::LOCATION, location);
    response
}

pub(crate) fn with_security_headers(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in [
        ("content-type", content_type),
        ("content-security-policy", CONTENT_SECURITY_POLICY),
        ("x-content-type-options", "nosniff"),
        // With `no-referrer`, a form submission would not send its origin.
        ("referrer-policy", "same-origin"),
        ("cross-origin-opener-policy", "same-origin"),
        ("cross-origin-resource-policy", "same-origin"),
        ("cache-control", "no-store"),
        (DASHBOARD_HEADER, "1"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Returns a response with the HTTP status that corresponds to the error.
pub(crate) fn error_response(error: &UserError, content_type: &'static str, text: String) -> Response<Body> {
    let mut response = with_security_headers(status_of(error), content_type, Body::new(text));
    if let Some(methods) = error.details.get(ALLOWED_METHODS).and_then(|text| HeaderValue::from_str(text).ok()) {
        *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
        response.headers_mut().insert(header::ALLOW, methods);
    }
    response
}

pub(crate) fn status_of(error: &UserError) -> StatusCode {
    // Clients retry after a 429, which helps only with concurrency limits.
    let is_transient =
        matches!(error.details.get("unit").map(String::as_str), Some("calls" | "watches" | "log_streams" | "sessions"));
    // The exit codes group all errors into a few classes (docs/reference/errors).
    match (error.code, error.code.exit_code()) {
        (ErrorCode::TokenInvalid | ErrorCode::TokenRevoked, _) => StatusCode::UNAUTHORIZED,
        (ErrorCode::RequestTooLarge, _) if is_transient => StatusCode::TOO_MANY_REQUESTS,
        (ErrorCode::RequestTooLarge, _) => StatusCode::BAD_REQUEST,
        (ErrorCode::UnknownService, _) => StatusCode::NOT_FOUND,
        (_, 2 | 3) => StatusCode::BAD_REQUEST,
        (_, 4) => StatusCode::NOT_FOUND,
        (_, 5) => StatusCode::FORBIDDEN,
        (_, 6 | 8) => StatusCode::SERVICE_UNAVAILABLE,
        (_, 7) => StatusCode::CONFLICT,
        (_, _) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
