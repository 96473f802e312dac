//! Reads the keys of `jacod.yaml` as text, and applies the rules that make a [`Config`] of them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use ipnet::Ipv4Net;
use jaco_certificates::{LETS_ENCRYPT, check_setting};
use jaco_types::{AcmeSettings, ClusterMeta, Hostname};
use serde::{Deserialize, Serialize};

use super::address::public_address;
use super::log_export::LogExport;
use super::values::{
    access_log, address_range, duration, duration_or_default, host_address, local_address, network, not_53, pool, port,
    public_names, quota, socket_address,
};
use super::{Config, Earlier, Interface, LogLevel, Surroundings, binds, choose_address};

/// The defaults of two keys, which a value of zero also means.
pub(super) const NODE_STATUS_INTERVAL: Duration = Duration::from_secs(30);
pub(super) const FORWARDER_TIMEOUT: Duration = Duration::from_secs(2);

/// The keys of `jacod.yaml`.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct File {
    data_dir: PathBuf,
    listen_addr: String,
    cluster_addr: String,
    advertise_ip: Option<String>,
    unix_socket: PathBuf,
    wg_port: u32,
    mesh_offload: bool,
    log_level: String,
    ipam_pool: String,
    node_status_interval: String,
    acme_email: String,
    acme_ca: String,
    acme_enabled: bool,
    acme_skip_staging: bool,
    dns: Dns,
    node_down_after: String,
    store_quota: String,
    blob_quota: String,
    log_quota: String,
    log_retention: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    log_export: Option<LogExport>,
    mesh_cidr: String,
    hostname: Option<String>,
    http_addr: String,
    https_addr: String,
    ipv6: Option<bool>,
    docker_socket: PathBuf,
    acme_ca_root: Option<PathBuf>,
    acme_dns_hook: Option<PathBuf>,
    trusted_proxies: Vec<String>,
    access_log: String,
    access_log_query: bool,
    metrics_addr: String,
    public_names: Vec<String>,
    allowed_binds: Vec<String>,
    resources: jaco_types::Amounts,
    default_monitor: String,
}

/// The `dns` section.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
struct Dns {
    port: u32,
    forwarders: Vec<String>,
    forwarder_timeout: String,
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

/// Reads the text; an empty one is all defaults.
pub(super) fn read(text: &str) -> Result<File, Vec<String>> {
    if jaco_defaults::sets_no_key(text) {
        return Ok(File::default());
    }
    serde_saphyr::from_str(text).map_err(|error| vec![error.to_string()])
}

/// Writes a configuration as a file that means the same.
pub(super) fn write(config: &Config) -> String {
    let file = File {
        data_dir: config.data_dir.clone(),
        listen_addr: config.listen_addr.to_string(),
        cluster_addr: config.cluster_addr.to_string(),
        advertise_ip: config.advertise_ip.map(|address| address.to_string()),
        unix_socket: config.unix_socket.clone(),
        wg_port: u32::from(config.wg_port),
        mesh_offload: config.mesh_offload,
        log_level: config.log_level.as_str().to_owned(),
        ipam_pool: config.ipam_pool.to_string(),
        node_status_interval: humantime::format_duration(config.node_status_interval).to_string(),
        acme_email: config.acme.email.clone(),
        acme_ca: config.acme.ca.clone(),
        acme_enabled: config.acme.enabled,
        acme_skip_staging: config.acme.skip_staging,
        dns: Dns {
            port: config.dns_port.into(),
            forwarders: config.dns_forwarders.iter().map(ToString::to_string).collect(),
            forwarder_timeout: humantime::format_duration(config.dns_forwarder_timeout).to_string(),
        },
        node_down_after: humantime::format_duration(config.node_down_after).to_string(),
        store_quota: format!("{}MiB", config.store_quota >> 20),
        blob_quota: format!("{}MiB", config.blob_quota >> 20),
        log_quota: format!("{}MiB", config.log_quota >> 20),
        log_retention: humantime::format_duration(config.log_retention).to_string(),
        log_export: config.log_export.as_ref().map(LogExport::from),
        mesh_cidr: config.mesh_cidr.to_string(),
        hostname: Some(config.hostname.to_string()),
        http_addr: config.http_addr.to_string(),
        https_addr: config.https_addr.to_string(),
        ipv6: config.ipv6,
        docker_socket: config.docker_socket.clone(),
        acme_ca_root: config.acme_ca_root.clone(),
        acme_dns_hook: config.acme_dns_hook.clone(),
        trusted_proxies: config.trusted_proxies.iter().map(ToString::to_string).collect(),
        access_log: match config.access_log.as_ref().map(|log| &log.file) {
            None => "off".to_owned(),
            Some(None) => "journal".to_owned(),
            Some(Some(file)) => file.display().to_string(),
        },
        access_log_query: config.access_log.as_ref().is_some_and(|log| log.with_query),
        metrics_addr: config.metrics_addr.to_string(),
        public_names: config.public_names.iter().map(ToString::to_string).collect(),
        allowed_binds: config.allowed_binds.iter().cloned().collect(),
        resources: config.resources.clone(),
        default_monitor: humantime::format_duration(config.default_monitor).to_string(),
    };
    // A struct of plain values always serialises; an empty text would only mean "all defaults".
    serde_saphyr::to_string(&file).unwrap_or_default()
}

/// Collects problems, each with its key, so that all are reported at once.
#[derive(Default)]
struct Problems(Vec<String>);

impl Problems {
    fn add(&mut self, key: &str, problem: impl std::fmt::Display) {
        self.0.push(format!("{key}: {problem}"));
    }

