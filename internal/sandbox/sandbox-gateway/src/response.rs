//! Builds responses and errors in the formats that E2B clients expect.

use std::io;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::Incoming;
use jaco_sandbox_agent::Failure;
use jaco_sandboxes::AgentError;
use jaco_types::{ErrorCode, UserError};
use serde_json::{Value, json};

pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

pub(crate) const JSON: &str = "application/json";
/// The maximum size of a request that is buffered in memory.
pub(crate) const MAX_REQUEST_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct HttpError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
}

impl HttpError {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> HttpError {
        HttpError { status, message: message.into() }
    }

    pub(crate) fn invalid(message: impl std::fmt::Display) -> HttpError {
        HttpError::new(StatusCode::BAD_REQUEST, message.to_string())
    }

    pub(crate) fn unsupported(method: &Method, path: &str) -> HttpError {
        let text = format!(
            "JACO does not support {method} {path:.100}. Sandboxes support commands, terminals, files and URLs, but \
             not pause, fork, snapshots, metrics or volumes; configure templates and their egress in jaco.yaml"
        );
        HttpError::new(StatusCode::NOT_IMPLEMENTED, text)
    }

    /// Converts an error for a request to the sandbox itself, where 404 would mean a missing file.
    pub(crate) fn from_sandbox_error(error: UserError) -> HttpError {
        let is_busy = error.code == ErrorCode::RequestTooLarge;
        HttpError::new(if is_busy { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::BAD_GATEWAY }, error.message)
    }

    pub(crate) fn into_response(self) -> Response<Body> {
        buffered(self.status, JSON, json!({ "code": self.status.as_u16(), "message": self.message }).to_string())
    }
}

impl From<UserError> for HttpError {
    fn from(error: UserError) -> HttpError {
        let status = match (error.code, error.code.exit_code()) {
            (ErrorCode::TokenInvalid | ErrorCode::TokenRevoked, _) => StatusCode::UNAUTHORIZED,
            (ErrorCode::RequestTooLarge, _) => StatusCode::TOO_MANY_REQUESTS,
            (ErrorCode::SandboxUnavailable, _) if error.details.contains_key("state") => StatusCode::NOT_FOUND,
            (ErrorCode::SandboxUnavailable, _) | (_, 6..=8) => StatusCode::SERVICE_UNAVAILABLE,
            (_, 2 | 3) => StatusCode::BAD_REQUEST,
            (_, 4) => StatusCode::NOT_FOUND,
            (_, 5) => StatusCode::FORBIDDEN,
            (_, _) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        HttpError::new(status, error.message)
    }
}

impl From<AgentError> for HttpError {
    fn from(error: AgentError) -> HttpError {
        let status = match &error {
            AgentError::Failed(Failure::Missing(_)) => StatusCode::NOT_FOUND,
            AgentError::Failed(Failure::Exists(_)) => StatusCode::CONFLICT,
            AgentError::Failed(Failure::Denied(_)) => StatusCode::FORBIDDEN,
            AgentError::Failed(Failure::Invalid(_)) => StatusCode::BAD_REQUEST,
            AgentError::Failed(Failure::Full(_)) => StatusCode::INSUFFICIENT_STORAGE,
            AgentError::Failed(Failure::Busy(_)) => StatusCode::TOO_MANY_REQUESTS,
            AgentError::Failed(Failure::Other(_)) => StatusCode::INTERNAL_SERVER_ERROR,
            AgentError::Broken(_) => StatusCode::BAD_GATEWAY,
        };
        HttpError::new(status, error.to_string())
    }
}

fn with_body(status: StatusCode, content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = [
        (header::CONTENT_TYPE, content_type),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

pub(crate) fn buffered(status: StatusCode, content_type: &'static str, content: String) -> Response<Body> {
    with_body(status, content_type, Full::from(content).map_err(|never| match never {}).boxed_unsync())
}

pub(crate) fn empty(status: StatusCode) -> Response<Body> {
    buffered(status, "text/plain", String::new())
}

pub(crate) fn json(value: &Value) -> Response<Body> {
    buffered(StatusCode::OK, JSON, value.to_string())
}

/// An error aborts the response, so that the client cannot mistake a partial body for a complete one.
pub(crate) fn streamed(
    content_type: &'static str,
    chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Response<Body> {
    with_body(StatusCode::OK, content_type, StreamBody::new(chunks.map_ok(Frame::data)).boxed_unsync())
}

pub(crate) async fn read_body(body: Incoming, max_bytes: usize) -> Result<Bytes, HttpError> {
    let read = Limited::new(body, max_bytes).collect().await.map(|all| all.to_bytes());
    read.map_err(|_| {
        HttpError::invalid(format!("the request was interrupted or is larger than {} KiB", max_bytes / 1024))
    })
}
