//! Reads `jacod.yaml` and validates all of it before anything starts. Unknown keys are rejected.
//!
//! The result is either a fully validated [`Config`] or a list of all errors. The file is not reloaded while the daemon
//! runs.
//!
//! `file` defines the keys and their defaults, `check` validates them, and `write` serializes a configuration back to
//! YAML.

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
use jaco_ingress::AccessLogTarget;
use jaco_runtime::DockerEngine;
use jaco_types::{AcmeSettings, Hostname, PublicName};

pub(crate) use address::{
    Interface, PreviousAddress, candidates, choose_address, interfaces, is_fallback, public_interfaces,
};
pub(crate) use cluster::ClusterSettings;
pub(crate) use file::default_path;

/// The daemon's log level.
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
    /// Returns the name used in the configuration file.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            LogLevel::Debug => "debug",
            LogLevel::Info => "info",
            LogLevel::Warn => "warn",
            LogLevel::Error => "error",
        }
    }

    /// Parses a level name.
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

/// The destination and contents of the access log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AccessLog {
    pub(crate) target: AccessLogTarget,
    /// Whether query strings are logged. They often contain tokens.
    pub(crate) with_query: bool,
}

/// The effective configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    /// The directory for all of the daemon's persistent data.
    pub(crate) data_dir: PathBuf,
    /// The address of the TLS API, for operators and joining nodes.
    pub(crate) listen_addr: SocketAddr,
    /// The address for traffic between nodes: Raft, and the heartbeat connections to the leader.
    pub(crate) cluster_addr: SocketAddr,
    /// Whether the IP address of `listen_addr` and `cluster_addr` was selected automatically, and not set in the file.
    pub(crate) is_address_auto_selected: bool,
    /// The IP address at which other hosts reach the API and cluster ports, if it is not assigned to this host (NAT).
    pub(crate) advertise_ip: Option<IpAddr>,
    /// Additional DNS names and addresses that clients use to reach this node. They are included in its certificate.
    pub(crate) public_names: Vec<PublicName>,
    /// The control socket: the Unix socket on which the local `jaco` command reaches the API.
    pub(crate) unix_socket: PathBuf,
    /// The UDP port of the WireGuard mesh.
    pub(crate) wg_port: u16,
    /// Whether the WireGuard device that `jacod` runs if the kernel lacks WireGuard uses segmentation offload.
    pub(crate) mesh_offload: bool,
    /// The log level.
    pub(crate) log_level: LogLevel,
    /// The pool from which container subnets are allocated; fixed at `cluster init`.
    pub(crate) ipam_pool: Ipv4Net,
    /// The range of mesh addresses; fixed at `cluster init`.
    pub(crate) mesh_cidr: Ipv4Net,
    /// The sampling interval for CPU and memory utilization.
    pub(crate) node_status_interval: Duration,
    /// The initial ACME settings of a new cluster.
    pub(crate) acme: AcmeSettings,
    /// The file from which the root certificate in `acme` was read.
    pub(crate) acme_ca_root: Option<PathBuf>,
    /// The executable that sets DNS-01 challenge records.
    pub(crate) acme_dns_hook: Option<PathBuf>,
    /// Proxies in front of this node, which are trusted to report client addresses.
    pub(crate) trusted_proxies: Vec<IpNet>,
    /// `None` disables the access log.
    pub(crate) access_log: Option<AccessLog>,
    /// The port on which the DNS resolver listens. Containers still send their queries to port 53.
    pub(crate) dns_port: u16,
    /// The upstream DNS servers; empty to use the host's.
    pub(crate) dns_forwarders: Vec<SocketAddr>,
    /// The timeout for each upstream server.
    pub(crate) dns_forwarder_timeout: Duration,
    /// How long a node can be unresponsive before it is down, for a cluster that is created on this node.
    pub(crate) node_down_after: Duration,
    /// The cluster state quota, in bytes. Once it is reached, operator changes may not increase the state's size.
    pub(crate) store_quota: u64,
    /// The total size of uploaded files (blobs), in bytes, at which uploads are rejected.
    pub(crate) blob_quota: u64,
    /// The disk space for stored container logs, in bytes.
    pub(crate) log_quota: u64,
    /// How long container log lines are retained.
    pub(crate) log_retention: Duration,
    /// The server to which container logs are also sent.
    pub(crate) log_export: Option<jaco_logs::ExportSettings>,
    /// The node's name.
    pub(crate) hostname: Hostname,
    /// The ingress's HTTP listener.
    pub(crate) http_addr: SocketAddr,
    /// The ingress's HTTPS listener.
    pub(crate) https_addr: SocketAddr,
    /// Whether routes and published ports also serve IPv6; `None` uses the cluster's default.
    pub(crate) ipv6: Option<bool>,
    /// The Docker socket.
    pub(crate) docker_socket: PathBuf,
    /// The LVM volume group for new copies of replicated volumes. Without one, they are files.
    pub(crate) volume_group: Option<String>,
    /// Host paths that any deployment may bind-mount on this node.
    pub(crate) allowed_binds: BTreeSet<String>,
    /// The generic resources that replicas can reserve on this node.
    pub(crate) resources: jaco_types::Amounts,
    /// How long a new container without a health check must keep running during a rollout, unless its service sets
    /// `monitor`.
    pub(crate) default_monitor: Duration,
    /// The loopback address that serves `/metrics` and `/ready`.
    pub(crate) metrics_addr: SocketAddr,
    /// The highest feature level (version of the stored formats) that this daemon supports. Not in the file: it depends
    /// on the version, except in upgrade tests.
    pub(crate) feature_level: u32,
    /// The version that the daemon reports. Not in the file.
    pub(crate) version: String,
    /// The validity period of a renewed node certificate. Not in the file: only tests shorten it.
    pub(crate) certificate_validity: Duration,
}

