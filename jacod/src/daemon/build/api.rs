//! Builds the API on top of all other components.

use std::sync::Arc;

use jaco_api::{Api, Limits};

use crate::config::Config;
use crate::consensus::ClusterConsensus;
use crate::containers::LocalContainers;
use crate::daemon::parts::Parts;
use crate::diagnostics::NodeDiagnostics;
use crate::logging::Logging;
use crate::network::LocalNetwork;

pub(super) fn build(parts: &Parts, logging: &Arc<Logging>) -> Api {
    let Parts { base, control_plane, workload, data, monitoring, .. } = parts;
    let cluster = parts.cluster.as_ref();
    Api::new(jaco_api::Parts {
        store: Arc::clone(&base.store),
        deployments: control_plane.deployments.clone(),
        consensus: Arc::new(consensus(parts)),
        diagnostics: Arc::new(diagnostics(parts, logging)),
        network: Arc::new(network(parts)),
        other_nodes: Arc::new(base.peers.clone()),
        containers: Arc::new(LocalContainers { runtime: Arc::clone(&workload.runtime) }),
        volumes: workload.volumes.clone(),
        logs: data.logs.clone(),
        history: Arc::clone(&data.history),
        builder: Arc::clone(&data.builder),
        problem_detector: Arc::clone(&monitoring.detector),
        enrollment: cluster.map(|cluster| cluster.enrollment.clone()),
        backups: cluster.map(|cluster| cluster.backups.clone()),
        alerts: cluster.map(|cluster| cluster.alerts.clone()),
        failover: cluster.map(|cluster| cluster.failover.clone()),
        git: cluster.map(|cluster| Arc::clone(&cluster.git)),
        sso: cluster.map(|cluster| Arc::clone(&cluster.sso)),
        sandboxes: cluster.map(|cluster| cluster.sandboxes.clone()),
        // The blob and image stores always exist, but the API exposes them only in a cluster.
        blobs: cluster.is_some().then(|| Arc::clone(&data.blobs)),
        images: cluster.is_some().then(|| Arc::clone(&data.images)),
        limits: Limits::default(),
        reserved_ports: reserved_ports(&base.config),
        node: base.node,
        hostname: base.config.hostname.clone(),
        version: base.config.version.clone(),
    })
}

fn consensus(Parts { base, control_plane, .. }: &Parts) -> ClusterConsensus {
    ClusterConsensus {
        node: base.node,
        node_store: base.node_store.clone(),
        config: base.config.clone(),
        clock: Arc::clone(&base.clock),
        sessions: control_plane.sessions.clone(),
        rebuild: base.rebuild.clone(),
        removed: base.removed.clone(),
        bootstraps: Default::default(),
    }
}

fn diagnostics(Parts { base, monitoring, .. }: &Parts, logging: &Arc<Logging>) -> NodeDiagnostics {
    NodeDiagnostics {
        config: base.config.clone(),
        node_store: base.node_store.clone(),
        metrics: Arc::clone(&monitoring.metrics),
        applies: monitoring.applies.clone(),
        logging: Arc::clone(logging),
        supervisor: base.supervisor.clone(),
        clock: Arc::clone(&base.clock),
    }
}

fn network(Parts { base, workload, frontend, .. }: &Parts) -> LocalNetwork {
    LocalNetwork {
        discovery: Arc::clone(&workload.discovery),
        data_plane: Arc::clone(&frontend.data_plane),
        store: Arc::clone(&base.store),
        node: base.node,
    }
}

/// Returns the daemon's own ports, which no deployment may publish.
fn reserved_ports(config: &Config) -> Vec<u16> {
    [config.listen_addr, config.cluster_addr, config.http_addr, config.https_addr, config.metrics_addr]
        .iter()
        .map(std::net::SocketAddr::port)
        .chain([config.wg_port, config.dns_port])
        .collect()
}
