//! Defines the state that a loopback registry's requests share, and builds its responses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use http::response::Builder;
use http::{HeaderMap, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use jaco_registry_client::Login;

use crate::digest::Digest;
use crate::disk::Writer;
use crate::error::ImageError;
use crate::images::Images;
use crate::needs::Image;

pub(super) const DIGEST_HEADER: &str = "docker-content-digest";

pub(super) type Body = UnsyncBoxBody<Bytes, ImageError>;
pub(super) type HandlerResult = Result<Response<Body>, ErrorResponse>;

/// The state shared by all requests to one registry.
pub(super) struct Shared {
    pub(super) images: Arc<Images>,
    pub(super) login: Login,
    /// The image being pulled. A registry without one accepts a push.
    pub(super) pull_image: Option<Image>,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// The sizes of the blobs that the served manifests reference. Only these are fetched from elsewhere, and only up
    /// to that size.
    pub(super) sizes: BTreeMap<Digest, u64>,
    /// The large layers of the last served manifest that has any.
    pub(super) large_layers: Vec<Digest>,
    pub(super) tags: BTreeMap<String, Digest>,
    /// The uploads that are waiting for their next request.
    pub(super) uploads: BTreeMap<String, Writer>,
    pub(super) failure: Option<ImageError>,
}

impl Shared {
    pub(super) fn new(images: Arc<Images>, login: Login, pull_image: Option<Image>) -> Self {
        Shared { images, login, pull_image, state: Mutex::default() }
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn check_credentials(&self, headers: &HeaderMap) -> Result<(), ErrorResponse> {
        let Login { username, password } = &self.login;
        let expected = format!("Basic {}", BASE64_STANDARD.encode(format!("{username}:{password}")));
        // Compare digests, so that the comparison's timing reveals nothing about the password.
        let sent = headers.get(header::AUTHORIZATION).map(|sent| Digest::of(sent.as_bytes()));
        if sent != Some(Digest::of(expected.as_bytes())) {
            return Err(ErrorResponse::new(
                StatusCode::UNAUTHORIZED,
                "UNAUTHORIZED",
                "only jacod may use this registry",
            ));
        }
        Ok(())
    }

    /// Records the first failure and returns its error response. Never a 5xx, which Docker would retry for minutes.
    pub(super) fn record_failure(&self, error: ImageError) -> ErrorResponse {
        let (status, code) = match error {
            ImageError::Missing | ImageError::Upstream(_) => (StatusCode::NOT_FOUND, "BLOB_UNKNOWN"),
            ImageError::Mismatch(_) => (StatusCode::BAD_REQUEST, "DIGEST_INVALID"),
            ImageError::Invalid(_) => (StatusCode::BAD_REQUEST, "MANIFEST_INVALID"),
            ImageError::Interrupted(_) | ImageError::TooLarge(_) | ImageError::DiskFull | ImageError::Io(_) => {
                (StatusCode::FORBIDDEN, "DENIED")
            }
        };
        let response = ErrorResponse::new(status, code, error.to_string());
        self.state().failure.get_or_insert(error);
        response
    }
}

/// An error response in the format of the OCI distribution specification.
pub(super) struct ErrorResponse {
    status: StatusCode,
    code: &'static str,
    message: String,
}

impl ErrorResponse {
    pub(super) fn new(status: StatusCode, code: &'static str, message: impl Into<String>) -> Self {
        ErrorResponse { status, code, message: message.into() }
    }

    pub(super) fn into_response(self) -> http::Result<Response<Body>> {
        let mut response = Response::builder().status(self.status).header(header::CONTENT_TYPE, "application/json");
        if self.status == StatusCode::UNAUTHORIZED {
            response = response.header(header::WWW_AUTHENTICATE, r#"Basic realm="jaco""#);
        }
        let errors = serde_json::json!({"errors": [{"code": self.code, "message": self.message}]});
        response.body(full(errors.to_string().into()))
    }
}

/// An invalid header value, which can only be a media type from a manifest.
impl From<http::Error> for ErrorResponse {
    fn from(error: http::Error) -> Self {
        ErrorResponse::new(StatusCode::BAD_REQUEST, "MANIFEST_INVALID", error.to_string())
    }
}

pub(super) fn full(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

pub(super) fn empty(response: Builder) -> HandlerResult {
    Ok(response.body(full(Bytes::new()))?)
}

pub(super) fn parse_digest(text: &str) -> Result<Digest, ErrorResponse> {
    text.parse()
        .map_err(|error: ImageError| ErrorResponse::new(StatusCode::BAD_REQUEST, "DIGEST_INVALID", error.to_string()))
}

/// Returns 128 random bits in hex.
pub(super) fn random_token() -> Result<String, ImageError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| ImageError::Io(error.to_string()))?;
    Ok(hex::encode(bytes))
}