/// Why the configuration cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConfigError {
    /// The file exists but cannot be read.
    #[error("cannot read {path}")]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The file is invalid. The message has one line per error.
    #[error("{path}: {}", problems.join("\n  "))]
    Invalid {
        /// The file.
        path: PathBuf,
        /// Every error, each prefixed with its key.
        problems: Vec<String>,
    },
}

/// The host properties that validation needs in addition to the file.
#[derive(Debug, Clone)]
pub(crate) struct HostEnvironment {
    /// The system hostname.
    pub(crate) system_hostname: String,
    /// The host's network interfaces.
    pub(crate) interfaces: Vec<Interface>,
    /// `JACO_LOG`.
    pub(crate) log_override: Option<String>,
}

impl Config {
    /// Reads and validates the file. If it is missing, the defaults apply.
    pub(crate) fn load(path: &Path, environment: &HostEnvironment) -> Result<Config, ConfigError> {
        let unreadable = |source| ConfigError::Unreadable { path: path.to_owned(), source };
        let text = jaco_fs::if_present(std::fs::read_to_string(path)).map_err(unreadable)?.unwrap_or_default();
        Config::parse(&text, environment).map_err(|problems| ConfigError::Invalid { path: path.to_owned(), problems })
    }

    /// Parses and validates the contents of a file.
    pub(crate) fn parse(text: &str, environment: &HostEnvironment) -> Result<Config, Vec<String>> {
        check::check(file::read(text)?, environment)
    }

    /// Uses the data directory from `JACO_DATA_DIR`, if set. For commands that work on a data directory without a
    /// daemon.
    pub(crate) fn override_data_dir(&mut self) {
        if let Some(path) = std::env::var_os("JACO_DATA_DIR").filter(|path| !path.is_empty()) {
            self.data_dir = path.into();
        }
    }

    /// Returns `listen_addr` or `cluster_addr` as other hosts reach it.
    pub(crate) fn advertised(&self, bound: SocketAddr) -> SocketAddr {
        (self.advertise_ip.unwrap_or(bound.ip()), bound.port()).into()
    }

    /// Returns a Docker client.
    pub(crate) fn engine(&self) -> Arc<DockerEngine> {
        Arc::new(DockerEngine::new(self.docker_socket.display().to_string()))
    }

    /// Returns the network helper's socket, which is next to the control socket.
    pub(crate) fn helper_socket(&self) -> PathBuf {
        self.unix_socket.with_file_name("network.sock")
    }

    /// Returns the socket that makes systemd start the upgrade helper.
    pub(crate) fn upgrade_socket(&self) -> PathBuf {
        self.unix_socket.with_file_name("upgrade.sock")
    }

    /// Serializes the effective configuration as an equivalent file.
    pub(crate) fn to_yaml(&self) -> String {
        write::to_yaml(self)
    }
}
