//! Validates the keys of `jacod.yaml` and builds a [`Config`] from them.
//!
//! Every check runs even if another has failed, so that the operator sees all errors at once. A value whose check
//! failed is `None` or an empty placeholder.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::Ipv4Net;
use jaco_certificates::check_setting;
use jaco_types::{AcmeSettings, ClusterMeta, Hostname};

use super::address::{Addresses, PreviousAddress, resolve};
use super::file::{FORWARDER_TIMEOUT, File, NODE_STATUS_INTERVAL};
use super::values::{
    access_log, address_range, check_resources, duration, duration_or_default, host_address, local_address, log_level,
    network, not_53, pool, port, public_names, quota, socket_address,
};
use super::{Config, HostEnvironment, binds};

/// Returns the configuration, or every error in the file.
pub(super) fn check(file: File, environment: &HostEnvironment) -> Result<Config, Vec<String>> {
    let mut problems = Problems::default();
    match file.into_config(environment, &mut problems) {
        Some(config) if problems.0.is_empty() => Ok(config),
        Some(_) | None => Err(problems.0),
    }
}

/// Collects errors, each with its key, so that all are reported at once.
#[derive(Default)]
struct Problems(Vec<String>);

impl Problems {
    fn add(&mut self, key: &str, problem: impl std::fmt::Display) {
        self.0.push(format!("{key}: {problem}"));
    }

    fn record<T>(&mut self, key: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|problem| self.add(key, problem)).ok()
    }
}

/// The daemon's listen addresses and ports.
struct Listeners {
    /// As in the file, where the host may be unspecified.
    node: Option<Addresses>,
    http: Option<SocketAddr>,
    https: Option<SocketAddr>,
    metrics: Option<SocketAddr>,
    wg_port: Option<u16>,
    dns_port: Option<u16>,
}

/// The cluster's address ranges.
struct Networks {
    pool: Option<Ipv4Net>,
    mesh: Option<Ipv4Net>,
}

/// The intervals, timeouts and quotas.
struct Limits {
    node_status_interval: Option<Duration>,
    node_down_after: Option<Duration>,
    store_quota: Option<u64>,
    blob_quota: Option<u64>,
    log_quota: Option<u64>,
    log_retention: Option<Duration>,
}

