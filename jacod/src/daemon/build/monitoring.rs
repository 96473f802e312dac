//! Builds the problem detector and the metrics.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use jaco_problems::ProblemDetector;
use jaco_sandboxes::Sandboxes;

use super::node::NodeParts;
use crate::daemon::parts::Monitoring;
use crate::metrics::{ApplyDuration, CommitLatency, Metrics, Revocations, Sources};
use crate::node_health::NodeSources;

pub(super) fn build(node: &NodeParts, sandboxes: Option<Sandboxes>, commits: CommitLatency) -> Monitoring {
    let NodeParts { base, frontend, data, workload, control_plane } = node;
    let (node_health, sampled) = tokio::sync::watch::channel(Default::default());
    let sources = Arc::new(NodeSources {
        sampled,
        runtime: Arc::clone(&workload.runtime),
        logs: data.logs.clone(),
        sandboxes,
        node_store: base.node_store.clone(),
        peers: base.peers.clone(),
    });
    let detector =
        Arc::new(ProblemDetector::new(base.node, base.config.hostname.clone(), Arc::clone(&base.clock), sources));
    let applies = ApplyDuration::new();
    let revocations = Revocations::new();
    let ready = Arc::new(AtomicBool::new(false));
    let images = Arc::clone(&data.images);
    let metrics = Arc::new(Metrics::new(Sources {
        node: base.node,
        node_store: base.node_store.clone(),
        scheduling: control_plane.scheduling.clone(),
        runtime: Arc::clone(&workload.runtime),
        data_plane: Arc::clone(&frontend.data_plane),
        detector: Arc::clone(&detector),
        free_bytes: Box::new(move || images.free_bytes()),
        supervisor: base.supervisor.clone(),
        commits,
        applies: applies.clone(),
        revocations: revocations.clone(),
        ready: Arc::clone(&ready),
        version: base.config.version.clone(),
    }));
    Monitoring { node_health, detector, metrics, applies, revocations, ready }
}
