//! Builds and checks the redirects of the authorization code flow. Does no I/O.
//!
//! The client keeps one secret, the PKCE code verifier. The `state` and `nonce` parameters are derived from its hash, so
//! that any node can check them without storing anything.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jaco_http_client::printable;
use jaco_types::{Domain, SsoProvider, UserError};
use sha2::{Digest, Sha256};
use url::Url;

use crate::{invalid, rejected};

/// The path at which a login begins, up to the provider's name.
pub const LOGIN_PATH: &str = "/login/sso/";
/// Where `jaco login` listens. Many providers accept only a registered port.
const LOOPBACK_ORIGIN: &str = "http://127.0.0.1:7070";

/// Returns the redirect URI of the dashboard, or without a domain that of `jaco login`. Each provider has its own, so
/// that one provider's code is never sent to another.
pub fn redirect_uri(provider: &str, dashboard: Option<&Domain>) -> String {
    let origin = dashboard.map_or_else(|| LOOPBACK_ORIGIN.to_owned(), |domain| format!("https://{domain}"));
    format!("{origin}{LOGIN_PATH}{provider}/callback")
}

fn derive(purpose: &str, verifier_hash: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(Sha256::new().chain_update(purpose).chain_update(verifier_hash).finalize())
}

pub(crate) fn nonce(verifier: &str) -> String {
    derive("nonce", &Sha256::digest(verifier))
}

/// Returns the URL at which a person logs in. `verifier_hash` is hexadecimal.
pub fn authorization_url(provider: &SsoProvider, verifier_hash: &str, redirect_uri: &str) -> Result<String, UserError> {
    let hash = hex::decode(verifier_hash).ok().filter(|hash| hash.len() == 32);
    let hash = hash.ok_or_else(|| invalid("verifier_hash", "verifier_hash must have 64 hexadecimal digits"))?;
    let client = provider.client.as_ref().ok_or_else(|| rejected("the provider is for CI jobs"))?;
    let mut url = Url::parse(&client.authorization_endpoint).map_err(rejected)?;
    url.query_pairs_mut().extend_pairs([
        ("response_type", "code"),
        ("client_id", &provider.audience),
        ("redirect_uri", redirect_uri),
        ("scope", &client.scope),
        ("state", &derive("state", &hash)),
        ("nonce", &derive("nonce", &hash)),
        ("code_challenge", &URL_SAFE_NO_PAD.encode(&hash)),
        ("code_challenge_method", "S256"),
    ]);
    Ok(url.into())
}

/// Returns the authorization code in the provider's redirect, if that belongs to the login with this verifier.
pub(crate) fn code_of(query: &str, verifier: &str, issuer: &str) -> Result<String, UserError> {
    let field = |name: &str| {
        form_urlencoded::parse(query.as_bytes()).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
    };
    if field("state") != Some(derive("state", &Sha256::digest(verifier))) {
        return Err(rejected("the response belongs to another login; start again"));
    }
    if field("iss").is_some_and(|sender| sender != issuer) {
        return Err(rejected("the response is from another issuer"));
    }
    let error = || rejected(format!("the provider returned {:.80}", printable(&field("error").unwrap_or_default())));
    field("code").ok_or_else(error)
}
