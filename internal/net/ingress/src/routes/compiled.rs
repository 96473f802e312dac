//! Compiles a [`Table`] for lookups: indexes its hosts, and reuses the known upstreams.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use jaco_identity::{SessionTickets, WebAcceptor};
use jaco_types::{DeploymentName, HTTP_PORT, HTTPS_PORT, Protocol, RouteTls, ServiceName};

use crate::routes::live_route::{LiveRoute, RouteState};
use crate::routes::router::Router;
use crate::routes::table::{Backend, RouteRule, Table};
use crate::upstream::{Upstream, UpstreamKey, UpstreamSet};

/// The inputs for compiling, other than the table.
pub(crate) struct Setup<'a> {
    pub(crate) workers: usize,
    pub(crate) tickets: &'a Arc<SessionTickets>,
    /// The deadline of a wait for a replica that starts now, in milliseconds of the ingress clock.
    pub(crate) wait_until_ms: u64,
}

/// The compiled table, which every request and connection consults.
#[derive(Default)]
pub(crate) struct LiveTable {
    /// Whether the load balancer health check passes. False before the first table, and while [`Table::is_cut_off`] is
    /// set.
    pub(crate) can_serve: bool,
    pub(crate) router: Router<Arc<LiveRoute>>,
    /// How TLS connections are handled, for every domain with a route.
    pub(crate) server_names: Router<TlsTarget>,
    /// The domain of the dashboard.
    pub(crate) dashboard: Option<String>,
    /// The service that publishes port 80. It receives the plain HTTP requests that match no route.
    http_fallback: Option<Arc<LiveRoute>>,
    /// The service that publishes port 443. It receives the connections for server names without a route.
    https_fallback: Option<Arc<LiveRoute>>,
    /// The responses to pending HTTP-01 challenges, by token.
    pub(crate) challenges: HashMap<String, Bytes>,
    pub(crate) ports: BTreeMap<(Protocol, u16), Arc<UpstreamSet>>,
    pub(crate) port_addresses: BTreeMap<(Protocol, u16), super::table::PortAddresses>,
}

/// Where a TLS connection is terminated.
#[derive(Clone)]
pub(crate) enum TlsTarget {
    /// In the ingress, with the domain's certificate.
    Certificate(WebAcceptor),
    /// In the ingress, with a certificate that no client accepts.
    NoCertificate,
    /// In a replica of this route.
    Passthrough(Arc<LiveRoute>),
}

impl LiveTable {
    pub(crate) fn tls_target(&self, server_name: Option<&str>, server: IpAddr) -> TlsTarget {
        let routed = server_name.and_then(|name| self.server_names.find(name, "/")).map(|found| found.value.clone());
        routed
            .or_else(|| self.fallback(HTTPS_PORT, server).map(TlsTarget::Passthrough))
            .unwrap_or(TlsTarget::NoCertificate)
    }

    /// Returns the service that publishes port 80 or 443 on the address that a client has connected to.
    pub(crate) fn fallback(&self, port: u16, server: IpAddr) -> Option<Arc<LiveRoute>> {
        let served = self.port_addresses.get(&(Protocol::Tcp, port))?.served();
        let fallback = if port == HTTP_PORT { &self.http_fallback } else { &self.https_fallback };
        fallback.clone().filter(|_| served.is_none_or(|served| served.contains(&server.to_canonical())))
    }
}

/// Holds the state that outlives a table update: the load, health and connections of upstreams, and the route counters.
#[derive(Default)]
pub(crate) struct Registry {
    /// Every upstream that some table or request still uses.
    upstreams: HashMap<UpstreamKey, Weak<Upstream>>,
    /// Containers that the active table lists.
    listed_containers: HashSet<String>,
    /// Containers that the active table lists, but that were withdrawn (taken out of routing before they stop).
    withdrawn: HashSet<String>,
    /// The active routes, by name.
    pub(crate) routes: BTreeMap<String, Arc<RouteState>>,
    /// The upstreams of these routes.
    upstream_sets: BTreeMap<String, Arc<UpstreamSet>>,
    /// The active certificates, by chain.
    acceptors: HashMap<String, WebAcceptor>,
    /// [`UpstreamSet::starting_until_ms`] for the active services.
    starting_until: HashMap<(DeploymentName, ServiceName), u64>,
}

