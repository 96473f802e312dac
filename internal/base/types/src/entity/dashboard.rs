//! Defines the records for serving the dashboard through the ingress: its domain and the browser sessions. Both require
//! feature level 7.

use serde::{Deserialize, Serialize};

use crate::name::Domain;
use crate::spec::RouteTls;

/// Where the ingress serves the dashboard. The record does not exist until a dashboard setting is changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DashboardSite {
    /// The dashboard's domain, which no route may use. `None` if the ingress does not serve the dashboard.
    pub domain: Option<Domain>,
    /// The TLS mode; `off` behind a proxy that terminates TLS. Never `passthrough`.
    pub tls: RouteTls,
    /// Whether the HTTP API is also served on this domain.
    pub serves_api: bool,
}

impl DashboardSite {
    /// Whether a route with this domain and TLS mode could receive the dashboard's requests, and therefore its cookie.
    ///
    /// The dashboard takes precedence over a wildcard route. But if that route's service terminates TLS, a browser may
    /// reuse the connection for every name in the certificate.
    pub fn collides_with(&self, domain: &Domain, tls: RouteTls) -> bool {
        self.domain.as_ref().is_some_and(|dashboard_domain| {
            dashboard_domain == domain || (tls == RouteTls::Passthrough && domain.covers(dashboard_domain))
        })
    }
}

/// A browser session for an identity on the dashboard's domain, or the login link that creates one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DashboardLogin {
    /// SHA-256 of the cookie or of the link's code, lower-case hex. The secret itself is never stored.
    pub hash: String,
    /// Whether this is a link that has not been used yet.
    pub is_link: bool,
    /// The name of a token, or `local`.
    pub identity: String,
    /// The hash of that token, so that a later token with the same name does not inherit the session. `None` for
    /// `local`.
    pub token_hash: Option<String>,
    /// Milliseconds since the Unix epoch.
    pub expires_at_ms: u64,
}
