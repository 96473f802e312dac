//! Defines the startup options of an ingress.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;
use jaco_identity::EncryptionSecretKey;

use crate::access_log::AccessLogOptions;
use crate::dashboard::DashboardRequest;
use crate::failed_requests::FailedRequest;
use crate::limits::Limits;
use crate::listen::HttpListener;
use crate::ports::{NoKeeper, PortKeeper, PortSocket};
use crate::routes::Decryptor;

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
    /// Receives the failed requests. No request ever waits for this channel.
    pub failed_requests: Option<tokio::sync::mpsc::Sender<FailedRequest>>,
    /// Receives the dashboard requests. They are rejected while the channel is full.
    pub dashboard: Option<tokio::sync::mpsc::Sender<DashboardRequest>>,
    /// The address of the sandbox gateway, the daemon's listener for HTTP requests to sandboxes.
    pub gateway: Option<std::net::SocketAddr>,
    /// Decrypts the secrets in the cluster state. `None` while the node is not in a cluster.
    pub decryptor: Option<Arc<dyn Decryptor>>,
    /// Encrypts the secrets in `cache_file`. If `None`, secrets are not cached.
    pub cache_key: Option<EncryptionSecretKey>,
    /// Number of threads that serve HTTP. 0 is treated as 1.
    pub workers: usize,
    /// The file for the last known table, `<data_dir>/ingress/cache/routes.json`. If `None`, the table is not cached.
    pub cache_file: Option<PathBuf>,
    /// Address that published ports listen on.
    pub port_address: IpAddr,
    /// Published port sockets inherited from the previous process. Each is used as soon as a table, including the
    /// cached one, lists its protocol and port. The first [`Ingress::apply`](crate::Ingress::apply) permanently closes
    /// the sockets that its table does not list.
    pub ports: Vec<PortSocket>,
    /// Keeps the sockets of published ports open for the next process.
    pub port_keeper: Arc<dyn PortKeeper>,
    /// Limits for clients and upstreams.
    pub limits: Limits,
}

impl Options {
    /// Returns the defaults: two workers, no cache, published ports on all IPv4 addresses with no inherited or kept
    /// sockets, and default limits.
    pub fn new(http: Vec<HttpListener>) -> Self {
        Options {
            http,
            https: Vec::new(),
            trusted_proxies: Vec::new(),
            access_log: None,
            failed_requests: None,
            dashboard: None,
            gateway: None,
            decryptor: None,
            cache_key: None,
            workers: 2,
            cache_file: None,
            port_address: IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            ports: Vec::new(),
            port_keeper: Arc::new(NoKeeper),
            limits: Limits::default(),
        }
    }
}