impl Registry {
    /// Compiles a table. A withdrawal ends once the table no longer lists its container.
    pub(crate) fn compile(&mut self, table: &Table, setup: &Setup<'_>) -> LiveTable {
        let upstream_sets = self.compile_backends(table, setup);
        self.load_certificates(table, setup.tickets);
        self.upstream_sets.clear();
        let previous = std::mem::take(&mut self.routes);
        let mut compile_route = |rule: &RouteRule| {
            let name = format!("{}{}", rule.domain, rule.path);
            let state =
                previous.get(&name).cloned().unwrap_or_else(|| Arc::new(RouteState::new(name.clone(), setup.workers)));
            self.upstream_sets.extend(upstream_sets.get(rule.backend).map(|set| (name.clone(), Arc::clone(set))));
            self.routes.insert(name, Arc::clone(&state));
            LiveRoute::new(rule, table, &upstream_sets, state).map(Arc::new)
        };
        let challenges = table
            .key_authorizations
            .iter()
            .filter_map(|response| Some((response.split_once('.')?.0.to_owned(), response.clone().into())));
        let mut live =
            LiveTable { can_serve: !table.is_cut_off, challenges: challenges.collect(), ..LiveTable::default() };
        let tls_target_for = |domain: &str| {
            let acceptor = table.secrets.certificates.get(domain).and_then(|found| self.acceptors.get(&found.chain));
            acceptor.cloned().map_or(TlsTarget::NoCertificate, TlsTarget::Certificate)
        };
        for rule in &table.routes {
            let Some(route) = compile_route(rule) else { continue };
            let target = if rule.tls == RouteTls::Passthrough {
                TlsTarget::Passthrough(Arc::clone(&route))
            } else {
                tls_target_for(&rule.domain)
            };
            live.server_names.insert(&rule.domain, "", false, target);
            live.router.insert(&rule.domain, &rule.path, rule.strip_path, route);
        }
        if let Some(domain) = &table.dashboard {
            live.server_names.insert(domain, "", false, tls_target_for(domain));
            live.dashboard = Some(domain.clone());
        }
        for port in &table.ports {
            live.port_addresses.insert((port.protocol, port.host_port), port.addresses.clone());
            let fallback =
                || RouteRule { domain: format!(":{}", port.host_port), backend: port.backend, ..RouteRule::default() };
            match (port.protocol, port.host_port) {
                (Protocol::Tcp, HTTP_PORT) => live.http_fallback = compile_route(&fallback()),
                (Protocol::Tcp, HTTPS_PORT) => live.https_fallback = compile_route(&fallback()),
                key => live.ports.extend(upstream_sets.get(port.backend).map(|set| (key, Arc::clone(set)))),
            }
        }
        live
    }

    /// Marks the services of the next compiled table as starting, so that a request that reaches no replica waits for a
    /// while instead of failing.
    pub(crate) fn mark_starting(&mut self, next: &Table) {
        let services = next.backends.iter().map(|backend| (backend.deployment.clone(), backend.service.clone()));
        self.starting_until.extend(services.map(|service| (service, u64::MAX)));
    }

    fn compile_backends(&mut self, table: &Table, setup: &Setup<'_>) -> Vec<Arc<UpstreamSet>> {
        let endpoints = table.backends.iter().flat_map(|backend| &backend.endpoints);
        self.listed_containers = endpoints.map(|endpoint| endpoint.container.clone()).collect();
        self.withdrawn.retain(|container| self.listed_containers.contains(container));
        let is_replaced = |node, container: &String| {
            table.abandoned.get(&node).is_some_and(|remaining| !remaining.contains(container))
                && !self.listed_containers.contains(container)
        };
        let is_lost = |key: &UpstreamKey| {
            key.remote.is_some_and(|node| table.down_nodes.contains(&node) || is_replaced(node, &key.container))
        };
        self.all().iter().filter(|upstream| is_lost(&upstream.key)).for_each(|upstream| upstream.mark_lost());
        self.upstreams.retain(|key, upstream| upstream.strong_count() > 0 && !is_lost(key));
        let was_starting = std::mem::take(&mut self.starting_until);
        let compile = |backend: &Backend| {
            let upstreams = backend.endpoints.iter().map(|endpoint| {
                let key = UpstreamKey {
                    address: endpoint.address,
                    container: endpoint.container.clone(),
                    protocol: endpoint.protocol.unwrap_or(backend.protocol),
                    remote: endpoint.remote,
                };
                self.upstream(key, setup.workers)
            });
            let mut set = UpstreamSet::new(upstreams.collect());
            let service = (backend.deployment.clone(), backend.service.clone());
            set.scales_to_zero = backend.may_sleep;
            set.starting_until_ms = match (backend.endpoints.is_empty(), backend.is_starting) {
                (true, true) => u64::MAX,
                (true, false) => 0,
                // A service that was starting still counts as starting for a while, because a container without a
                // health check is running before its application is listening.
                (false, _) => was_starting.get(&service).map_or(0, |until| setup.wait_until_ms.min(*until)),
            };
            self.starting_until.insert(service, set.starting_until_ms);
            Arc::new(set)
        };
        table.backends.iter().map(compile).collect()
    }

