//! Defines the startup options of an ingress, the reverse proxy on each node.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use crate::access_log::AccessLogOptions;
use crate::dashboard::DashboardRequest;
use crate::failed_requests::FailedRequest;
use crate::limits::Limits;
use crate::listen::{DEFAULT_WORKERS, HttpListener};
use crate::ports::{NoKeeper, PortKeeper, PortSocket};
use crate::routes::Table;

/// How to start an [`Ingress`](crate::Ingress).
#[derive(Debug)]
pub struct Options {
    /// Where HTTP is served.
    pub http: Vec<HttpListener>,
    /// Where HTTPS is served.
    pub https: Vec<HttpListener>,
    /// The addresses whose PROXY headers and `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// The access log, or `None` to disable it.
    pub access_log: Option<AccessLogOptions>,
    /// Receives reports of requests with a response status of 500 or higher. No request ever waits for this channel.
    pub failed_requests: Option<tokio::sync::mpsc::Sender<FailedRequest>>,
    /// Receives the dashboard requests. They are rejected while the channel is full.
    pub dashboard: Option<tokio::sync::mpsc::Sender<DashboardRequest>>,
    /// The address of the sandbox gateway, the daemon's listener for HTTP requests to sandboxes (short-lived containers
    /// for untrusted code).
    pub gateway: Option<std::net::SocketAddr>,
    /// Number of threads that serve HTTP. 0 is treated as 1.
    pub workers: usize,
    /// The routing table that is served until the first [`Ingress::apply`](crate::Ingress::apply). It may be outdated,
    /// for example if it was cached on disk.
    pub table: Option<Table>,
    /// If set, the health check fails once the table is older than this; see
    /// [`Ingress::table_age`](crate::Ingress::table_age).
    pub max_table_age: Option<Duration>,
    /// Address that published ports listen on.
    pub port_address: IpAddr,
    /// Published port sockets inherited from the previous process. Each is used as soon as a routing table, including
    /// the initial `table`, lists its protocol and port. The first [`Ingress::apply`](crate::Ingress::apply)
    /// permanently closes the sockets that its table does not list.
    pub ports: Vec<PortSocket>,
    /// Keeps the sockets of published ports open for the next process.
    pub port_keeper: Arc<dyn PortKeeper>,
    /// Limits for clients and upstreams.
    pub limits: Limits,
}

impl Options {
    /// Returns the defaults: two workers, no routing table, published ports on all IPv4 addresses with no inherited or
    /// kept sockets, and default limits.
    pub fn new(http: Vec<HttpListener>) -> Self {
        Options {
            http,
            https: Vec::new(),
            trusted_proxies: Vec::new(),
            access_log: None,
            failed_requests: None,
            dashboard: None,
            gateway: None,
            workers: DEFAULT_WORKERS,
            table: None,
            max_table_age: None,
            port_address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            ports: Vec::new(),
            port_keeper: Arc::new(NoKeeper),
            limits: Limits::default(),
        }
    }
}
