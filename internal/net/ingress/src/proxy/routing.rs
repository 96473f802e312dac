//! Decides which route a request matches, and whether it is redirected. Does no I/O.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderValue, StatusCode};
use jaco_types::{Domain, HTTP_PORT, Redirect, RouteTls};

use super::origin::Origin;
use super::reply::Rejection;
use crate::client::ClientConnection;
use crate::listen::Scheme;
use crate::routes::compiled::{LiveTable, TlsTarget};
use crate::routes::live_route::LiveRoute;
use crate::routes::path::Target;
use crate::routes::router::normalize_host;

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge/";

/// A request whose route is known.
pub(super) struct Routed<'a> {
    pub(super) client: &'a ClientConnection,
    pub(super) origin: Origin,
    pub(super) destination: Destination,
    pub(super) route: &'a LiveRoute,
    /// The ID of the last upstream that was tried for the route's service, or 0 before the first attempt.
    pub(super) last_upstream: std::sync::atomic::AtomicU64,
}

impl Routed<'_> {
    /// Looks the request up again, in the current table.
    pub(super) fn current_route(&self) -> Result<Arc<LiveRoute>, Rejection> {
        let table = self.client.worker.shared.table.load();
        Ok(self.destination.route(&table, self.client.remote.local_ip)?.0)
    }
}

/// The scheme, host and target of a request.
pub(super) struct Destination {
    /// The listener on which the request arrived.
    pub(super) scheme: Scheme,
    pub(super) host: HeaderValue,
    pub(super) target: Target,
}

impl Destination {
    fn host(&self) -> &str {
        self.host.to_str().unwrap_or_default()
    }

    /// Returns the server name for a TLS handshake with the container at `address`: the host if it is a domain name,
    /// and otherwise the address.
    pub(super) fn server_name(&self, address: IpAddr) -> String {
        let name = self.host().split(':').next().unwrap_or_default();
        match Domain::new(&name.trim_end_matches('.').to_ascii_lowercase()) {
            Ok(domain) if !name.starts_with('*') => domain.as_str().to_owned(),
            Ok(_) | Err(_) => address.to_string(),
        }
    }

    /// Returns the ACME challenge token. Tokens are base64url. Any other character could escape the directory in an
    /// application that parses paths differently.
    fn challenge_token(&self) -> Option<&str> {
        let token = self.target.normalized.path().strip_prefix(CHALLENGE_PATH)?;
        let is_base64url = token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        if is_base64url { Some(token) } else { None }
    }

    /// Returns the challenge response, if this request is for one of the cluster's pending challenges.
    pub(super) fn key_authorization(&self, table: &LiveTable) -> Option<Bytes> {
        table.challenges.get(self.challenge_token()?).cloned()
    }

    pub(super) fn is_dashboard(&self, table: &LiveTable) -> bool {
        table.dashboard.as_ref().is_some_and(|domain| normalize_host(self.host()).is_some_and(|host| host == *domain))
    }

    /// Returns the route, and the path and query to send to its replicas.
    pub(super) fn route(&self, table: &LiveTable, server: IpAddr) -> Result<(Arc<LiveRoute>, PathAndQuery), Rejection> {
        let found = table.router.find_target(self.host(), &self.target);
        match (self.scheme, found) {
            (scheme, Some((found, path))) if scheme == Scheme::Http || found.value.tls.needs_certificate() => {
                let path = self.forwarded_target(table, found.value, path);
                Ok((Arc::clone(found.value), without_prefix(path, found.strip)?))
            }
            (Scheme::Http, _) => {
                let fallback = table.fallback(HTTP_PORT, server).ok_or(Rejection::NoRoute)?;
                let path = self.forwarded_target(table, &fallback, &self.target.normalized).clone();
                Ok((fallback, path))
            }
            (Scheme::Https, _) => Err(match table.tls_target(Some(self.host()), server) {
                // Browsers reuse a connection for every name in its certificate. This response makes them open a new
                // one.
                TlsTarget::Passthrough(_) => Rejection::Misdirected,
                TlsTarget::Certificate(_) | TlsTarget::NoCertificate => Rejection::NoRoute,
            }),
        }
    }

    /// Returns the path and query to forward. Normally this is the target as the client sent it. If an application
    /// could interpret that as a different path, this is `matched`, the form that routing and authorization used.
    fn forwarded_target<'a>(
        &'a self,
        table: &LiveTable,
        route: &LiveRoute,
        matched: &'a PathAndQuery,
    ) -> &'a PathAndQuery {
        let Some(original) = &self.target.original else { return matched };
        let was_validated = route.options.forward_auth.is_some() || self.challenge_token().is_some();
        if was_validated {
            return matched;
        }
        let has_matched_with_slashes_decoded = *matched != self.target.normalized;
        if has_matched_with_slashes_decoded {
            return matched;
        }
        if table.router.can_forward_as_sent(self.host(), &self.target) { original } else { matched }
    }

    /// Returns whether a client that used this scheme is redirected to HTTPS.
    pub(super) fn needs_https(&self, route: &LiveRoute, client_scheme: Scheme) -> bool {
        route.tls == RouteTls::Passthrough
            || (route.https_only && client_scheme == Scheme::Http && self.challenge_token().is_none())
    }

    /// Returns the same URL with HTTPS. NAT may map port 443 to another port, so the URL includes `https_port` only if
    /// `Host` has a port other than 80.
    pub(super) fn https_url(&self, https_port: u16) -> String {
        let target = self.target.as_sent().as_str().trim_start_matches('*');
        match self.host().rsplit_once(':') {
            Some((name, port)) if port.parse() != Ok(HTTP_PORT) => format!("https://{name}:{https_port}{target}"),
            Some((name, _)) => format!("https://{name}{target}"),
            None => format!("https://{}{target}", self.host()),
        }
    }
}

/// Returns the status and URL for a route's `redirect`.
pub(super) fn redirect_of(redirect: &Redirect, path: &PathAndQuery) -> (StatusCode, String) {
    let status = StatusCode::from_u16(redirect.status).unwrap_or(StatusCode::PERMANENT_REDIRECT);
    let keeps_path = redirect.keep_path && path.as_str().starts_with('/');
    (status, if keeps_path { format!("{}{path}", redirect.to.trim_end_matches('/')) } else { redirect.to.clone() })
}

/// Returns the path and query without their first `strip` bytes.
fn without_prefix(target: &PathAndQuery, strip: usize) -> Result<PathAndQuery, Rejection> {
    if strip == 0 {
        return Ok(target.clone());
    }
    let rest = target.as_str().get(strip..).unwrap_or_default();
    let stripped = if rest.starts_with('/') { rest.to_owned() } else { format!("/{rest}") };
    PathAndQuery::try_from(stripped).map_err(|_| Rejection::BadPath)
}
