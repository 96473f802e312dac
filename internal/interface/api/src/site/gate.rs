//! Classifies a request to the dashboard domain, and decides which credentials it may use. Does no I/O.
//!
//! Deployed applications often use sibling domains, which a browser treats as the same site. `SameSite` is therefore
//! not enough: a state-changing request must have this exact host as its `Origin`. Pages accept only the cookie and the
//! HTTP API accepts only a token, so that neither credential grants access to the other.

use http::request::Parts;
use http::{HeaderValue, Method, Response, header};
use jaco_git::GitSources;
use jaco_identity::{OperatorToken, TokenHash};
use jaco_types::{ErrorCode, UserError};
use jaco_web::HTTP_API_PREFIX;
use tonic::body::Body;

/// With the `__Host-` prefix, a browser accepts the cookie only over HTTPS, and only from this host.
pub(super) const COOKIE: &str = "__Host-jaco";

#[derive(Debug, PartialEq)]
pub(super) enum RequestKind {
    HttpApi,
    /// A page request, with the hash of its cookie, if any.
    Page(Option<TokenHash>),
    LoginPage,
    LogIn,
    LogOut(Option<TokenHash>),
    /// The start of a login through this identity provider.
    SsoLogin(String),
    /// The browser's return from this identity provider.
    SsoCallback(String),
    /// A webhook for this Git source.
    Webhook(String),
}

pub(super) fn classify(request: &Parts, serves_api: bool) -> Result<RequestKind, UserError> {
    let path = request.uri.path();
    if path.starts_with(HTTP_API_PREFIX) {
        let text = "the HTTP API is disabled on this domain; an admin can enable it with `jaco cluster set \
                    dashboard_api=true`";
        return if serves_api { Ok(RequestKind::HttpApi) } else { Err(UserError::new(ErrorCode::RouteNotFound, text)) };
    }
    // A webhook has no origin. Its signature authenticates it.
    if let Some(name) = GitSources::webhook_name(path) {
        return Ok(RequestKind::Webhook(name.to_owned()));
    }
    if !jaco_client::is_same_origin(request, "https://") {
        return Err(UserError::new(ErrorCode::PermissionDenied, "the request did not originate from a dashboard page"));
    }
    if let Some(rest) = path.strip_prefix(jaco_sso::LOGIN_PATH) {
        let callback = rest.strip_suffix("/callback").map(|provider| RequestKind::SsoCallback(provider.to_owned()));
        return Ok(callback.unwrap_or_else(|| RequestKind::SsoLogin(rest.to_owned())));
    }
    Ok(match (request.method == Method::POST, path) {
        (false, "/login") => RequestKind::LoginPage,
        (true, "/login") => RequestKind::LogIn,
        (true, "/logout") => RequestKind::LogOut(cookie_of(request)),
        (_, _) => RequestKind::Page(cookie_of(request)),
    })
}

fn cookie_of(request: &Parts) -> Option<TokenHash> {
    Some(secret_cookie(request, COOKIE)?.hash())
}

pub(super) fn secret_cookie(request: &Parts, name: &str) -> Option<OperatorToken> {
    // HTTP/2 may send each cookie in its own field. Cookies from other applications may contain arbitrary bytes.
    let fields = request.headers.get_all(header::COOKIE).into_iter();
    let mut cookies = fields.flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
    let value = cookies.find_map(|cookie| cookie.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))?;
    OperatorToken::parse(str::from_utf8(value).ok()?).ok()
}

/// Sets the session cookie.
pub(super) fn with_cookie(reply: Response<Body>, value: &str, seconds: u64) -> Response<Body> {
    set_cookie(reply, &format!("{COOKIE}={value}"), seconds, "Strict")
}

pub(super) fn set_cookie(mut reply: Response<Body>, pair: &str, seconds: u64, same_site: &str) -> Response<Body> {
    let cookie = format!("{pair}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite={same_site}");
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        reply.headers_mut().append(header::SET_COOKIE, cookie);
    }
    reply
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(method: &str, path: &str, headers: &[(&str, &[u8])]) -> Parts {
        let request = http::Request::builder().method(method).uri(path).header("host", "jaco.example.org");
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        request.body(()).unwrap().into_parts().0
    }

    #[test]
    fn posts_require_the_same_origin_and_other_origins_are_rejected() {
        for path in ["/actions/stop", "/login", "/logout"] {
            assert!(classify(&request("POST", path, &[("origin", b"https://jaco.example.org")]), true).is_ok());
            assert!(classify(&request("POST", path, &[]), true).is_err());
            for origin in
                ["https://shop.example.org", "http://jaco.example.org", "https://jaco.example.org:8443", "null"]
            {
                for method in ["GET", "POST"] {
                    assert!(
                        classify(&request(method, path, &[("origin", origin.as_bytes())]), true).is_err(),
                        "{origin}"
                    );
                }
            }
        }
    }

    #[test]
    fn the_cookie_is_found_among_those_of_other_applications() {
        let secret = OperatorToken::generate().unwrap();
        let own = [b"name=\xfc; __Host-jaco2=1; __Host-jaco=", secret.reveal().as_bytes()].concat();
        let kind = classify(&request("GET", "/", &[("cookie", b"jaco=1"), ("cookie", &own)]), false);
        assert_eq!(kind.unwrap(), RequestKind::Page(Some(secret.hash())));
    }
}
