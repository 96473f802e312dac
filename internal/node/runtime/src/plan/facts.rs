//! Defines the node-local inputs of a plan, which are not part of the cluster state.
//!
//! A *plan* decides the next *step* for each replica on this node, such as creating or starting its container.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::ReplicaId;

use super::Signals;
use crate::engine::Container;
use crate::lease::ExclusivePermits;
use crate::now::Now;

/// The state of this node that is not in the cluster state.
#[derive(Debug, Clone, Copy)]
pub struct Facts<'a> {
    /// The current time.
    pub now: Now,
    /// Whether the local cluster state has caught up with the leader since this process started.
    pub caught_up: bool,
    /// Whether the containers were watched continuously since the last plan. If not, an exited container does not count
    /// as a failure.
    pub was_watched: bool,
    /// Whether this node is currently committing replica status reports. If so, the reports in the cluster state may be
    /// about to change.
    pub is_reporting: bool,
    /// The node's permission to run exclusive replicas.
    pub permits: &'a ExclusivePermits,
    /// This cluster's containers on this node, by ID.
    pub containers: &'a BTreeMap<String, Container>,
    /// The signals that Docker has sent to those containers.
    pub signals: &'a Signals,
    /// The replicas with a step in progress.
    pub busy: &'a BTreeSet<ReplicaId>,
    /// IDs of containers that are being stopped and removed, and so cannot be reused for a replica.
    pub retiring: &'a BTreeSet<String>,
    /// Volumes that are being copied. No container may run on them.
    pub locked_volumes: &'a BTreeSet<String>,
    /// Replicas whose containers a backup has paused, or is about to pause, to copy their volumes. Their steps are
    /// deferred.
    pub frozen: &'a BTreeSet<ReplicaId>,
    /// The wall clock time at which the host booted or Docker came back up. A container that exited earlier may have
    /// been stopped by a shutdown.
    pub engine_since_ms: u64,
    /// The monotonic time at which the host began shutting down. From then on, containers are only stopped.
    pub shutdown_since_ms: Option<u64>,
    /// The duration of a rollout's health verification for a service with no health check and no `monitor`.
    pub default_monitor: std::time::Duration,
}

impl Facts<'_> {
    pub(super) fn is_on_locked_volume(&self, container: &Container) -> bool {
        container.mounts_any(self.locked_volumes)
    }
}
