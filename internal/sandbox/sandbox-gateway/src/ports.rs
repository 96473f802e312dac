//! Proxies requests, including WebSockets, to a sandbox port, and shows a placeholder page while nothing is listening
//! on it.

use std::io;

use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use jaco_types::DeploymentName;

use crate::address::text;
use crate::connect::SandboxHandle;
use crate::response::{self, Body, HttpError};
use crate::{Gateway, tokens};

const TOKEN_HEADER: &str = "e2b-traffic-access-token";
/// The query parameter in which a link carries the token. The browser exchanges it for a cookie.
const TOKEN_PARAMETER: &str = "jaco_token";

pub(crate) async fn response(
    gateway: &Gateway,
    deployment: &DeploymentName,
    (id, port): (&str, u16),
    mut request: Request<Incoming>,
) -> Response<Body> {
    let is_browser = request.method() == Method::GET
        && text(request.headers(), "accept").is_some_and(|kinds| kinds.contains("text/html"));
    let reject = |http_error: HttpError, title: &str, auto_refresh: bool| {
        if is_browser {
            page(http_error.status, title, &http_error.message, auto_refresh)
        } else {
            http_error.into_response()
        }
    };
    let access = match gateway.sandboxes.lookup_access(deployment, id).await {
        Ok(access) => access,
        Err(error) => return reject(error.into(), "This sandbox no longer exists", false),
    };
    if access.sandbox.is_private {
        if let Some(response) = redeem_link(&request, &access.tokens.url) {
            return response;
        }
        if !take_token(request.headers_mut(), &access.tokens.url) {
            let text =
                format!("a URL token is required; send it in the {TOKEN_HEADER} header or as ?{TOKEN_PARAMETER}=");
            return reject(HttpError::new(StatusCode::FORBIDDEN, text), "This sandbox is private", false);
        }
    }
    let target = SandboxHandle { sandboxes: gateway.sandboxes.clone(), sandbox: access.sandbox };
    match proxy(gateway, &target, port, request).await {
        Ok(response) => response,
        Err(http_error) if http_error.status == StatusCode::NOT_FOUND => {
            let text = format!("the sandbox is running but port is not open: nothing is listening on port {port} yet");
            reject(HttpError::new(StatusCode::BAD_GATEWAY, text), "Starting…", true)
        }
        Err(http_error) => reject(http_error, "The sandbox is not responding", true),
    }
}

async fn proxy(
    gateway: &Gateway,
    target: &SandboxHandle,
    port: u16,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, HttpError> {
    let invalid_response = |error: hyper::Error| {
        HttpError::new(StatusCode::BAD_GATEWAY, format!("port {port} did not return a valid HTTP response: {error}"))
    };
    let (agent, _done) = target.call(&jaco_sandbox_agent::Request::Connect(port)).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(agent)).await.map_err(invalid_response)?;
    gateway.tasks.spawn(connection.with_upgrades());
    let client = hyper::upgrade::on(&mut request);
    let mut response = sender.send_request(request).await.map_err(invalid_response)?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        let upstream = hyper::upgrade::on(&mut response);
        gateway.tasks.spawn(async move {
            let (client, upstream) = tokio::try_join!(client, upstream).ok()?;
            tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(upstream)).await.ok()
        });
    } else {
        // Reset the `Connection` header and the HTTP version. They describe the upstream connection, and would close
        // the connection from the ingress.
        response.headers_mut().remove(header::CONNECTION);
        *response.version_mut() = http::Version::HTTP_11;
    }
    Ok(response.map(|body| body.map_err(io::Error::other).boxed_unsync()))
}

/// Returns the token cookie's name. Over HTTPS, the `__Host-` prefix prevents pages of other sandboxes from setting the
/// cookie.
fn cookie_name(headers: &HeaderMap) -> &'static str {
    if text(headers, "x-forwarded-proto") == Some("https") { "__Host-jaco_sandbox" } else { "jaco_sandbox" }
}

/// If the link has the correct token, returns a response that sets the cookie and redirects to the same URL without the
/// token.
fn redeem_link<B>(request: &Request<B>, token: &str) -> Option<Response<Body>> {
    tokens::query(request).get(TOKEN_PARAMETER).filter(|given| tokens::matches_secret(given, token))?;
    let others = request.uri().query()?.split('&').filter(|pair| pair.split('=').next() != Some(TOKEN_PARAMETER));
    let others = Vec::from_iter(others).join("&");
    let name = cookie_name(request.headers());
    // Two leading slashes would turn the path into a host.
    let path = request.uri().path().trim_start_matches(['/', '\\']);
    let location = format!("/{path}{}{others}", if others.is_empty() { "" } else { "?" });
    let secure = if name.starts_with("__Host-") { "; Secure" } else { "" };
    let cookie = format!("{name}={token}; Path=/; HttpOnly; SameSite=Lax{secure}");
    let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
    response.headers_mut().insert(header::LOCATION, location.parse().ok()?);
    response.headers_mut().insert(header::SET_COOKIE, cookie.parse().ok()?);
    Some(response)
}

/// Returns whether the request has the token, and strips it so that the application never sees it.
fn take_token(headers: &mut HeaderMap, token: &str) -> bool {
    let prefix = format!("{}=", cookie_name(headers));
    let cookies =
        headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(';'));
    let (token_cookies, others): (Vec<&str>, Vec<&str>) =
        cookies.map(str::trim).partition(|cookie| cookie.starts_with(&prefix));
    let mut given =
        token_cookies.iter().filter_map(|cookie| cookie.strip_prefix(&prefix)).chain(text(headers, TOKEN_HEADER));
    let has_token = given.any(|given| tokens::matches_secret(given, token));
    let others = HeaderValue::try_from(others.join("; ")).ok().filter(|others| !others.is_empty());
    headers.remove(TOKEN_HEADER);
    headers.remove(header::COOKIE);
    headers.extend(others.map(|others| (header::COOKIE, others)));
    has_token
}

fn page(status: StatusCode, title: &str, message: &str, auto_refresh: bool) -> Response<Body> {
    let message = message.replace('&', "&amp;").replace('<', "&lt;");
    let refresh = if auto_refresh { r#"<meta http-equiv="refresh" content="1">"# } else { "" };
    let page = format!(
        r#"<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">{refresh}<title>{title}</title>
<main style="font: 1rem/1.5 system-ui; max-width: 30rem; margin: 30vh auto 0; padding: 1rem; text-align: center">
<h1 style="font-size: 1.4rem">{title}</h1><p>{message}</p></main></html>"#
    );
    response::buffered(status, "text/html; charset=utf-8", page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_becomes_a_cookie_that_the_application_never_sees() {
        let target = |address: &str| {
            redeem_link(&Request::get(address).header("x-forwarded-proto", "https").body(()).unwrap(), "right")
        };
        assert!(target("/?jaco_token=wrong").is_none());
        let response = target("//elsewhere.test/a?b=1&jaco_token=right").unwrap();
        assert_eq!(response.headers()["location"], "/elsewhere.test/a?b=1");
        let cookie = response.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();

        let request = Request::get("/").header("x-forwarded-proto", "https").header("cookie", format!("a=1; {cookie}"));
        let mut headers = request.body(()).unwrap().into_parts().0.headers;
        assert!(!take_token(&mut headers.clone(), "other") && take_token(&mut headers, "right"));
        assert_eq!(headers["cookie"], "a=1");
    }
}