impl File {
    fn into_config(self, environment: &HostEnvironment, problems: &mut Problems) -> Option<Config> {
        let listeners = self.check_listeners(problems);
        let level_text = environment.log_override.as_deref().unwrap_or(&self.log_level);
        let log_level = problems.record("log_level", log_level(level_text));
        let networks = self.check_networks(problems);
        let limits = self.check_limits(problems);
        let log_export = self.log_export.as_ref().and_then(|export| problems.record("log_export", export.check()));
        let dns_forwarder_timeout = self.check_forwarder_timeout(problems);
        let dns_forwarders = self.check_forwarders(networks.pool, problems);
        let protected_paths = [&self.data_dir, &self.docker_socket, &self.unix_socket];
        let allowed_binds = problems.record("allowed_binds", binds::check(&self.allowed_binds, &protected_paths));
        problems.record("resources", check_resources(&self.resources));
        let default_monitor = self.check_default_monitor(problems);
        let acme = self.check_acme(problems);
        let proxies = self.trusted_proxies.iter();
        let trusted_proxies =
            proxies.filter_map(|text| problems.record("trusted_proxies", address_range(text))).collect();
        let access_log = problems.record("access_log", access_log(&self.access_log, self.access_log_query));
        let hostname_text = self.hostname.as_deref().unwrap_or(&environment.system_hostname);
        let hostname = problems.record("hostname", Hostname::new(hostname_text).map_err(|error| error.to_string()));
        let public_names = problems.record("public_names", public_names(&self.public_names));
        let bound = listeners.node.and_then(|configured| {
            problems.record(
                "listen_addr",
                resolve(configured, &environment.interfaces, PreviousAddress::read(&self.data_dir)),
            )
        });
        let advertise_ip =
            self.advertise_ip.as_deref().and_then(|text| problems.record("advertise_ip", host_address(text)));
        Some(Config {
            data_dir: self.data_dir,
            listen_addr: bound?.listen,
            cluster_addr: bound?.cluster,
            is_address_auto_selected: listeners.node?.are_unspecified(),
            advertise_ip,
            public_names: public_names?,
            unix_socket: self.unix_socket,
            wg_port: listeners.wg_port?,
            log_level: log_level?,
            ipam_pool: networks.pool?,
            mesh_cidr: networks.mesh?,
            node_status_interval: limits.node_status_interval?,
            acme,
            acme_ca_root: self.acme_ca_root,
            acme_dns_hook: self.acme_dns_hook,
            trusted_proxies,
            access_log: access_log?,
            mesh_offload: self.mesh_offload,
            dns_port: listeners.dns_port?,
            dns_forwarders,
            dns_forwarder_timeout: dns_forwarder_timeout?,
            node_down_after: limits.node_down_after?,
            store_quota: limits.store_quota?,
            blob_quota: limits.blob_quota?,
            log_quota: limits.log_quota?,
            log_retention: limits.log_retention?,
            log_export,
            hostname: hostname?,
            http_addr: listeners.http?,
            https_addr: listeners.https?,
            ipv6: self.ipv6,
            docker_socket: self.docker_socket,
            volume_group: self.volume_group,
            allowed_binds: allowed_binds?,
            resources: self.resources,
            default_monitor: default_monitor?,
            metrics_addr: listeners.metrics?,
            feature_level: jaco_consensus::FEATURE_LEVEL,
            version: crate::VERSION.to_owned(),
            certificate_validity: jaco_controlplane::NODE_CERTIFICATE_VALIDITY,
        })
    }

    fn check_listeners(&self, problems: &mut Problems) -> Listeners {
        let listen = problems.record("listen_addr", socket_address(&self.listen_addr));
        let cluster = problems.record("cluster_addr", socket_address(&self.cluster_addr));
        let http = problems.record("http_addr", socket_address(&self.http_addr));
        let https = problems.record("https_addr", socket_address(&self.https_addr));
        let metrics = problems.record("metrics_addr", local_address(&self.metrics_addr));
        self.check_paths(problems);
        let node = listen.zip(cluster).map(|(listen, cluster)| Addresses { listen, cluster });
        if node.is_some_and(|node| node.listen == node.cluster) {
            problems.add("cluster_addr", "must differ from listen_addr; use another port");
        }
        let wg_port = problems.record("wg_port", port(self.wg_port));
        let dns_port = problems.record("dns.port", port(self.dns.port).and_then(not_53));
        Listeners { node, http, https, metrics, wg_port, dns_port }
    }

    fn check_paths(&self, problems: &mut Problems) {
        let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "+_.-".contains(letter);
        let is_name = |name: &&String| name.starts_with(char::is_alphanumeric) && name.chars().all(is_allowed);
        if let Some(name) = self.volume_group.as_ref().filter(|name| !is_name(name)) {
            problems.add("volume_group", format!("{name:?} is not the name of an LVM volume group; see `vgs`"));
        }
        for (key, path) in
            [("data_dir", &self.data_dir), ("unix_socket", &self.unix_socket), ("docker_socket", &self.docker_socket)]
        {
            if !path.is_absolute() {
                problems.add(key, format!("{:?} is not an absolute path", path.display().to_string()));
            }
        }
    }

    fn check_networks(&self, problems: &mut Problems) -> Networks {
        let pool = problems.record("ipam_pool", pool(&self.ipam_pool));
        let mesh = problems.record("mesh_cidr", network(&self.mesh_cidr));
        if let (Some(pool), Some(mesh)) = (pool, mesh)
            && (pool.contains(&mesh.network()) || mesh.contains(&pool.network()))
        {
            problems.add("mesh_cidr", format!("{mesh} overlaps ipam_pool {pool}"));
        }
        Networks { pool, mesh }
    }

