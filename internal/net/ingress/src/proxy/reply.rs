//! Builds the responses that the ingress generates itself. Each has a one-line text body and `Server: jaco`.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION, RETRY_AFTER, SERVER, WWW_AUTHENTICATE};
use http::{Response, StatusCode};

use crate::proxy::response_body::ResponseBody;

/// Why a request received no response from a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rejection {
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
    /// The route has `tls: passthrough`, so the client must open a separate connection for this host.
    Misdirected,
    /// No route for this host and path.
    NoRoute,
    /// The route's service has no usable replica.
    NoReplica,
    /// The daemon cannot accept a dashboard request at the moment.
    DashboardBusy,
    /// The ingress's own health check fails, so a load balancer should send the requests to other nodes.
    Unhealthy,
    /// No replica was reachable, or its response was interrupted.
    Upstream,
    /// The replica did not respond in time.
    UpstreamTimeout,
}

impl Rejection {
    pub(crate) fn status(self) -> StatusCode {
        match self {
            Rejection::BadHost | Rejection::BadPath | Rejection::BadBody => StatusCode::BAD_REQUEST,
            Rejection::TransferCoding => StatusCode::NOT_IMPLEMENTED,
            Rejection::Connect => StatusCode::METHOD_NOT_ALLOWED,
            Rejection::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Rejection::ClientMemory => StatusCode::TOO_MANY_REQUESTS,
            Rejection::Forbidden => StatusCode::FORBIDDEN,
            Rejection::RateLimited(_) => StatusCode::TOO_MANY_REQUESTS,
            Rejection::Unauthorized => StatusCode::UNAUTHORIZED,
            Rejection::AuthUnavailable => StatusCode::SERVICE_UNAVAILABLE,
            Rejection::Misdirected => StatusCode::MISDIRECTED_REQUEST,
            Rejection::NoRoute => StatusCode::NOT_FOUND,
            Rejection::NoReplica | Rejection::DashboardBusy | Rejection::Unhealthy => StatusCode::SERVICE_UNAVAILABLE,
            Rejection::Upstream => StatusCode::BAD_GATEWAY,
            Rejection::UpstreamTimeout => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    fn text(self) -> &'static str {
        match self {
            Rejection::BadHost => "bad_host: the request must have exactly one valid Host header\n",
            Rejection::BadPath => "bad_path: the path traverses above the root or is too long\n",
            Rejection::TransferCoding => "transfer_coding: only the `chunked` transfer coding is supported\n",
            Rejection::Connect => "method_not_allowed: CONNECT is not supported\n",
            Rejection::BadBody => "bad_body: the request body ended early or is malformed\n",
            Rejection::BodyTooLarge => "request_too_large: the request body exceeds the size limit of this route\n",
            Rejection::ClientMemory => "too_many_requests: too many in-flight requests from this address\n",
            Rejection::Forbidden => "forbidden: your address is not allowed to access this route\n",
            Rejection::RateLimited(_) => "too_many_requests: rate limit exceeded for this address; see Retry-After\n",
            Rejection::Unauthorized => "unauthorized: this route requires a user name and password\n",
            Rejection::AuthUnavailable => "auth_unavailable: authentication for this route is currently unavailable\n",
            Rejection::Misdirected => "misdirected_request: this host requires a separate connection\n",
            Rejection::NoRoute => "route_not_found: no route matches this host and path\n",
            Rejection::NoReplica => {
                "no_replica: the service for this route has no ready replica; run `jaco status` to see why\n"
            }
            Rejection::DashboardBusy => {
                "dashboard_busy: this node is starting or stopping, or has too many dashboard requests\n"
            }
            Rejection::Unhealthy => {
                "unhealthy: this node is starting or stopping, cannot reach the replicas, or its jacod is not \
                 responding\n"
            }
            Rejection::Upstream => {
                "upstream_failed: no replica responded on this route's container port, or the response was \
                 interrupted\n"
            }
            Rejection::UpstreamTimeout => "upstream_timeout: the service for this route did not respond in time\n",
        }
    }

    pub(crate) fn response(self) -> Response<ResponseBody> {
        let mut response = text(self.status(), self.text().into());
        if let Rejection::RateLimited(retry_after) = self {
            response.headers_mut().insert(RETRY_AFTER, (retry_after.as_secs_f64().ceil() as u64).into());
        } else if self == Rejection::Unauthorized {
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

pub(super) fn redirect(status: StatusCode, url: String) -> Result<Response<ResponseBody>, Rejection> {
    let mut response = text(status, "redirect: see the Location header\n".into());
    response.headers_mut().insert(LOCATION, url.try_into().map_err(|_| Rejection::BadPath)?);
    Ok(response)
}

/// The response to a client that exceeds its connection limit. The connection is then closed.
pub(crate) const TOO_MANY_CONNECTIONS: &[u8] =
    b"HTTP/1.1 429 Too Many Requests\r\nServer: jaco\r\nConnection: close\r\n\
      Content-Type: text/plain; charset=utf-8\r\nContent-Length: 62\r\n\r\n\
      too_many_connections: this address has too many connections.\r\n";
