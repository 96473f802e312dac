//! Logs a browser in to the dashboard domain through an identity provider.

use std::net::IpAddr;

use http::Response;
use http::request::Parts;
use jaco_client::secrets::new_token;
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{ErrorCode, UserError};
use tonic::body::Body;

use super::gate::{secret_cookie, set_cookie, with_cookie};
use crate::{Api, logins};

/// Holds the PKCE code verifier, which ties the provider's response to this browser. It is `SameSite=Lax`, because the
/// browser returns from another site.
const VERIFIER_COOKIE: &str = "__Host-jaco-login";
const VERIFIER_SECONDS: u64 = 900;

pub(super) fn begin(view: &View, provider: &str) -> Result<Response<Body>, UserError> {
    let (provider, verifier) = (jaco_sso::find_for_people(view, provider)?, new_token()?);
    let redirect_uri = jaco_sso::redirect_uri(&provider.name, Some(logins::domain(view)?));
    let url = jaco_sso::authorization_url(provider, &verifier.hash().to_string(), &redirect_uri)?;
    let cookie = format!("{VERIFIER_COOKIE}={}", *verifier.reveal());
    Ok(set_cookie(jaco_web::see_other(&url), &cookie, VERIFIER_SECONDS, "Lax"))
}

pub(super) async fn complete(
    api: &Api,
    provider: String,
    head: &Parts,
    client: IpAddr,
) -> Result<Response<Body>, UserError> {
    api.call_limits().anonymous.count_call(client, tokio::time::Instant::now())?;
    let verifier = secret_cookie(head, VERIFIER_COOKIE).ok_or_else(|| {
        UserError::new(ErrorCode::TokenInvalid, "the login took too long, or began in another browser; start again")
    })?;
    let login = v1::SsoLoginRequest {
        provider,
        callback_query: head.uri.query().unwrap_or_default().to_owned(),
        verifier: verifier.reveal().to_string(),
        id_token: String::new(),
        // Nobody learns this token. The session only refers to it.
        token_hash: new_token()?.hash().to_string(),
    };
    let cookie = new_token()?;
    let (cookie_hash, address) = (cookie.hash().to_string(), client.to_string());
    api.complete_login(v1::CompleteLoginRequest { login: Some(login), cookie_hash, address }).await?;
    let reply = with_cookie(jaco_web::login::continue_page(), &cookie.reveal(), jaco_sso::LOGIN_TTL.as_secs());
    Ok(set_cookie(reply, &format!("{VERIFIER_COOKIE}="), 0, "Lax"))
}
