//! Makes the HTTP requests to an identity provider.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{ACCEPT, AUTHORIZATION};
use http::{HeaderValue, StatusCode};
use jaco_http_client::{Client, Request, printable};
use jaco_types::{ErrorCode, SsoClient, SsoProvider, UserError};
use jsonwebtoken::jwk::Jwk;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::{Host, Url};

use crate::id_token::Claims;
use crate::{invalid, rejected};

/// The parts of a discovery document that JACO uses. A CI system has no endpoints for people.
#[derive(Deserialize)]
pub(crate) struct Discovery {
    pub(crate) issuer: String,
    pub(crate) jwks_uri: String,
    pub(crate) authorization_endpoint: Option<String>,
    pub(crate) token_endpoint: Option<String>,
    pub(crate) userinfo_endpoint: Option<String>,
    #[serde(default)]
    pub(crate) scopes_supported: Vec<String>,
    pub(crate) token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

#[derive(Deserialize)]
pub(crate) struct Tokens {
    pub(crate) id_token: String,
    pub(crate) access_token: Option<String>,
}

/// Parses a provider's URL. Without TLS, anyone on the path could supply the signing keys.
pub(crate) fn secure_url(text: &str) -> Result<Url, UserError> {
    let is_secure = |url: &Url| {
        let is_loopback = matches!(url.host(), Some(Host::Ipv4(address)) if address.is_loopback());
        (url.scheme() == "https" || (url.scheme() == "http" && is_loopback)) && url.username().is_empty()
    };
    let url = Url::parse(text).ok().filter(is_secure).filter(|url| url.password().is_none() && text.len() <= 1024);
    url.ok_or_else(|| invalid("issuer", "the issuer and its endpoints must be https:// URLs without credentials"))
}

/// One provider's servers.
pub(crate) struct Remote<'a> {
    pub(crate) http: &'a Client,
    pub(crate) issuer: &'a str,
    pub(crate) ca_certificates: &'a str,
}

impl Remote<'_> {
    async fn json<T: DeserializeOwned>(&self, what: &str, mut request: Request) -> Result<T, UserError> {
        let failed = |reason: String| {
            UserError::new(ErrorCode::ProviderFailed, format!("cannot get {what} from {}: {reason}", self.issuer))
        };
        request.headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        let reply = self.http.send(request, self.ca_certificates).await.map_err(|error| failed(error.to_string()))?;
        if reply.status == StatusCode::OK {
            return serde_json::from_slice(&reply.body).map_err(|_| failed("the response is invalid".to_owned()));
        }
        let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        Err(match body.get("error").and_then(Value::as_str) {
            Some("invalid_grant") => rejected("the authorization code has expired or was already used; start again"),
            Some("invalid_client") => {
                failed("it rejected the client ID or secret; run `jaco sso add` again".to_owned())
            }
            Some(_) | None => failed(reply.status_text()),
        })
    }

    pub(crate) async fn discover(&self) -> Result<Discovery, UserError> {
        let url = secure_url(&format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/')))?;
        let found: Discovery = self.json("the OpenID configuration", Request::get(url)).await?;
        if found.issuer.trim_end_matches('/') != self.issuer.trim_end_matches('/') {
            let text = format!("the provider's issuer is {}; pass that to --issuer", printable(&found.issuer));
            return Err(invalid("issuer", text));
        }
        Ok(found)
    }

    /// Returns the signing keys, without those of a type that the library does not know.
    pub(crate) async fn keys(&self, jwks_uri: &str) -> Result<Vec<Jwk>, UserError> {
        #[derive(Deserialize)]
        struct KeySet {
            keys: Vec<Value>,
        }
        let set: KeySet = self.json("the signing keys", Request::get(secure_url(jwks_uri)?)).await?;
        Ok(set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok()).collect())
    }

    /// Redeems an authorization code. `grant` has the code, the verifier and the redirect URI.
    pub(crate) async fn redeem(
        &self,
        (provider, client): (&SsoProvider, &SsoClient),
        secret: Option<&str>,
        grant: [(&str, &str); 3],
    ) -> Result<Tokens, UserError> {
        let mut fields = Vec::from(grant);
        fields.extend([("grant_type", "authorization_code"), ("client_id", &provider.audience)]);
        fields.extend(secret.filter(|_| client.posts_secret).map(|secret| ("client_secret", secret)));
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let mut request = Request::post(secure_url(&client.token_endpoint)?, "application/x-www-form-urlencoded", form);
        if let Some(secret) = secret.filter(|_| !client.posts_secret) {
            // RFC 6749, section 2.3.1.
            let encode = |text: &str| String::from_iter(form_urlencoded::byte_serialize(text.as_bytes()));
            let credentials = STANDARD.encode(format!("{}:{}", encode(&provider.audience), encode(secret)));
            authorize(&mut request, &format!("Basic {credentials}"))?;
        }
        self.json("the ID token", request).await
    }

    pub(crate) async fn userinfo(&self, endpoint: &str, access_token: &str) -> Result<Claims, UserError> {
        let mut request = Request::get(secure_url(endpoint)?);
        authorize(&mut request, &format!("Bearer {access_token}"))?;
        self.json("the user's claims", request).await
    }
}

fn authorize(request: &mut Request, value: &str) -> Result<(), UserError> {
    let value = HeaderValue::from_str(value).map_err(|_| rejected("the provider's access token is invalid"))?;
    request.headers.insert(AUTHORIZATION, value);
    Ok(())
}
