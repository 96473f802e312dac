//! Reads `jacod.yaml`, and checks it as a whole before anything starts. Unknown keys are refused.
//!
//! The result is either a [`Config`] in which every value has passed its rule, or a list of all problems. The file is
//! not read again while the daemon runs.
//!
//! `file` has the keys and their defaults, `check` the rules, and `write` the way back to text.

mod address;
mod binds;
mod check;
mod cluster;
mod file;
mod log_export;
#[cfg(test)]
mod tests;
mod values;
mod write;

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};
use jaco_ingress::AccessLogOptions;
use jaco_runtime::DockerEngine;
use jaco_types::{AcmeSettings, Hostname, PublicName};

pub(crate) use address::{Earlier, Interface, candidates, choose_address, interfaces, is_stopgap, public_interfaces};
pub(crate) use cluster::ClusterSettings;
pub(crate) use file::default_path;

/// The level of the daemon's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LogLevel {
    /// Everything.
    Debug,
    /// Normal events.
    Info,
    /// Events that an operator should look at.
    Warn,
    /// Failures.
    Error,
}

impl LogLevel {
    /// The word used in the file.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            LogLevel::Debug => "debug",
            LogLevel::Info => "info",
            LogLevel::Warn => "warn",
            LogLevel::Error => "error",
        }
    }

    /// The level with this word.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        match text {
            "debug" => Some(LogLevel::Debug),
            "info" => Some(LogLevel::Info),
            "warn" => Some(LogLevel::Warn),
            "error" => Some(LogLevel::Error),
            _ => None,
        }
    }
}

/// The configuration in force.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    /// Everything the daemon keeps.
    pub(crate) data_dir: PathBuf,
    /// Address of the API over TLS, for operators and joining nodes.
    pub(crate) listen_addr: SocketAddr,
    /// Address for the traffic between nodes: consensus and sessions.
    pub(crate) cluster_addr: SocketAddr,
    /// Whether the address of these two was chosen among the machine's, and is not from the file.
    pub(crate) is_address_chosen: bool,
    /// The address at which others reach the two, if the machine itself does not have it.
    pub(crate) advertise_ip: Option<IpAddr>,
    /// Other names and addresses that clients reach this node by; they are in its certificate.
    pub(crate) public_names: Vec<PublicName>,
    /// The control socket.
    pub(crate) unix_socket: PathBuf,
    /// Port of the mesh.
    pub(crate) wg_port: u16,
    /// Whether the userspace mesh device moves large segments.
    pub(crate) mesh_offload: bool,
    /// Level of the log.
    pub(crate) log_level: LogLevel,
    /// Pool that container subnets are cut from; fixed at init.
    pub(crate) ipam_pool: Ipv4Net,
    /// Addresses of the mesh; fixed at init.
    pub(crate) mesh_cidr: Ipv4Net,
    /// Interval of the pressure samples.
    pub(crate) node_status_interval: Duration,
    /// The ACME settings with which a cluster begins.
    pub(crate) acme: AcmeSettings,
    /// The file from which the root in `acme` was read.
    pub(crate) acme_ca_root: Option<PathBuf>,
    /// The program that sets the records of DNS-01.
    pub(crate) acme_dns_hook: Option<PathBuf>,
    /// Proxies in front of this node, which may name their clients.
    pub(crate) trusted_proxies: Vec<IpNet>,
    /// `None`: requests are not logged.
    pub(crate) access_log: Option<AccessLogOptions>,
    /// The port on which the resolver listens. Containers ask at port 53 all the same.
    pub(crate) dns_port: u16,
    /// Upstream resolvers; empty: the host's.
    pub(crate) dns_forwarders: Vec<SocketAddr>,
    /// Deadline of one upstream.
    pub(crate) dns_forwarder_timeout: Duration,
    /// Silence after which a node is down, for a cluster that begins here.
    pub(crate) node_down_after: Duration,
    /// Bytes of records from which on an operator's changes must not make the store larger.
    pub(crate) store_quota: u64,
    /// Bytes of blobs from which on uploads are refused.
    pub(crate) blob_quota: u64,
    /// Bytes that the stored logs of containers may take.
    pub(crate) log_quota: u64,
    /// How long their lines are kept.
    pub(crate) log_retention: Duration,
    /// The server that gets these lines, too.
    pub(crate) log_export: Option<jaco_logs::ExportSettings>,
    /// The node's name.
    pub(crate) hostname: Hostname,
    /// The ingress's HTTP listener.
    pub(crate) http_addr: SocketAddr,
    /// The ingress's HTTPS listener.
    pub(crate) https_addr: SocketAddr,
    /// Whether routes and published ports answer over IPv6 too; `None`: as is usual in the cluster.
    pub(crate) ipv6: Option<bool>,
    /// The engine's socket.
    pub(crate) docker_socket: PathBuf,
    /// Paths that every deployment may bind on this node.
    pub(crate) allowed_binds: BTreeSet<String>,
    /// The generic resources that replicas can reserve on this node.
    pub(crate) resources: jaco_types::Amounts,
    /// How long a new container without a health check must live during a rollout, unless its service sets `monitor`.
    pub(crate) default_monitor: Duration,
    /// Local address of `/metrics` and `/ready`.
    pub(crate) metrics_addr: SocketAddr,
    /// Newest feature level that this daemon supports. Not in the file: it is that of its version, unless an upgrade is rehearsed.
    pub(crate) feature_level: u32,
    /// The version that the daemon reports. Not a key of the file.
    pub(crate) version: String,
    /// Validity of a renewed node certificate. Not in the file: it is shorter only in tests.
    pub(crate) certificate_validity: Duration,
}

