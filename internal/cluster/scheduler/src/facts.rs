//! Defines the planning inputs other than the view of the cluster state: the time, node capacities, and the leases. A
//! lease is a node's time-limited permission to run exclusive replicas, which must never run twice.
//!
//! These inputs exist only in the leader's memory and are never stored.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_types::NodeId;

/// The inputs of one planning pass. By default, nodes have unlimited capacity and no exclusive replica leaves an
/// unresponsive node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The time of this pass on the leader's boot-time clock. The scheduler never reads a clock itself.
    pub now: Duration,
    /// The same time on the leader's wall clock, in milliseconds since the Unix epoch. Used for schedules and for
    /// timestamps that a later leader needs.
    pub wall_ms: u64,
    /// The capacity of nodes whose record does not list their resources yet. A node with neither has unlimited
    /// capacity.
    pub capacity: BTreeMap<NodeId, Capacity>,
    /// The node leases, or `None` while they are unknown.
    pub leases: Option<Leases>,
}

/// The resources that a node can reserve for replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// CPU, in billionths of a core.
    pub nano_cpus: u64,
    /// Memory, in bytes.
    pub memory: u64,
}

/// The leases that the leader has granted, on the clock of [`Facts::now`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leases {
    /// When this leader was elected. The previous leader may have granted a lease to any node until then.
    pub elected_at: Duration,
    /// When this leader last granted a lease to each node. Must include every node that received one in this term, even
    /// removed nodes.
    pub leased_at: BTreeMap<NodeId, Duration>,
    /// The cluster's lease settings.
    pub terms: LeaseTerms,
}

/// The cluster's settings for leases and fencing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTerms {
    /// L: how long a node may run exclusive containers after sending a heartbeat that the leader acknowledged.
    pub lease: Duration,
    /// The maximum stop grace period, G. After the lease expires, a container has its own stop grace period to exit,
    /// capped at this value.
    pub grace: Duration,
}

impl Default for LeaseTerms {
    /// A 6 s lease outlasts an election and the subsequent reconnects. A 30 s grace period is the longest that a
    /// replacement should have to wait. With Docker's default grace period of 10 s, the fencing delay is 17.2 s.
    fn default() -> Self {
        LeaseTerms { lease: Duration::from_secs(6), grace: Duration::from_secs(30) }
    }
}

impl LeaseTerms {
    /// Returns the fencing delay W = (L + G) × 1.01 + 1 s: how long a container may keep running on an unresponsive
    /// node after the leader's last response.
    ///
    /// G is `stop_within`, capped at the maximum G. If `stop_within` is unknown, G is the maximum. The extra 1% allows
    /// for clock drift.
    pub fn fencing_delay(&self, stop_within: Option<Duration>) -> Duration {
        let grace = stop_within.map_or(self.grace, |stop_within| stop_within.min(self.grace));
        let sum = self.lease.saturating_add(grace);
        sum.saturating_add(sum / 100).saturating_add(Duration::from_nanos(100)).saturating_add(Duration::from_secs(1))
    }
}

pub(crate) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
