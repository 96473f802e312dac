//! Defines the compiled form of a route, which requests use.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use http::{HeaderMap, HeaderName, HeaderValue};
use jaco_types::secret::SecretText;
use jaco_types::{DeploymentName, HeaderChanges, RouteOptions, RouteTls, ServiceName};

use crate::failed_requests::Throttle;
use crate::routes::table::{RouteRule, Table};
use crate::short_hash::short_hash;
use crate::stats::RouteCounters;
use crate::upstream::UpstreamSet;

pub(crate) struct LiveRoute {
    pub(crate) state: Arc<RouteState>,
    pub(crate) deployment: DeploymentName,
    pub(crate) service: ServiceName,
    pub(crate) tls: RouteTls,
    pub(crate) https_only: bool,
    pub(crate) options: RouteOptions,
    /// Whether the route's secrets could not be decrypted, in which case it must not be served.
    pub(crate) lacks_secrets: bool,
    pub(crate) upstreams: Arc<UpstreamSet>,
    /// The replicas for `forward_auth`.
    pub(crate) auth_upstreams: Option<Arc<UpstreamSet>>,
    pub(crate) request_headers: HeaderEdits,
    pub(crate) response_headers: HeaderEdits,
    /// The request headers that the route options set or remove. The application trusts them.
    pub(crate) controlled_headers: Vec<HeaderName>,
}

/// The part of a route that outlives a table update.
pub(crate) struct RouteState {
    /// Domain and path.
    pub(crate) name: String,
    /// The [`short_hash`] of its name.
    pub(crate) id: u64,
    /// One for each worker.
    pub(crate) counters: Box<[RouteCounters]>,
    /// For each `basic_auth` user, one SHA-256 digest over the user's bcrypt hash and last correct password, so that
    /// bcrypt runs only once.
    pub(crate) verified_passwords: Mutex<HashMap<String, [u8; 32]>>,
    /// Held while a password check for this route is queued, so that a flood on one route delays the others by at most
    /// one check.
    pub(crate) password_queue: tokio::sync::Mutex<()>,
    /// Limits how many failed requests are reported.
    pub(crate) failures: Throttle,
}

impl RouteState {
    pub(crate) fn new(name: String, workers: usize) -> Self {
        let counters = (0..workers).map(|_| RouteCounters::default()).collect();
        RouteState {
            id: short_hash(&name),
            name,
            counters,
            verified_passwords: Mutex::default(),
            password_queue: tokio::sync::Mutex::default(),
            failures: Throttle::default(),
        }
    }
}

impl LiveRoute {
    /// Compiles a rule. `upstream_sets` holds the upstreams of the table's backends. Returns `None` if the rule refers to a
    /// missing backend.
    pub(crate) fn new(
        rule: &RouteRule,
        table: &Table,
        upstream_sets: &[Arc<UpstreamSet>],
        state: Arc<RouteState>,
    ) -> Option<Self> {
        let decrypted = table.secrets.route_options.get(&state.name);
        let options = decrypted.unwrap_or(&rule.options).clone();
        let copied = options.forward_auth.iter().flat_map(|auth| &auth.copy_headers);
        let controlled = options.request_headers.set.keys().chain(&options.request_headers.remove).chain(copied);
        let backend = table.backends.get(rule.backend)?;
        Some(LiveRoute {
            state,
            deployment: backend.deployment.clone(),
            service: backend.service.clone(),
            tls: rule.tls,
            https_only: rule.https_only,
            lacks_secrets: options.has_secrets() && decrypted.is_none(),
            upstreams: Arc::clone(upstream_sets.get(rule.backend)?),
            auth_upstreams: rule.auth_backend.and_then(|backend| upstream_sets.get(backend).cloned()),
            request_headers: HeaderEdits::new(&options.request_headers, SecretText::reveal),
            response_headers: HeaderEdits::new(&options.response_headers, String::as_str),
            controlled_headers: controlled.filter_map(|name| name.parse().ok()).collect(),
            options,
        })
    }

    pub(crate) fn allows(&self, client: IpAddr) -> bool {
        self.options.allow.is_empty() || self.options.allow.iter().any(|range| range.contains(&client))
    }
}

/// Parsed [`HeaderChanges`]. A header without a value is removed.
pub(crate) struct HeaderEdits(Vec<(HeaderName, Option<HeaderValue>)>);

impl HeaderEdits {
    fn new<V: Default>(changes: &HeaderChanges<V>, text: fn(&V) -> &str) -> Self {
        let removed = changes.remove.iter().map(|name| (name, None));
        let set = changes.set.iter().map(|(name, value)| (name, text(value).parse().ok()));
        HeaderEdits(removed.chain(set).filter_map(|(name, value)| Some((name.parse().ok()?, value))).collect())
    }

    pub(crate) fn apply(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            match value {
                Some(value) => headers.insert(name, value.clone()),
                None => headers.remove(name),
            };
        }
    }
}
