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
use crate::answer::{self, Body, Refusal};
use crate::connect::Link;
use crate::{Gateway, tokens};

const TOKEN_FIELD: &str = "e2b-traffic-access-token";
/// The query parameter in which a link carries the token. The browser exchanges it for a cookie.
const TOKEN_PARAMETER: &str = "jaco_token";

pub(crate) async fn answer(
    gateway: &Gateway,
    deployment: &DeploymentName,
    (id, port): (&str, u16),
    mut request: Request<Incoming>,
) -> Response<Body> {
    let is_browser = request.method() == Method::GET
        && text(request.headers(), "accept").is_some_and(|kinds| kinds.contains("text/html"));
    let refuse = |refusal: Refusal, title: &str, repeats: bool| {
        if is_browser { page(refusal.status, title, &refusal.message, repeats) } else { refusal.into_answer() }
    };
    let entrance = match gateway.sandboxes.entrance(deployment, id).await {
        Ok(entrance) => entrance,
        Err(error) => return refuse(error.into(), "This sandbox no longer exists", false),
    };
    if entrance.sandbox.is_private {
        if let Some(answer) = take_link(&request, &entrance.tokens.url) {
            return answer;
        }
        if !take_token(request.headers_mut(), &entrance.tokens.url) {
            let text =
                format!("a URL token is required; send it in the {TOKEN_FIELD} header or as ?{TOKEN_PARAMETER}=");
            return refuse(Refusal::new(StatusCode::FORBIDDEN, text), "This sandbox is private", false);
        }
    }
    let link = Link { sandboxes: gateway.sandboxes.clone(), sandbox: entrance.sandbox };
    match pass_on(gateway, &link, port, request).await {
        Ok(answer) => answer,
        Err(refusal) if refusal.status == StatusCode::NOT_FOUND => {
            let text = format!("the sandbox is running but port is not open: nothing is listening on port {port} yet");
            refuse(Refusal::new(StatusCode::BAD_GATEWAY, text), "Starting…", true)
        }
        Err(refusal) => refuse(refusal, "The sandbox is not responding", true),
    }
}

async fn pass_on(
    gateway: &Gateway,
    link: &Link,
    port: u16,
    mut request: Request<Incoming>,
) -> Result<Response<Body>, Refusal> {
    let broken = |error: hyper::Error| {
        Refusal::new(StatusCode::BAD_GATEWAY, format!("port {port} did not return a valid HTTP response: {error}"))
    };
    let (agent, _done) = link.call(&jaco_sandbox_agent::Request::Connect(port)).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(agent)).await.map_err(broken)?;
    gateway.tasks.spawn(connection.with_upgrades());
    let visitor = hyper::upgrade::on(&mut request);
    let mut answer = sender.send_request(request).await.map_err(broken)?;
    if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
        let program = hyper::upgrade::on(&mut answer);
        gateway.tasks.spawn(async move {
            let (visitor, program) = tokio::try_join!(visitor, program).ok()?;
            tokio::io::copy_bidirectional(&mut TokioIo::new(visitor), &mut TokioIo::new(program)).await.ok()
        });
    } else {
        // These describe the upstream connection, and would close the connection from the ingress.
        answer.headers_mut().remove(header::CONNECTION);
        *answer.version_mut() = http::Version::HTTP_11;
    }
    Ok(answer.map(|body| body.map_err(io::Error::other).boxed_unsync()))
}

/// Over HTTPS, the `__Host-` prefix prevents pages of other sandboxes from setting the cookie.
fn cookie_name(headers: &HeaderMap) -> &'static str {
    if text(headers, "x-forwarded-proto") == Some("https") { "__Host-jaco_sandbox" } else { "jaco_sandbox" }
}

/// If the link has the correct token, returns a response that sets the cookie and redirects to the same URL without the
/// token.
fn take_link<B>(request: &Request<B>, token: &str) -> Option<Response<Body>> {
    tokens::query(request).get(TOKEN_PARAMETER).filter(|given| tokens::is_same(given, token))?;
    let others = request.uri().query()?.split('&').filter(|pair| pair.split('=').next() != Some(TOKEN_PARAMETER));
    let others = Vec::from_iter(others).join("&");
    let name = cookie_name(request.headers());
    // Two leading slashes would turn the path into a host.
    let path = request.uri().path().trim_start_matches(['/', '\\']);
    let location = format!("/{path}{}{others}", if others.is_empty() { "" } else { "?" });
    let secure = if name.starts_with("__Host-") { "; Secure" } else { "" };
    let cookie = format!("{name}={token}; Path=/; HttpOnly; SameSite=Lax{secure}");
    let mut answer = answer::empty(StatusCode::TEMPORARY_REDIRECT);
    answer.headers_mut().insert(header::LOCATION, location.parse().ok()?);
    answer.headers_mut().insert(header::SET_COOKIE, cookie.parse().ok()?);
    Some(answer)
}

/// Returns whether the request has the token, and strips it so that the application never sees it.
fn take_token(headers: &mut HeaderMap, token: &str) -> bool {
    let prefix = format!("{}=", cookie_name(headers));
    let cookies =
        headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok()).flat_map(|line| line.split(';'));
    let (own, others): (Vec<&str>, Vec<&str>) = cookies.map(str::trim).partition(|cookie| cookie.starts_with(&prefix));
    let mut given = own.iter().filter_map(|cookie| cookie.strip_prefix(&prefix)).chain(text(headers, TOKEN_FIELD));
    let has_token = given.any(|given| tokens::is_same(given, token));
    let others = HeaderValue::try_from(others.join("; ")).ok().filter(|others| !others.is_empty());
    headers.remove(TOKEN_FIELD);
    headers.remove(header::COOKIE);
    headers.extend(others.map(|others| (header::COOKIE, others)));
    has_token
}

fn page(status: StatusCode, title: &str, message: &str, repeats: bool) -> Response<Body> {
    let message = message.replace('&', "&amp;").replace('<', "&lt;");
    let refresh = if repeats { r#"<meta http-equiv="refresh" content="1">"# } else { "" };
    let page = format!(
        r#"<!doctype html><html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
<meta name="color-scheme" content="light dark">{refresh}<title>{title}</title>
<main style="font: 1rem/1.5 system-ui; max-width: 30rem; margin: 30vh auto 0; padding: 1rem; text-align: center">
<h1 style="font-size: 1.4rem">{title}</h1><p>{message}</p></main></html>"#
    );
    answer::whole(status, "text/html; charset=utf-8", page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_becomes_a_cookie_that_the_program_never_sees() {
        let link = |address: &str| {
            take_link(&Request::get(address).header("x-forwarded-proto", "https").body(()).unwrap(), "right")
        };
        assert!(link("/?jaco_token=wrong").is_none());
        let answer = link("//elsewhere.test/a?b=1&jaco_token=right").unwrap();
        assert_eq!(answer.headers()["location"], "/elsewhere.test/a?b=1");
        let cookie = answer.headers()["set-cookie"].to_str().unwrap().split(';').next().unwrap();

        let request = Request::get("/").header("x-forwarded-proto", "https").header("cookie", format!("a=1; {cookie}"));
        let mut headers = request.body(()).unwrap().into_parts().0.headers;
        assert!(!take_token(&mut headers.clone(), "other") && take_token(&mut headers, "right"));
        assert_eq!(headers["cookie"], "a=1");
    }
}