    /// Loads the table's certificates. Only new ones are parsed, because checking an RSA key takes milliseconds.
    fn load_certificates(&mut self, table: &Table, tickets: &Arc<SessionTickets>) {
        tickets.set_secrets(&table.secrets.tickets);
        let previous = std::mem::take(&mut self.acceptors);
        for (domain, certificate) in &table.secrets.certificates {
            let existing = previous.get(&certificate.chain).or_else(|| self.acceptors.get(&certificate.chain)).cloned();
            match existing.map_or_else(|| WebAcceptor::new(certificate, tickets), Ok) {
                Ok(acceptor) => drop(self.acceptors.insert(certificate.chain.clone(), acceptor)),
                Err(error) => tracing::warn!(domain, %error, "cannot serve the certificate"),
            }
        }
    }

    fn upstream(&mut self, key: UpstreamKey, workers: usize) -> Arc<Upstream> {
        let withdrawn = self.withdrawn.contains(&key.container);
        // Reuse an upstream only if its withdrawal state matches. After a finished withdrawal, the old upstream stays
        // withdrawn and the container gets a new one.
        if let Some(existing) = self.upstreams.get(&key).and_then(Weak::upgrade)
            && existing.is_withdrawn() == withdrawn
        {
            return existing;
        }
        let fresh = Arc::new(Upstream::new(key.clone(), workers));
        fresh.set_withdrawn(withdrawn);
        self.upstreams.insert(key, Arc::downgrade(&fresh));
        fresh
    }

    /// Withdraws every upstream of a container, and returns those that are still in use. If the active table no longer
    /// lists the container, the withdrawal is not remembered: a later table lists the container only if it has been
    /// restarted.
    pub(crate) fn withdraw(&mut self, container: &str) -> Vec<Arc<Upstream>> {
        if self.listed_containers.contains(container) {
            self.withdrawn.insert(container.to_owned());
        }
        let container_upstreams = self.container_upstreams(container);
        for upstream in &container_upstreams {
            upstream.set_withdrawn(true);
        }
        container_upstreams
    }

    /// Undoes all withdrawals of containers that the active table lists.
    pub(crate) fn restore_all(&mut self) {
        self.withdrawn.clone().iter().for_each(|container| self.restore(container));
    }

    pub(crate) fn in_flight_by_route(&self) -> impl Iterator<Item = (&String, u64)> {
        self.upstream_sets.iter().map(|(name, set)| (name, set.active() as u64))
    }

    /// Undoes a withdrawal.
    pub(crate) fn restore(&mut self, container: &str) {
        if self.withdrawn.remove(container) {
            for upstream in self.container_upstreams(container) {
                upstream.set_withdrawn(false);
            }
        }
    }

    fn container_upstreams(&self, container: &str) -> Vec<Arc<Upstream>> {
        self.upstreams
            .iter()
            .filter(|(key, _)| key.container == container)
            .filter_map(|(_, existing)| existing.upgrade())
            .collect()
    }

    /// Returns all upstreams that are still in use.
    pub(crate) fn all(&self) -> Vec<Arc<Upstream>> {
        self.upstreams.values().filter_map(Weak::upgrade).collect()
    }
}
