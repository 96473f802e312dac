//! Reads the credentials of a request from its connection and its headers. Does no I/O.

use std::sync::Arc;

use http::{HeaderMap, header};
use jaco_identity::{OperatorToken, RemoteIdentity, TokenHash};
use jaco_types::{ErrorCode, UserError};

use crate::caller::{LoginCookie, SocketClient};
use crate::connections::tls_listener::TlsClient;

/// A caller's credentials. They contain no secret, because they are kept for as long as a stream is open.
#[derive(Debug, Clone)]
pub(crate) enum Credentials {
    /// A control socket connection whose peer credentials the kernel reported.
    Socket,
    /// A bearer token.
    Bearer(TokenHash),
    /// The session cookie of a browser on the dashboard domain.
    Login(TokenHash),
    /// A certificate signed by the cluster CA.
    Certificate(Arc<RemoteIdentity>),
    /// Neither a token nor a certificate.
    Nothing,
}

impl Credentials {
    /// Reads the credentials of a request. A bearer token takes precedence over a certificate, because it was sent for
    /// this specific call.
    ///
    /// Errors: `token_invalid` for a malformed header; on the control socket, `request_too_large` and
    /// `permission_denied`.
    pub(crate) fn of<B>(request: &http::Request<B>) -> Result<Credentials, UserError> {
        if let Some(client) = request.extensions().get::<SocketClient>() {
            return socket(client);
        }
        if let Some(LoginCookie(hash)) = request.extensions().get() {
            return Ok(Credentials::Login(*hash));
        }
        let Some(client) = request.extensions().get::<TlsClient>() else { return Ok(Credentials::Nothing) };
        match bearer(request.headers())? {
            Some(token) => Ok(Credentials::Bearer(token.hash())),
            None if *client.identity == RemoteIdentity::None => Ok(Credentials::Nothing),
            None => Ok(Credentials::Certificate(client.identity.clone())),
        }
    }

    /// Returns whether the credentials are an expired node certificate.
    pub(crate) fn is_expired_node_certificate(&self) -> bool {
        let Credentials::Certificate(identity) = self else { return false };
        matches!(**identity, RemoteIdentity::Node { expired: true, .. })
    }
}

fn socket(client: &SocketClient) -> Result<Credentials, UserError> {
    if let Some(limit) = client.over_limit {
        let text =
            format!("this node has reached its limit of {limit} control socket sessions; close some of them first");
        return Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", limit).with("unit", "sessions"));
    }
    if !client.has_credentials {
        return Err(UserError::new(
            ErrorCode::PermissionDenied,
            "cannot read the peer credentials of the control socket connection",
        ));
    }
    Ok(Credentials::Socket)
}

/// Parses the token in `authorization: Bearer <64 hex>`.
fn bearer(headers: &HeaderMap) -> Result<Option<OperatorToken>, UserError> {
    let Some(value) = headers.get(header::AUTHORIZATION) else { return Ok(None) };
    let invalid = || {
        UserError::new(
            ErrorCode::TokenInvalid,
            "invalid Authorization header; expected: Bearer <64 hexadecimal digits>",
        )
    };
    let text = value.to_str().map_err(|_| invalid())?;
    let (scheme, token) = text.split_once(' ').ok_or_else(invalid)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err(invalid());
    }
    OperatorToken::parse(token).map(Some).map_err(|error| error.user_error())
}