    fn check_limits(&self, problems: &mut Problems) -> Limits {
        let seconds = Duration::from_secs;
        let interval = duration_or_default(&self.node_status_interval, NODE_STATUS_INTERVAL, seconds(5), seconds(300));
        let down_after =
            duration(&self.node_down_after, *ClusterMeta::NODE_DOWN_AFTER.start(), *ClusterMeta::NODE_DOWN_AFTER.end());
        let retention = duration(&self.log_retention, Duration::from_hours(24), Duration::from_hours(24 * 1000));
        Limits {
            node_status_interval: problems.record("node_status_interval", interval),
            node_down_after: problems.record("node_down_after", down_after),
            store_quota: problems.record("store_quota", quota(&self.store_quota, 16)),
            blob_quota: problems.record("blob_quota", quota(&self.blob_quota, 4096)),
            log_quota: problems.record("log_quota", quota(&self.log_quota, 64)),
            log_retention: problems.record("log_retention", retention),
        }
    }

    fn check_forwarder_timeout(&self, problems: &mut Problems) -> Option<Duration> {
        let max = Duration::from_secs(60);
        let timeout = duration_or_default(&self.dns.forwarder_timeout, FORWARDER_TIMEOUT, Duration::ZERO, max);
        problems.record("dns.forwarder_timeout", timeout)
    }

    fn check_default_monitor(&self, problems: &mut Problems) -> Option<Duration> {
        let monitor = humantime::parse_duration(&self.default_monitor);
        problems.record("default_monitor", monitor.map_err(|_| "must be a duration such as 10s".to_owned()))
    }

    fn check_acme(&self, problems: &mut Problems) -> AcmeSettings {
        if self.acme_dns_hook.as_ref().is_some_and(|hook| !hook.is_absolute()) {
            problems.add("acme_dns_hook", "must be an absolute path");
        }
        let read =
            |path: &PathBuf| std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()));
        let root =
            self.acme_ca_root.as_ref().and_then(|path| problems.record("acme_ca_root", read(path))).unwrap_or_default();
        let mut checked = |key, value: &str| problems.record(key, check_setting(key, value)).unwrap_or_default();
        AcmeSettings {
            enabled: self.acme_enabled,
            ca: checked("acme_ca", &self.acme_ca),
            ca_root: checked("acme_ca_root", &root),
            email: checked("acme_email", &self.acme_email),
            skip_staging: self.acme_skip_staging,
            ..AcmeSettings::default()
        }
    }

    fn check_forwarders(&self, pool: Option<Ipv4Net>, problems: &mut Problems) -> Vec<SocketAddr> {
        let mut forwarders = Vec::new();
        for text in &self.dns.forwarders {
            let address =
                text.parse::<SocketAddr>().ok().or_else(|| text.parse::<IpAddr>().ok().map(|ip| (ip, 53).into()));
            match address {
                None => {
                    problems.add("dns.forwarders", format!("{text:?} is not in the form `address` or `address:port`"))
                }
                Some(address) if address.ip() == IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11)) => {
                    problems.add(
                        "dns.forwarders",
                        "127.0.0.11 is Docker's embedded DNS server, which exists only inside containers",
                    );
                }
                Some(address) if in_pool(address.ip(), pool) => {
                    problems.add(
                        "dns.forwarders",
                        format!("{} is inside ipam_pool, so the cluster would forward queries to itself", address.ip()),
                    );
                }
                Some(address) => forwarders.push(address),
            }
        }
        forwarders
    }
}

fn in_pool(address: IpAddr, pool: Option<Ipv4Net>) -> bool {
    match (address, pool) {
        (IpAddr::V4(address), Some(pool)) => pool.contains(&address),
        (IpAddr::V4(_) | IpAddr::V6(_), _) => false,
    }
}