    fn keep<T>(&mut self, key: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|problem| self.add(key, problem)).ok()
    }
}

impl File {
    /// Applies every rule.
    pub(super) fn check(self, surroundings: &Surroundings) -> Result<Config, Vec<String>> {
        let mut problems = Problems::default();
        let listen = problems.keep("listen_addr", socket_address(&self.listen_addr));
        let cluster = problems.keep("cluster_addr", socket_address(&self.cluster_addr));
        let http_addr = problems.keep("http_addr", socket_address(&self.http_addr));
        let https_addr = problems.keep("https_addr", socket_address(&self.https_addr));
        let metrics_addr = problems.keep("metrics_addr", local_address(&self.metrics_addr));
        for (key, path) in
            [("data_dir", &self.data_dir), ("unix_socket", &self.unix_socket), ("docker_socket", &self.docker_socket)]
        {
            if !path.is_absolute() {
                problems.add(key, format!("{:?} is not an absolute path", path.display().to_string()));
            }
        }
        if let (Some(listen), Some(cluster)) = (listen, cluster)
            && listen == cluster
        {
            problems.add("cluster_addr", "it is the same as listen_addr; give it another port");
        }
        let wg_port = problems.keep("wg_port", port(self.wg_port));
        let dns_port = problems.keep("dns.port", port(self.dns.port).and_then(not_53)).unwrap_or_default();
        let level_text = surroundings.log_override.as_deref().unwrap_or(&self.log_level);
        let log_level = problems.keep(
            "log_level",
            LogLevel::parse(&level_text.to_ascii_lowercase())
                .ok_or_else(|| format!("{level_text:?} is none of debug, info, warn, error")),
        );
        let ipam_pool = problems.keep("ipam_pool", pool(&self.ipam_pool));
        let mesh_cidr = problems.keep("mesh_cidr", network(&self.mesh_cidr));
        if let (Some(pool), Some(mesh)) = (ipam_pool, mesh_cidr)
            && (pool.contains(&mesh.network()) || mesh.contains(&pool.network()))
        {
            problems.add("mesh_cidr", format!("{mesh} overlaps ipam_pool {pool}"));
        }
        let node_status_interval = problems.keep(
            "node_status_interval",
            duration_or_default(
                &self.node_status_interval,
                NODE_STATUS_INTERVAL,
                Duration::from_secs(5),
                Duration::from_secs(300),
            ),
        );
        let node_down_after = problems.keep(
            "node_down_after",
            duration(&self.node_down_after, *ClusterMeta::NODE_DOWN_AFTER.start(), *ClusterMeta::NODE_DOWN_AFTER.end()),
        );
        let store_quota = problems.keep("store_quota", quota(&self.store_quota, 16));
        let blob_quota = problems.keep("blob_quota", quota(&self.blob_quota, 4096));
        let log_quota = problems.keep("log_quota", quota(&self.log_quota, 64));
        let log_retention = duration(&self.log_retention, Duration::from_hours(24), Duration::from_hours(24 * 1000));
        let log_retention = problems.keep("log_retention", log_retention);
        let log_export = self.log_export.as_ref().and_then(|export| problems.keep("log_export", export.check()));
        let forwarder_timeout = problems.keep(
            "dns.forwarder_timeout",
            duration_or_default(
                &self.dns.forwarder_timeout,
                FORWARDER_TIMEOUT,
                Duration::ZERO,
                Duration::from_secs(60),
            ),
        );
        let dns_forwarders = self.check_forwarders(ipam_pool, &mut problems);
        let kept = [&self.data_dir, &self.docker_socket, &self.unix_socket];
        let allowed_binds = binds::check(&self.allowed_binds, &kept);
        let allowed_binds = problems.keep("allowed_binds", allowed_binds).unwrap_or_default();
        problems.keep("resources", super::values::check_resources(&self.resources));
        let default_monitor =
            humantime::parse_duration(&self.default_monitor).map_err(|_| "it is a duration such as 10s".to_owned());
        let default_monitor = problems.keep("default_monitor", default_monitor).unwrap_or_default();
        let acme = self.check_acme(&mut problems);
        let trusted_proxies = self
            .trusted_proxies
            .iter()
            .filter_map(|text| problems.keep("trusted_proxies", address_range(text)))
            .collect();
        let access_log = problems.keep("access_log", access_log(&self.access_log, self.access_log_query)).flatten();
        let hostname_text = self.hostname.as_deref().unwrap_or(&surroundings.system_hostname);
        let hostname = problems.keep("hostname", Hostname::new(hostname_text).map_err(|error| error.to_string()));
        let public_names = problems.keep("public_names", public_names(&self.public_names));
        let addresses = listen.zip(cluster).and_then(|(listen, cluster)| {
            problems.keep("listen_addr", resolve(listen, cluster, surroundings, Earlier::read(&self.data_dir)))
        });
        let is_address_chosen = [listen, cluster].iter().flatten().all(|address| address.ip().is_unspecified());
        let advertise_ip =
            self.advertise_ip.as_deref().and_then(|text| problems.keep("advertise_ip", host_address(text)));
        let (
            Some(http_addr),
            Some(https_addr),
            Some(metrics_addr),
            Some(wg_port),
            Some(log_level),
            Some(ipam_pool),
            Some(mesh_cidr),
            Some(node_status_interval),
            Some(node_down_after),
            Some(store_quota),
            Some(blob_quota),
            Some(log_quota),
            Some(log_retention),
            Some(dns_forwarder_timeout),
            Some(hostname),
            Some((listen_addr, cluster_addr)),
            Some(public_names),
            true,
        ) = (
            http_addr,
            https_addr,
            metrics_addr,
            wg_port,
            log_level,
            ipam_pool,
            mesh_cidr,
            node_status_interval,
            node_down_after,
            store_quota,
            blob_quota,
            log_quota,
            log_retention,
            forwarder_timeout,
            hostname,
            addresses,
            public_names,
            problems.0.is_empty(),
        )
        else {
            return Err(problems.0);
        };
        Ok(Config {
            data_dir: self.data_dir,
            listen_addr,
            cluster_addr,
            is_address_chosen,
            advertise_ip,
            public_names,
            unix_socket: self.unix_socket,
            wg_port,
            log_level,
            ipam_pool,
            mesh_cidr,
            node_status_interval,
            acme,
            acme_ca_root: self.acme_ca_root,
            acme_dns_hook: self.acme_dns_hook,
            trusted_proxies,
            access_log,
            mesh_offload: self.mesh_offload,
            dns_port,
            dns_forwarders,
            dns_forwarder_timeout,
            node_down_after,
            store_quota,
            blob_quota,
            log_quota,
            log_retention,
            log_export,
            hostname,
            http_addr,
            https_addr,
            ipv6: self.ipv6,
            docker_socket: self.docker_socket,
            allowed_binds,
            resources: self.resources,
            default_monitor,
            metrics_addr,
            feature_level: jaco_consensus::FEATURE_LEVEL,
            version: crate::VERSION.to_owned(),
            certificate_validity: jaco_controlplane::NODE_CERTIFICATE_VALIDITY,
        })
    }

