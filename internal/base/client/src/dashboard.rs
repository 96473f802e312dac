//! Proxies browser requests to a daemon's dashboard, using the client's credentials.

use http::{HeaderValue, Request, Response, header};
use jaco_proto::{DASHBOARD_HEADER, DASHBOARD_PREFIX};
use jaco_types::{ErrorCode, UserError};
pub use tonic::body::Body;
use tower::ServiceExt;

use crate::Client;

/// Returns whether a browser request is same-origin or a plain navigation. `scheme` includes the separator, as in
/// `https://`.
///
/// Browsers send `Origin` with every request except GET, and with a GET made by a cross-origin script.
pub fn is_same_origin(request: &http::request::Parts, scheme: &str) -> bool {
    let text = |name| request.headers.get(name).map(|value| value.to_str().unwrap_or_default());
    match text(header::ORIGIN) {
        Some(origin) => origin.strip_prefix(scheme).is_some_and(|host| Some(host) == text(header::HOST)),
        None => request.method == http::Method::GET,
    }
}

impl Client {
    /// Forwards a request to the dashboard and returns the response, whatever its status. The request is not retried.
    ///
    /// Errors: `unreachable`; `version_incompatible` if the daemon has no dashboard.
    pub async fn forward_to_dashboard(&self, mut request: Request<Body>) -> Result<Response<Body>, UserError> {
        let address = request.uri().path_and_query().map_or("/", |address| address.as_str());
        let address = format!("{DASHBOARD_PREFIX}{address}").parse();
        *request.uri_mut() = address.map_err(|_| UserError::new(ErrorCode::Usage, "invalid dashboard URL"))?;
        *request.version_mut() = http::Version::HTTP_2;
        if let Some(authorization) = &self.authorization {
            let value = HeaderValue::from_bytes(authorization.as_bytes());
            let mut value = value.map_err(|error| UserError::internal("cannot send the token", error))?;
            value.set_sensitive(true);
            request.headers_mut().insert(header::AUTHORIZATION, value);
        }
        let outcome_warning =
            if request.method() == http::Method::GET { "" } else { ": the change may or may not have been applied" };
        let response = self.transport.clone().oneshot(request).await.map_err(|error| {
            UserError::new(ErrorCode::Unreachable, format!("no response from {}{outcome_warning}", self.endpoint))
                .with("reason", error)
        })?;
        if !response.headers().contains_key(DASHBOARD_HEADER) {
            let text = "this node's release does not include the dashboard; upgrade it, or select another node with \
                        --server";
            return Err(UserError::new(ErrorCode::VersionIncompatible, text));
        }
        Ok(response)
    }
}