/// Why there is no configuration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file exists and cannot be read.
    #[error("{path}: cannot be read")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The file is not valid; one line for each problem.
    #[error("{path}: {}", problems.join("\n  "))]
    Invalid {
        /// The file.
        path: PathBuf,
        /// Every problem, each naming its key.
        problems: Vec<String>,
    },
}

/// Facts about the machine that the rules need besides the file.
#[derive(Debug, Clone)]
pub(crate) struct Surroundings {
    /// The system's host name.
    pub(crate) system_hostname: String,
    /// The node's interfaces.
    pub(crate) interfaces: Vec<Interface>,
    /// `JACO_LOG`.
    pub(crate) log_override: Option<String>,
}

impl Config {
    /// Reads and checks the file; a missing file means the defaults.
    pub(crate) fn load(path: &Path, surroundings: &Surroundings) -> Result<Config, ConfigError> {
        let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
        let text = jaco_fs::if_present(std::fs::read_to_string(path)).map_err(unreadable)?.unwrap_or_default();
        Config::parse(&text, surroundings).map_err(|problems| ConfigError::Invalid { path: path.to_owned(), problems })
    }

    /// Checks a file's text.
    pub(crate) fn parse(text: &str, surroundings: &Surroundings) -> Result<Config, Vec<String>> {
        check::check(file::read(text)?, surroundings)
    }

    /// Takes the data directory that `JACO_DATA_DIR` names, for the commands that work on one without a daemon.
    pub(crate) fn override_data_dir(&mut self) {
        if let Some(path) = std::env::var_os("JACO_DATA_DIR").filter(|path| !path.is_empty()) {
            self.data_dir = path.into();
        }
    }

    /// `listen_addr` or `cluster_addr` as other machines reach it.
    pub(crate) fn advertised(&self, bound: SocketAddr) -> SocketAddr {
        (self.advertise_ip.unwrap_or(bound.ip()), bound.port()).into()
    }

    /// A driver for the engine.
    pub(crate) fn engine(&self) -> Arc<DockerEngine> {
        Arc::new(DockerEngine::new(self.docker_socket.display().to_string()))
    }

    /// The socket of the network helper, beside the control socket.
    pub(crate) fn helper_socket(&self) -> PathBuf {
        self.unix_socket.with_file_name("network.sock")
    }

    /// The socket by which systemd starts the upgrade helper.
    pub(crate) fn upgrade_socket(&self) -> PathBuf {
        self.unix_socket.with_file_name("upgrade.sock")
    }

    /// The configuration in force, as the text of a file that means the same.
    pub(crate) fn to_yaml(&self) -> String {
        write::to_yaml(self)
    }
}