    fn check_acme(&self, problems: &mut Problems) -> AcmeSettings {
        if self.acme_dns_hook.as_ref().is_some_and(|hook| !hook.is_absolute()) {
            problems.add("acme_dns_hook", "it is not an absolute path");
        }
        let read =
            |path: &PathBuf| std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()));
        let root =
            self.acme_ca_root.as_ref().and_then(|path| problems.keep("acme_ca_root", read(path))).unwrap_or_default();
        let mut checked = |key, value: &str| problems.keep(key, check_setting(key, value)).unwrap_or_default();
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
                None => problems.add("dns.forwarders", format!("{text:?} is not `address` or `address:port`")),
                Some(address) if address.ip() == IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11)) => {
                    problems.add(
                        "dns.forwarders",
                        "127.0.0.11 is the engine's resolver inside containers, not one of this host",
                    );
                }
                Some(address) if in_pool(address.ip(), pool) => {
                    problems.add(
                        "dns.forwarders",
                        format!("{} is inside ipam_pool: the cluster would ask itself", address.ip()),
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

/// Replaces an unspecified host by the address that was found. The node also reports these two addresses to the other nodes.
fn resolve(
    listen: SocketAddr,
    cluster: SocketAddr,
    surroundings: &Surroundings,
    earlier: Earlier,
) -> Result<(SocketAddr, SocketAddr), String> {
    let explicit = [listen, cluster].into_iter().map(|address| address.ip()).find(|ip| !ip.is_unspecified());
    let chosen = match explicit {
        Some(address) => address,
        None => choose_address(&surroundings.interfaces, earlier)
            .map(IpAddr::V4)
            .ok_or_else(|| no_private_address(surroundings, listen.port(), cluster.port()))?,
    };
    let fill =
        |address: SocketAddr| if address.ip().is_unspecified() { (chosen, address.port()).into() } else { address };
    Ok((fill(listen), fill(cluster)))
}

/// The advice for a machine without a private address. If there is a public one, it has the lines that use it.
fn no_private_address(surroundings: &Surroundings, listen: u16, cluster: u16) -> String {
    let Some(Interface { name, address }) = public_address(&surroundings.interfaces) else {
        return "no private address found on this machine to bind and advertise; \
                set listen_addr and cluster_addr to one"
            .to_owned();
    };
    format!(
        "this machine has no private address for the other nodes, only the public one {address} ({name}). To use it, \
         write these two lines into the file:\nlisten_addr: {address}:{listen}\ncluster_addr: {address}:{cluster}"
    )
}

/// The path of the file, unless another one is given.
pub(crate) fn default_path() -> &'static Path {
    Path::new(jaco_defaults::CONFIG_FILE)
}
