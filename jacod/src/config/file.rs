//! Defines the keys of `jacod.yaml` and their defaults, and parses the file without validating the values.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_certificates::LETS_ENCRYPT;
use serde::{Deserialize, Serialize};

use super::log_export::LogExport;

/// The defaults of two keys for which zero also selects the default.
pub(super) const NODE_STATUS_INTERVAL: Duration = Duration::from_secs(30);
pub(super) const FORWARDER_TIMEOUT: Duration = Duration::from_secs(2);

/// The keys of `jacod.yaml`.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct File {
    pub(super) data_dir: PathBuf,
    pub(super) listen_addr: String,
    pub(super) cluster_addr: String,
    pub(super) advertise_ip: Option<String>,
    pub(super) unix_socket: PathBuf,
    pub(super) wg_port: u32,
    pub(super) mesh_offload: bool,
    pub(super) log_level: String,
    pub(super) ipam_pool: String,
    pub(super) node_status_interval: String,
    pub(super) acme_email: String,
    pub(super) acme_ca: String,
    pub(super) acme_enabled: bool,
    pub(super) acme_skip_staging: bool,
    pub(super) dns: Dns,
    pub(super) node_down_after: String,
    pub(super) store_quota: String,
    pub(super) blob_quota: String,
    pub(super) log_quota: String,
    pub(super) log_retention: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) log_export: Option<LogExport>,
    pub(super) mesh_cidr: String,
    pub(super) hostname: Option<String>,
    pub(super) http_addr: String,
    pub(super) https_addr: String,
    pub(super) ipv6: Option<bool>,
    pub(super) docker_socket: PathBuf,
    pub(super) volume_group: Option<String>,
    pub(super) acme_ca_root: Option<PathBuf>,
    pub(super) acme_dns_hook: Option<PathBuf>,
    pub(super) trusted_proxies: Vec<String>,
    pub(super) access_log: String,
    pub(super) access_log_query: bool,
    pub(super) metrics_addr: String,
    pub(super) public_names: Vec<String>,
    pub(super) allowed_binds: Vec<String>,
    pub(super) resources: jaco_types::Amounts,
    pub(super) default_monitor: String,
}

/// The `dns` section.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Dns {
    pub(super) port: u32,
    pub(super) forwarders: Vec<String>,
    pub(super) forwarder_timeout: String,
}

impl Default for File {
    fn default() -> Self {
        File {
            data_dir: jaco_defaults::DATA_DIR.into(),
            listen_addr: jaco_defaults::LISTEN_ADDR.into(),
            cluster_addr: jaco_defaults::CLUSTER_ADDR.into(),
            advertise_ip: None,
            unix_socket: jaco_client::DEFAULT_SOCKET.into(),
            wg_port: 51820,
            mesh_offload: true,
            log_level: "info".into(),
            ipam_pool: jaco_defaults::IPAM_POOL.into(),
            node_status_interval: humantime::format_duration(NODE_STATUS_INTERVAL).to_string(),
            acme_email: String::new(),
            acme_ca: LETS_ENCRYPT.into(),
            acme_enabled: true,
            acme_skip_staging: false,
            dns: Dns::default(),
            node_down_after: "10s".into(),
            store_quota: "256MiB".into(),
            blob_quota: "8GiB".into(),
            log_quota: "1GiB".into(),
            log_retention: "14d".into(),
            log_export: None,
            mesh_cidr: "10.243.0.0/16".into(),
            hostname: None,
            http_addr: jaco_defaults::HTTP_ADDR.into(),
            https_addr: jaco_defaults::HTTPS_ADDR.into(),
            ipv6: None,
            docker_socket: jaco_defaults::DOCKER_SOCKET.into(),
            volume_group: None,
            acme_ca_root: None,
            acme_dns_hook: None,
            trusted_proxies: Vec::new(),
            access_log: "off".into(),
            access_log_query: false,
            metrics_addr: jaco_defaults::METRICS_ADDR.into(),
            public_names: Vec::new(),
            allowed_binds: Vec::new(),
            resources: Default::default(),
            default_monitor: "10s".into(),
        }
    }
}

impl Default for Dns {
    fn default() -> Self {
        Dns {
            port: 653,
            forwarders: Vec::new(),
            forwarder_timeout: humantime::format_duration(FORWARDER_TIMEOUT).to_string(),
        }
    }
}

/// Parses the file. An empty file yields the defaults.
pub(super) fn read(text: &str) -> Result<File, Vec<String>> {
    if jaco_defaults::sets_no_key(text) {
        return Ok(File::default());
    }
    serde_saphyr::from_str(text).map_err(|error| vec![error.to_string()])
}

/// Returns the default path of the configuration file.
pub(crate) fn default_path() -> &'static Path {
    Path::new(jaco_defaults::CONFIG_FILE)
}
