//! Formats routes for `status`, `get routes` and `get route`.

use std::collections::BTreeMap;
use std::fmt::Display;

use jaco_proto::v1;
use serde::Serialize;

use super::upper;
use crate::printable::{Printable, Tabular};
use crate::screen::Screen;
use crate::table::Table;

/// A route in `status` and `get routes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Route {
    pub domain: String,
    pub path: String,
    pub deployment: String,
    pub service: String,
    pub port: u32,
    pub tls: String,
    pub strip_path: bool,
    /// The nodes that currently serve the route.
    pub hosts: Vec<String>,
    /// Whether the route forwards to the deployment's sandboxes (containers for untrusted code) instead of a service.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_for_sandboxes: bool,
}

impl From<v1::Route> for Route {
    fn from(wire: v1::Route) -> Self {
        Route {
            domain: wire.domain,
            path: wire.path,
            deployment: wire.deployment,
            service: wire.service,
            port: wire.port,
            tls: wire.tls,
            strip_path: wire.strip_path,
            hosts: wire.hosts,
            is_for_sandboxes: wire.is_for_sandboxes,
        }
    }
}

impl Route {
    /// Returns the service and port for display.
    fn display_target(&self) -> (String, String) {
        if self.is_for_sandboxes {
            return ("(sandboxes)".to_owned(), "any".to_owned());
        }
        (self.service.clone(), self.port.to_string())
    }
}

/// Returns a path for display. The empty path of a catch-all route is shown as `/`.
pub fn display_path(path: &str) -> String {
    if path.is_empty() { "/".to_owned() } else { path.to_owned() }
}

/// Returns node names for display.
fn display_hosts(hosts: &[String]) -> String {
    if hosts.is_empty() { "-".to_owned() } else { hosts.join(",") }
}

/// Returns a row of the route table in `status`.
pub fn status_row(route: &Route) -> [String; 7] {
    let (service, port) = route.display_target();
    [
        route.domain.clone(),
        display_path(&route.path),
        route.deployment.clone(),
        service,
        port,
        upper(&route.tls),
        display_hosts(&route.hosts),
    ]
}

/// `get routes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct List(pub Vec<Route>);

impl From<v1::GetRoutesResponse> for List {
    fn from(wire: v1::GetRoutesResponse) -> Self {
        List(wire.routes.into_iter().map(Route::from).collect())
    }
}

impl Tabular for List {
    fn layout(&self) -> Table {
        let mut table = Table::new(&["DOMAIN", "PATH", "DEPLOYMENT", "SERVICE", "PORT", "TLS", "STRIP_PATH", "HOSTS"]);
        for route in &self.0 {
            let [domain, path, deployment, service, port, tls, hosts] = status_row(route);
            table.row([domain, path, deployment, service, port, tls, route.strip_path.to_string(), hosts]);
        }
        table
    }

    fn quiet_values(&self) -> impl Iterator<Item = impl Display> {
        self.0.iter().map(|route| format!("{}{}", route.domain, display_path(&route.path)))
    }
}

/// A route of one domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DomainRoute {
    pub path: String,
    pub catch_all: bool,
    pub deployment: String,
    pub service: String,
    pub port: u32,
    pub tls: String,
    pub strip_path: bool,
    pub ready_replicas: u32,
    pub total_replicas: u32,
    pub hosts: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
}

/// `get route <domain>`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Domain {
    pub domain: String,
    /// The routes in match order.
    pub routes: Vec<DomainRoute>,
}

impl From<v1::GetRouteResponse> for Domain {
    fn from(wire: v1::GetRouteResponse) -> Self {
        let route = |wire: v1::Route| DomainRoute {
            catch_all: wire.path.is_empty() || wire.path == "/",
            path: wire.path,
            deployment: wire.deployment,
            service: wire.service,
            port: wire.port,
            tls: wire.tls,
            strip_path: wire.strip_path,
            ready_replicas: wire.ready_replicas,
            total_replicas: wire.total_replicas,
            options: wire.options,
            hosts: wire.hosts,
        };
        Domain { domain: wire.domain, routes: wire.routes.into_iter().map(route).collect() }
    }
}

impl Domain {
    /// Formats the options of each route that has any.
    fn options(&self) -> String {
        let mut text = String::new();
        for route in self.routes.iter().filter(|route| !route.options.is_empty()) {
            text += &format!("\n{}{}\n", self.domain, display_path(&route.path));
            text.extend(route.options.iter().map(|(key, value)| format!("  {key}: {value}\n")));
        }
        text
    }

    fn layout(&self) -> Table {
        let mut table = Table::new(&["PATH", "SERVICE", "PORT", "TLS", "STRIP", "FALLBACK", "READY", "HOSTS"]);
        for route in &self.routes {
            table.row([
                display_path(&route.path),
                route.service.clone(),
                route.port.to_string(),
                upper(&route.tls),
                route.strip_path.to_string(),
                route.catch_all.to_string(),
                format!("{}/{}", route.ready_replicas, route.total_replicas),
                display_hosts(&route.hosts),
            ]);
        }
        table
    }
}

impl Printable for Domain {
    fn table(&self) -> String {
        self.layout().render() + &self.options()
    }

    fn on_screen(&self, screen: &Screen) -> String {
        self.layout().fit(screen) + &screen.wrap(&self.options())
    }

    fn quiet(&self) -> String {
        self.routes.iter().map(|route| format!("{}\n", display_path(&route.path))).collect()
    }
}
