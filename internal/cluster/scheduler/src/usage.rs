//! Defines the usage metrics that nodes send with their heartbeats. They exist only in the leader's memory.

use std::collections::BTreeMap;

use jaco_types::{NodeId, ReplicaId};

/// The recent metrics of all nodes. Stale metrics are omitted.
#[derive(Debug, Clone, Default)]
pub struct Usage {
    /// The utilization of each node.
    pub nodes: BTreeMap<NodeId, Utilization>,
    /// The usage of replicas that belong to autoscaled services or run on busy nodes.
    pub replicas: BTreeMap<ReplicaId, ReplicaUsage>,
    /// The requests to autoscaled services, summed over all nodes, by [`jaco_types::service_key`].
    pub requests: BTreeMap<String, Requests>,
    /// The response counts of routes whose deployments changed recently, summed over all nodes, by domain and path.
    pub responses: BTreeMap<String, RouteResponseStats>,
}

/// A route's response counts in the minutes before its deployment's last apply or rollback, and since then.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs)]
pub struct RouteResponseStats {
    pub before: ResponseStats,
    pub since: ResponseStats,
}

/// Response counts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ResponseStats {
    /// Responses with any status.
    pub total: u64,
    /// Responses with a 5xx status.
    pub errors: u64,
}

impl ResponseStats {
    /// Adds the counts of another node.
    pub fn add(&mut self, total: u64, errors: u64) {
        (self.total, self.errors) = (self.total.saturating_add(total), self.errors.saturating_add(errors));
    }

    pub(crate) fn permille(self) -> u32 {
        (self.errors.saturating_mul(1000).checked_div(self.total).unwrap_or(0)).min(1000) as u32
    }
}

/// The fractions of a node's resources that are in use, from 0 to 1.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[allow(missing_docs)]
pub struct Utilization {
    pub cpu: f64,
    pub memory: f64,
}

impl Utilization {
    /// Returns the utilization of the busier resource.
    pub fn level(self) -> f64 {
        self.cpu.max(self.memory)
    }

    /// Returns this utilization plus `factor` times `other`.
    pub(crate) fn plus(self, factor: f64, other: Utilization) -> Utilization {
        Utilization { cpu: self.cpu + factor * other.cpu, memory: self.memory + factor * other.memory }
    }
}

/// A container's resource usage.
#[derive(Debug, Clone, Copy, Default)]
pub struct ReplicaUsage {
    /// CPU, in billionths of a core.
    pub nano_cpus: u64,
    /// Memory, in bytes.
    pub memory: u64,
}

/// The request load of a service.
#[derive(Debug, Clone, Copy, Default)]
pub struct Requests {
    /// The rate of recently completed requests.
    pub per_second: f64,
    /// The requests that are queued or being served, including WebSockets.
    pub in_flight: u64,
}
