//! Decides which requests to the local proxy may use the user's CLI credentials. It has no side effects, except for
//! generating secrets.
//!
//! Other local users can connect to the port, and other websites can make a browser send requests to it. Therefore:
//! - A request needs the cookie that the one-time link sets.
//! - The host must be the proxy's random hostname. Cookies ignore the port, so on plain `localhost` any other local
//!   server would receive this cookie.
//! - A state-changing request must come from the same origin.

use std::collections::BTreeSet;

use http::request::Parts;
use http::{StatusCode, header};
use sha2::{Digest, Sha256};

const COOKIE: &str = "jaco_login";

pub(super) struct Gate {
    host: String,
    /// The code of the current, unused login link.
    code: String,
    /// Hashes of the session cookies, so that comparison timing leaks nothing.
    session_hashes: BTreeSet<[u8; 32]>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Decision {
    Pass,
    /// Log in, with this `Set-Cookie` value.
    LogIn(String),
    /// Redirect to the home page: the browser reused a link, but is already logged in.
    RedirectHome,
    Reject(StatusCode, &'static str),
}

fn new_secret() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn hash(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// Returns an HTML page that redirects to `address`, which must be trusted. An HTTP redirect would not work: after a
/// cross-origin link, the browser would not send the `SameSite=Strict` cookie.
pub(super) fn redirect_page(address: &str) -> String {
    let address = address.replace('&', "&amp;").replace('\'', "%27");
    format!(
        "<!doctype html><html lang=en><meta name=color-scheme content='light dark'><title>JACO</title>\
         <meta http-equiv=refresh content='0;url={address}'><a href='{address}'>Open the dashboard</a>"
    )
}

impl Gate {
    pub(super) fn new() -> Gate {
        Gate {
            host: format!("{:016x}.localhost", rand::random::<u64>()),
            code: new_secret(),
            session_hashes: BTreeSet::new(),
        }
    }

    /// Returns the login link, which fits in 80 columns.
    pub(super) fn link(&self, port: u16) -> String {
        format!("http://{}:{port}/login?{}", self.host, self.code)
    }

    pub(super) fn decide(&mut self, request: &Parts) -> Decision {
        let text = |name| request.headers.get(name).and_then(|value| value.to_str().ok());
        // Ignore the port, which may differ behind `ssh -L`.
        let host = text(header::HOST).unwrap_or_default();
        if host.split(':').next() != Some(&self.host) {
            return Decision::Reject(StatusCode::MISDIRECTED_REQUEST, "Use the link that `jaco ui` printed.");
        }
        if !jaco_client::is_same_origin(request, "http://") {
            return Decision::Reject(StatusCode::FORBIDDEN, "This request did not originate from the dashboard.");
        }
        let is_link = request.uri.path() == "/login";
        if is_link && request.uri.query().map(hash) == Some(hash(&self.code)) {
            let session = new_secret();
            self.session_hashes.insert(hash(&session));
            self.code = new_secret();
            return Decision::LogIn(format!("{COOKIE}={session}; Path=/; HttpOnly; SameSite=Strict"));
        }
        let cookies =
            text(header::COOKIE).unwrap_or_default().split(';').filter_map(|cookie| cookie.trim().split_once('='));
        if !cookies.filter(|(name, _)| *name == COOKIE).any(|(_, session)| self.session_hashes.contains(&hash(session)))
        {
            let advice = "This browser is not logged in. Each link works only once, so use the latest one that \
                          `jaco ui` printed.";
            return Decision::Reject(StatusCode::UNAUTHORIZED, advice);
        }
        if is_link { Decision::RedirectHome } else { Decision::Pass }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decide(gate: &mut Gate, method: &str, path: &str, headers: &[(&str, &str)]) -> Decision {
        let request = http::Request::builder().method(method).uri(path);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        gate.decide(&request.body(()).unwrap().into_parts().0)
    }

    fn status(decision: &Decision) -> u16 {
        if let Decision::Reject(status, _) = decision { status.as_u16() } else { 200 }
    }

    #[test]
    fn a_link_logs_one_browser_in() {
        let mut gate = Gate::new();
        let (host, path) = (gate.host.clone(), format!("/login?{}", gate.code));
        assert!(gate.link(65535).len() <= 80 && gate.link(1).ends_with(&path));
        assert_eq!(status(&decide(&mut gate, "GET", &path, &[("host", "localhost")])), 421);
        assert_eq!(status(&decide(&mut gate, "GET", "/login?0", &[("host", &host)])), 401);
        let Decision::LogIn(cookie) = decide(&mut gate, "GET", &path, &[("host", &host)]) else { panic!() };
        assert_eq!(status(&decide(&mut gate, "GET", &path, &[("host", &host)])), 401);
        let cookie = cookie.split(';').next().unwrap();
        assert_eq!(decide(&mut gate, "GET", &path, &[("host", &host), ("cookie", cookie)]), Decision::RedirectHome);
    }

    #[test]
    fn a_request_needs_the_host_and_the_cookie_and_a_change_the_origin_too() {
        let mut gate = Gate::new();
        gate.session_hashes.insert(hash("good"));
        let host = format!("{}:80", gate.host);
        let (own, other_port, rebound) =
            (format!("http://{host}"), format!("http://{host}0"), format!("{}.test", gate.host));
        let good = "a=b; jaco_login=bad; jaco_login=good";
        for (method, host, cookie, origin, expected) in [
            ("GET", host.as_str(), good, None, 200),
            ("POST", &host, good, Some(own.as_str()), 200),
            ("GET", &host, "jaco_login=bad; other=good", None, 401),
            ("POST", &host, "", Some(&own), 401),
            ("GET", &rebound, good, None, 421),
            ("POST", &host, good, None, 403),
            ("POST", &host, good, Some("null"), 403),
            ("POST", &host, good, Some(&other_port), 403),
            ("GET", &host, good, Some(&other_port), 403),
        ] {
            let headers = Vec::from_iter(
                [("host", host), ("cookie", cookie)].into_iter().chain(origin.map(|origin| ("origin", origin))),
            );
            assert_eq!(status(&decide(&mut gate, method, "/", &headers)), expected, "{method} {headers:?}");
        }
    }
}
