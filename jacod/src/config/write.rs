//! Serializes a [`Config`] as the contents of a `jacod.yaml`.

use jaco_ingress::AccessLogTarget;

use super::Config;
use super::file::{Dns, File};
use super::log_export::LogExport;

/// Serializes a configuration as an equivalent file.
pub(super) fn to_yaml(config: &Config) -> String {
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
        volume_group: config.volume_group.clone(),
        acme_ca_root: config.acme_ca_root.clone(),
        acme_dns_hook: config.acme_dns_hook.clone(),
        trusted_proxies: config.trusted_proxies.iter().map(ToString::to_string).collect(),
        access_log: match config.access_log.as_ref().map(|log| &log.target) {
            None => "off".to_owned(),
            Some(AccessLogTarget::Stdout) => "journal".to_owned(),
            Some(AccessLogTarget::File(file)) => file.display().to_string(),
        },
        access_log_query: config.access_log.as_ref().is_some_and(|log| log.with_query),
        metrics_addr: config.metrics_addr.to_string(),
        public_names: config.public_names.iter().map(ToString::to_string).collect(),
        allowed_binds: config.allowed_binds.iter().cloned().collect(),
        resources: config.resources.clone(),
        default_monitor: humantime::format_duration(config.default_monitor).to_string(),
    };
    // A struct of plain values always serializes; an empty string would only mean "all defaults".
    serde_saphyr::to_string(&file).unwrap_or_default()
}
