//! Connects to the data plane, which serves the last known routes while the rest of the daemon starts.

use std::sync::Arc;

use anyhow::Context;
use jaco_controlplane::Encryption;
use jaco_data_plane::{Channels, DataPlane};
use jaco_ingress::RouteFeed;
use jaco_network::ResolverLink;
use jaco_types::NodeId;

use crate::certificates::NodeKey;
use crate::daemon::parts::Frontend;
use crate::daemon::process::Process;
use crate::data_plane::{self, listeners};
use crate::trust::Trust;
use crate::{dashboard_site, failed_requests};

pub(super) async fn start(process: &Process, node: NodeId, trust: Option<&Trust>) -> anyhow::Result<Frontend> {
    let Process { config, sockets, .. } = process;
    let routes = Arc::new(RouteFeed::new(
        config.data_dir.join("ingress/cache/routes.json"),
        trust.map(|trust| trust.seal_key.clone()),
        trust.map(|trust| Arc::new(NodeKey(Encryption::new(node, trust.seal_key.clone()))) as _),
    ));
    let (failures, failed_requests) = failed_requests::queue();
    let (dashboard, dashboard_requests) = dashboard_site::queue();
    let (resolver, logging) = (ResolverLink::default(), Arc::clone(&process.logging));
    let log = process.logging.data_plane_writer();
    let channels = Channels {
        sockets: Arc::clone(sockets),
        routes: routes.tables(),
        resolver: resolver.clone(),
        failed_requests: failures,
        dashboard,
        log_level: Box::new(move || logging.level()),
        log: Box::new(log),
    };
    let data_plane = Arc::new(DataPlane::new(data_plane::directory(config), channels));
    // Any `jaco` command starts the daemon, so ports 80 and 443 are bound only once the node is part of a cluster.
    let serves_ipv6 = trust.map(|trust| config.ipv6.unwrap_or(trust.record.serves_ipv6));
    if let Some(serves_ipv6) = serves_ipv6 {
        data_plane.adopt_sockets().await.context("cannot attach to the running data plane")?;
        listeners::bind_http(sockets, config, serves_ipv6)?;
    } else {
        data_plane::stop(config).await?;
        sockets.close_all();
        crate::listeners::check_ingress_ports(config)?;
    }
    let gateway = Arc::new(listeners::gateway(sockets)?);
    let connection = match serves_ipv6 {
        Some(serves_ipv6) => Some(Arc::new(data_plane::connect(&data_plane, config, node, serves_ipv6).await?)),
        None => None,
    };
    Ok(Frontend { data_plane, connection, routes, resolver, failed_requests, dashboard_requests, gateway })
}
