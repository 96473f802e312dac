//! Builds the responses that the ingress generates itself. Each has a one-line text body and `Server: jaco`.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION, RETRY_AFTER, SERVER, WWW_AUTHENTICATE};
use http::{Response, StatusCode};

use crate::proxy::response_body::ResponseBody;

/// Why a request received no response from a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The Host header is missing, duplicated or malformed.
    BadHost,
    /// The path traverses above the root.
    BadPath,
    /// A transfer coding other than `chunked`.
    TransferCoding,
    /// CONNECT is not supported, because the ingress is not a forward proxy.
    Connect,
    /// The request body ended early or is malformed.
    BadBody,
    /// The body exceeds the size limit.
    BodyTooLarge,
    /// The client's in-flight requests use too much memory.
    ClientMemory,
    /// The client's address is not in `allow`.
    Forbidden,
    /// The client must wait this long.
    RateLimited(Duration),
    /// The user name or password is missing or wrong.
    Unauthorized,
    /// The client cannot be authenticated at the moment.
    AuthUnavailable,
    /// The host terminates TLS itself, so it requires a separate connection.
    Misdirected,
    /// No route for this host and path.
    NoRoute,
    /// The route's service has no usable replica.
    NoReplica,
    /// The daemon cannot accept a dashboard request at the moment.
    DashboardBusy,
    /// The health check is failing, so other nodes should receive the requests.
    Unhealthy,
    /// No replica was reachable, or its response was interrupted.
    Upstream,
    /// The replica did not respond in time.
    UpstreamTimeout,
}

impl Refusal {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Refusal::BadHost | Refusal::BadPath | Refusal::BadBody => StatusCode::BAD_REQUEST,
            Refusal::TransferCoding => StatusCode::NOT_IMPLEMENTED,
            Refusal::Connect => StatusCode::METHOD_NOT_ALLOWED,
            Refusal::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Refusal::ClientMemory => StatusCode::TOO_MANY_REQUESTS,
            Refusal::Forbidden => StatusCode::FORBIDDEN,
            Refusal::RateLimited(_) => StatusCode::TOO_MANY_REQUESTS,
            Refusal::Unauthorized => StatusCode::UNAUTHORIZED,
            Refusal::AuthUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            Refusal::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Refusal::NoRoute => StatusCode::NOT_FOUND,
            Refusal::NoReplica | Refusal::DashboardBusy | Refusal::Unhealthy => StatusCode::SERVICE_UNAVAILABLE,
            Refusal::Upstream => StatusCode::BAD_GATEWAY,
            Refusal::UpstreamTimeout => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    fn text(self) -> &'static str {
        match self {
            Refusal::BadHost => "bad_host: the request must have exactly one valid Host header\n",
            Refusal::BadPath => "bad_path: the path traverses above the root or is too long\n",
            Refusal::TransferCoding => "transfer_coding: only the `chunked` transfer coding is supported\n",
            Refusal::Connect => "method_not_allowed: CONNECT is not supported\n",
            Refusal::BadBody => "bad_body: the request body ended early or is malformed\n",
            Refusal::BodyTooLarge => "request_too_large: the request body exceeds the size limit of this route\n",
            Refusal::ClientMemory => "too_many_requests: too many in-flight requests from this address\n",
            Refusal::Forbidden => "forbidden: your address is not allowed to access this route\n",
            Refusal::RateLimited(_) => "too_many_requests: rate limit exceeded for this address; see Retry-After\n",
            Refusal::Unauthorized => "unauthorized: this route requires a user name and password\n",
            Refusal::AuthUnavailable => "auth_unavailable: authentication for this route is currently unavailable\n",
            Refusal::Misdirected => "misdirected_request: this host requires a separate connection\n",
            Refusal::NoRoute => "route_not_found: no route matches this host and path\n",
            Refusal::NoReplica => {
                "no_replica: the service for this route has no ready replica; run `jaco status` to see why\n"
            }
            Refusal::DashboardBusy => {
                "dashboard_busy: this node is starting or stopping, or has too many dashboard requests\n"
            }
            Refusal::Unhealthy => "unhealthy: this node is starting or stopping, or cannot reach the replicas\n",
            Refusal::Upstream => {
                "upstream_failed: no replica responded on this route's container port, or the response was \
                 interrupted\n"
            }
            Refusal::UpstreamTimeout => "upstream_timeout: the service for this route did not respond in time\n",
        }
    }

    pub(crate) fn response(self) -> Response<ResponseBody> {
        let mut response = text(self.status(), self.text().into());
        if let Refusal::RateLimited(wait) = self {
            response.headers_mut().insert(RETRY_AFTER, (wait.as_secs_f64().ceil() as u64).into());
        } else if self == Refusal::Unauthorized {
            response
                .headers_mut()
                .insert(WWW_AUTHENTICATE, HeaderValue::from_static(r#"Basic realm="restricted", charset="UTF-8""#));
        }
        response
    }
}

pub(super) fn text(status: StatusCode, text: Bytes) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::text(text));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(SERVER, HeaderValue::from_static("jaco"));
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    response
}

pub(super) fn redirect(status: StatusCode, url: String) -> Result<Response<ResponseBody>, Refusal> {
    let mut response = text(status, "redirect: see the Location header\n".into());
    response.headers_mut().insert(LOCATION, url.try_into().map_err(|_| Refusal::BadPath)?);
    Ok(response)
}

/// The response to a client that exceeds its connection limit. The connection is then closed.
pub(crate) const TOO_MANY_CONNECTIONS: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nServer: jaco\r\nConnection: close\r\n\
      Content-Type: text/plain; charset=utf-8\r\nContent-Length: 62\r\n\r\n\
      too_many_connections: this address has too many connections.\r\n";
