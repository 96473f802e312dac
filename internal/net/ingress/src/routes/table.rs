//! Defines the routing table as plain data: routes, published ports, and the replicas behind them.
//!
//! The table is cached on disk in this form, so that it can be served at startup, before the cluster state is loaded.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use jaco_types::{DeploymentName, Forwarding, NodeId, Protocol, RouteOptions, RouteTls, ServiceName};
use serde::{Deserialize, Serialize};

use crate::routes::secrets::TableSecrets;

/// Everything the ingress serves.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// HTTP routes.
    pub routes: Vec<RouteRule>,
    /// Published ports.
    pub ports: Vec<PortRule>,
    /// The services behind the routes and ports, which refer to them by index.
    pub backends: Vec<Backend>,
    /// Nodes that are down. Connections to their containers are closed, because a dead machine never closes them
    /// itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub down_nodes: Vec<NodeId>,
    /// For each node that is down or evicted (the leader is rescheduling its replicas), the containers that have not
    /// been replaced yet. Connections to the node's replaced containers are closed, because it may never stop them. Not
    /// cached.
    #[serde(skip)]
    pub abandoned: BTreeMap<NodeId, BTreeSet<String>>,
    /// Whether this node is partitioned from the replicas, so that a load balancer should prefer other nodes. Not
    /// cached.
    #[serde(skip)]
    pub is_cut_off: bool,
    /// The responses to pending HTTP-01 challenges.
    #[serde(default)]
    pub key_authorizations: Vec<String>,
    /// The dashboard domain, which the daemon serves itself. It takes precedence over all routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dashboard: Option<String>,
    /// Keys and passwords. The cache stores them encrypted.
    #[serde(skip)]
    pub secrets: TableSecrets,
}

impl Table {
    /// Returns whether any route or published port leads to this container.
    pub fn lists(&self, container: &str) -> bool {
        self.backends.iter().flat_map(|backend| &backend.endpoints).any(|endpoint| endpoint.container == container)
    }

    /// Returns this table with the sandbox gateway (the daemon's listener for requests to sandboxes) as the endpoint of
    /// all sandbox backends.
    pub(crate) fn with_gateway(&self, gateway: Option<SocketAddr>) -> Cow<'_, Table> {
        let Some(address) = gateway else { return Cow::Borrowed(self) };
        if !self.backends.iter().any(|backend| backend.is_gateway) {
            return Cow::Borrowed(self);
        }
        let mut table = self.clone();
        for backend in table.backends.iter_mut().filter(|backend| backend.is_gateway) {
            backend.endpoints =
                vec![Endpoint { address, container: "gateway".to_owned(), remote: None, protocol: None }];
        }
        Cow::Owned(table)
    }
}

/// One HTTP route.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteRule {
    /// The host, in lowercase.
    pub domain: String,
    /// Prefix without a trailing slash, empty for the catch-all.
    pub path: String,
    /// Whether the prefix is removed before forwarding.
    pub strip_path: bool,
    /// Index into [`Table::backends`].
    pub backend: usize,
    /// TLS mode.
    pub tls: RouteTls,
    /// Whether plain HTTP requests are redirected to HTTPS.
    pub https_only: bool,
    /// The route options, without their secrets.
    pub options: RouteOptions,
    /// The backend of `forward_auth`.
    pub auth_backend: Option<usize>,
}

/// One published port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRule {
    /// Transport protocol.
    pub protocol: Protocol,
    /// Port to listen on.
    pub host_port: u16,
    /// Where the port is open.
    #[serde(flatten)]
    pub addresses: PortAddresses,
    /// Index into [`Table::backends`].
    pub backend: usize,
}

/// The addresses of a published port.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortAddresses {
    /// The addresses, or none for all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<IpAddr>,
    /// With [`Forwarding::DirectOnly`], the proxy serves only loopback, and leaves the other addresses to the kernel.
    pub forwarding: Forwarding,
}

impl PortAddresses {
    /// Returns the addresses that the proxy serves, or `None` for all.
    pub(crate) fn served(&self) -> Option<Vec<IpAddr>> {
        let loopback_only = self.forwarding == Forwarding::DirectOnly;
        if self.addresses.is_empty() {
            return loopback_only.then(|| vec![std::net::Ipv4Addr::LOCALHOST.into()]);
        }
        Some(self.addresses.iter().copied().filter(|own| own.is_loopback() || !loopback_only).collect())
    }
}

/// One container port of one service, and the replicas that currently serve it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backend {
    /// Deployment.
    pub deployment: DeploymentName,
    /// Service.
    pub service: ServiceName,
    /// Container port.
    pub port: u16,
    /// The protocol that its replicas expect.
    pub protocol: UpstreamProtocol,
    /// Usable replicas, ordered by ID.
    pub endpoints: Vec<Endpoint>,
    /// Whether there is no usable replica, but one is starting.
    #[serde(default)]
    pub is_starting: bool,
    /// Whether the service scales to zero, and a request wakes it.
    #[serde(default)]
    pub may_sleep: bool,
    /// Whether this backend represents sandboxes. Its only endpoint is then this daemon's gateway, whose address is not
    /// cached.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_gateway: bool,
}

/// The protocol that the ingress uses to connect to an upstream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpstreamProtocol {
    /// HTTP/1.1 with keep-alive.
    #[default]
    Http1,
    /// HTTP/2 without TLS, with prior knowledge.
    H2c,
    /// Each connection starts with a PROXY protocol version 2 header. It carries one HTTP/1.1 request, or raw forwarded
    /// bytes.
    ProxyV2,
    /// HTTP/1.1 with keep-alive, over TLS.
    Https,
}

/// The address at which one container listens.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Endpoint {
    /// Address and container port.
    pub address: SocketAddr,
    /// The Docker container ID, which distinguishes a new container from an old one at the same address.
    pub container: String,
    /// The container's node, if it is remote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote: Option<NodeId>,
    /// The container's protocol, if it differs from the backend's because the container runs a revision with different
    /// labels.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<UpstreamProtocol>,
}
