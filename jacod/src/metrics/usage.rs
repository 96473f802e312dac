//! Encodes the resource usage of this node and its containers.

use jaco_controlplane::HostSampler;
use jaco_runtime::{NodeUsage, Usage};
use jaco_state::View;
use jaco_types::{NodeId, ReplicaObserved};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;

use super::{Labels, gauges};

type UsageMetric = (&'static str, &'static str, fn(&Usage) -> f64);

const USAGE_METRICS: [UsageMetric; 5] = [
    ("cpus_used", "CPUs in use", |usage| usage.cpus),
    ("memory_bytes", "Memory in use, excluding caches", |usage| usage.memory_bytes as f64),
    ("memory_limit_bytes", "Memory limit", |usage| usage.memory_limit_bytes as f64),
    ("received_bytes_per_second", "Network bytes received per second", |usage| usage.received_per_second as f64),
    ("sent_bytes_per_second", "Network bytes sent per second", |usage| usage.sent_per_second as f64),
];

/// One measurement.
#[derive(Debug)]
pub(super) struct UsageCollector {
    node: Vec<(Labels, Usage)>,
    containers: Vec<(Labels, Usage)>,
    restarts: Vec<(Labels, f64)>,
}

impl UsageCollector {
    pub(super) fn new(usage: &NodeUsage, view: &View, local_node: NodeId) -> Self {
        let node = usage.host.into_iter().map(|usage| (Vec::new(), usage)).collect();
        let mut containers = Vec::new();
        let mut restarts = Vec::new();
        for replica in view.on_node::<ReplicaObserved>(local_node) {
            let labels = vec![
                ("deployment", replica.deployment.to_string()),
                ("service", replica.service.to_string()),
                ("replica", replica.id.to_string()),
            ];
            restarts.push((labels.clone(), replica.restart_count.into()));
            containers.extend(usage.replicas.get(&replica.id).map(|usage| (labels, *usage)));
        }
        UsageCollector { node, containers, restarts }
    }
}

impl Collector for UsageCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        for (subject, series) in [("node", &self.node), ("container", &self.containers)] {
            for (name, help, value) in USAGE_METRICS {
                let values = series.iter().map(|(labels, usage)| (labels.clone(), value(usage)));
                gauges(&mut encoder, &format!("{subject}_{name}"), help, values)?;
            }
        }
        let cpus = [(Vec::new(), HostSampler::capacity().0 as f64 / 1e9)];
        gauges(&mut encoder, "node_cpus", "Number of CPUs on this node", cpus.into_iter())?;
        gauges(
            &mut encoder,
            "container_restarts",
            "Restarts since the container was created",
            self.restarts.iter().cloned(),
        )
    }
}
