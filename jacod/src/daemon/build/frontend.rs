//! Starts the ingress, on the sockets retained by systemd or by the previous cycle (the previous run of the daemon's
//! components).

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use jaco_controlplane::Encryption;
use jaco_ingress::{HttpListener, Ingress, Options, Scheme, StartError};
use jaco_types::NodeId;

use crate::certificates::NodeKey;
use crate::config::Config;
use crate::daemon::parts::Frontend;
use crate::daemon::process::Process;
use crate::trust::Trust;
use crate::{dashboard_site, failed_requests, ipv6, listeners, sandboxes, sockets};

pub(super) fn start(process: &mut Process, node: NodeId, trust: Option<&Trust>) -> anyhow::Result<Frontend> {
    let (failures, failed_requests) = failed_requests::queue();
    let (dashboard, dashboard_requests) = dashboard_site::queue();
    let gateway = Arc::new(sandboxes::gateway_listener()?);
    let options = Options {
        failed_requests: Some(failures),
        dashboard: Some(dashboard),
        gateway: Some(gateway.local_addr()?),
        trusted_proxies: process.config.trusted_proxies.clone(),
        access_log: process.config.access_log.clone(),
        decryptor: trust.map(|trust| Arc::new(NodeKey(Encryption::new(node, trust.seal_key.clone()))) as _),
        cache_key: trust.map(|trust| trust.seal_key.clone()),
        cache_file: Some(process.config.data_dir.join("ingress/cache/routes.json")),
        ..socket_options(process, trust)?
    };
    let ingress = Ingress::start(options).map_err(|error| with_setting(error, &process.config))?;
    for (scheme, retained) in [(Scheme::Http, &mut process.http), (Scheme::Https, &mut process.https)] {
        *retained = ingress.listeners(scheme)?.into_iter().map(TcpListener::from).collect();
        sockets::retain_http(scheme, retained);
    }
    Ok(Frontend { ingress: Arc::new(ingress), failed_requests, dashboard_requests, gateway })
}

/// Takes the retained sockets from the process, and returns options in which only the sockets are set.
fn socket_options(process: &mut Process, trust: Option<&Trust>) -> anyhow::Result<Options> {
    let config = &process.config;
    let has_cluster = trust.is_some();
    if !has_cluster && process.http.is_empty() {
        listeners::check_ingress_ports(config)?;
    }
    let serves_ipv6 = config.ipv6.unwrap_or_else(|| trust.is_some_and(|trust| trust.record.serves_ipv6));
    let listeners_for = |scheme, retained: &mut Vec<TcpListener>, address: SocketAddr| {
        let mut retained = std::mem::take(retained);
        if has_cluster {
            retained =
                sockets::close_stale_listeners(scheme, retained, &ipv6::matching_addresses(address, Some(serves_ipv6)));
            // Any `jaco` command starts the daemon, so ports 80 and 443 are bound only once the node is part of a
            // cluster.
            if retained.is_empty() {
                return vec![HttpListener::Bind(ipv6::listener_address(address, serves_ipv6))];
            }
        }
        retained.into_iter().map(HttpListener::Inherited).collect()
    };
    let http = listeners_for(Scheme::Http, &mut process.http, config.http_addr);
    let https = listeners_for(Scheme::Https, &mut process.https, config.https_addr);
    Ok(Options {
        https,
        ports: process.inherited.ports().into_iter().chain(process.ports.take()).collect(),
        port_address: ipv6::port_address(serves_ipv6),
        port_keeper: process.ports.clone(),
        ..Options::new(http)
    })
}

/// Annotates an error with the configuration key that the operator needs to check.
fn with_setting(error: StartError, config: &Config) -> anyhow::Error {
    let setting = match &error {
        StartError::Listen(Scheme::Http, _) | StartError::Thread(_) => format!("http_addr {}", config.http_addr),
        StartError::Listen(Scheme::Https, _) => format!("https_addr {}", config.https_addr),
        StartError::AccessLog(_) => "access_log (jaco.service can write to /var/log/jaco)".to_owned(),
    };
    anyhow::Error::new(error).context(setting)
}
