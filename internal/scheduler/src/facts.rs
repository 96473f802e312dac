//! Describes what a plan needs beside the view: the time, the capacity of nodes, and the leases of exclusive replicas.
//!
//! These facts are only in the leader's memory, and never stored.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::View;
use jaco_types::{DeploymentRevision, NodeId, Placement, ReplicaDesired, ServiceSpec};

/// Facts of one planning pass. By default no node has a limit, and no exclusive replica moves off a silent node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Facts {
    /// The time of this pass on the leader's boot-time clock. The scheduler reads no clock itself.
    pub now: Duration,
    /// The capacity of the nodes. A node that is missing here has no limit.
    pub capacity: BTreeMap<NodeId, Capacity>,
    /// The leases of the nodes; `None` while nothing is known about them.
    pub leases: Option<Leases>,
}

/// What a node can reserve for replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Capacity {
    /// Billionths of a core.
    pub nano_cpus: u64,
    /// Bytes.
    pub memory: u64,
}

/// The leases that the leader has given, on the clock of [`Facts::now`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leases {
    /// When this leader was elected. The leader before it may have given a lease to any node until then.
    pub elected: Duration,
    /// When this leader last gave a lease, by node. It must have every node that got one in this term, also removed
    /// nodes.
    pub leased_at: BTreeMap<NodeId, Duration>,
    /// The cluster's values.
    pub terms: LeaseTerms,
}

/// The cluster's values for leases and fencing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaseTerms {
    /// L: how long a node may run exclusive containers after it sent a heartbeat that was answered.
    pub lease: Duration,
    /// The longest G. When the lease has ended a container has its own stop grace to end, but not more than this.
    pub grace: Duration,
}

impl Default for LeaseTerms {
    /// A lease of 6 s outlasts an election and the reconnects after it. A grace of 30 s is the most for which a
    /// replacement should have to wait. With the engine's default grace of 10 s, W is 17.2 s.
    fn default() -> Self {
        LeaseTerms { lease: Duration::from_secs(6), grace: Duration::from_secs(30) }
    }
}

impl LeaseTerms {
    /// W = (L + G) × 1.01 + 1 s: how long after the leader's last answer a container may still run on a silent node.
    ///
    /// G is `stop_within`, or the longest G when that is shorter or `stop_within` is not known. The hundredth is for
    /// clocks that run at different speeds.
    pub fn wait(&self, stop_within: Option<Duration>) -> Duration {
        let grace = stop_within.map_or(self.grace, |stop_within| stop_within.min(self.grace));
        let sum = self.lease.saturating_add(grace);
        sum.saturating_add(sum / 100).saturating_add(Duration::from_nanos(100)).saturating_add(Duration::from_secs(1))
    }
}

/// The share of its node's capacity that a replica reserves.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Need {
    nano_cpus: u64,
    memory: u64,
}

impl Need {
    /// The reservations in the service's settings. Where one is missing, the limit counts for a packed service, so that
    /// its replicas fill a node up to their limits.
    pub(crate) fn of(service: &ServiceSpec) -> Self {
        let declared = &service.container.resources;
        let (cpu_limit, memory_limit) = match service.placement {
            Placement::Pack => (declared.nano_cpus, declared.memory),
            Placement::Spread | Placement::Hosts(_) | Placement::Global => (None, None),
        };
        Need {
            nano_cpus: declared.reserved_nano_cpus.or(cpu_limit).unwrap_or(0),
            memory: declared.memory_reservation.or(memory_limit).unwrap_or(0),
        }
    }

    /// The need of `count` replicas.
    pub(crate) fn times(self, count: u32) -> Self {
        let count = u64::from(count);
        Need { nano_cpus: self.nano_cpus.saturating_mul(count), memory: self.memory.saturating_mul(count) }
    }

    /// The sum of two needs.
    pub(crate) fn plus(self, other: Need) -> Self {
        Need {
            nano_cpus: self.nano_cpus.saturating_add(other.nano_cpus),
            memory: self.memory.saturating_add(other.memory),
        }
    }

    /// The need of a desired replica, by the revision that it is to run; nothing when that revision is missing.
    pub(crate) fn of_replica(view: &View, replica: &ReplicaDesired) -> Self {
        let key = DeploymentRevision::key_of(&replica.deployment, replica.revision);
        let revision = view.get::<DeploymentRevision>(&key);
        let service = revision.and_then(|revision| revision.spec.services.get(&replica.service));
        service.map(Need::of).unwrap_or_default()
    }
}

/// The load of a node: all its desired replicas, of all deployments.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) replicas: usize,
    nano_cpus: u64,
    memory: u64,
}

impl Load {
    pub(crate) fn add(&mut self, need: Need) {
        self.replicas += 1;
        self.nano_cpus = self.nano_cpus.saturating_add(need.nano_cpus);
        self.memory = self.memory.saturating_add(need.memory);
    }

    pub(crate) fn remove(&mut self, need: Need) {
        self.replicas = self.replicas.saturating_sub(1);
        self.nano_cpus = self.nano_cpus.saturating_sub(need.nano_cpus);
        self.memory = self.memory.saturating_sub(need.memory);
    }

    /// Whether one more replica fits. A replica that reserves nothing always does.
    pub(crate) fn fits(&self, need: Need, capacity: Option<&Capacity>) -> bool {
        let Some(capacity) = capacity else { return true };
        let fits = |used: u64, needed: u64, all: u64| needed == 0 || used.saturating_add(needed) <= all;
        fits(self.nano_cpus, need.nano_cpus, capacity.nano_cpus) && fits(self.memory, need.memory, capacity.memory)
    }
}

/// A resource that replicas reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Resource {
    Memory,
    Cpus,
}

impl Resource {
    /// The word of the compose file.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Resource::Memory => "memory",
            Resource::Cpus => "cpus",
        }
    }
}

/// A resource of which a replica needs more than any of some nodes has left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Lack {
    pub(crate) resource: Resource,
    /// The amount that a replica needs.
    pub(crate) wanted: String,
    /// The amount that the largest of the nodes has, free or not.
    pub(crate) largest: String,
    /// The replica would not fit on the largest node even if that were empty.
    pub(crate) never_fits: bool,
}

impl Lack {
    /// Finds the resource. `None` when no resource is short on all nodes: some may lack memory, the others processors.
    pub(crate) fn find(need: Need, nodes: &[(Load, Capacity)]) -> Option<Self> {
        let lack = |resource, wanted: u64, amounts: fn(&(Load, Capacity)) -> (u64, u64), shown: fn(u64) -> String| {
            let largest = nodes.iter().map(|node| amounts(node).1).max()?;
            let is_short = |node| matches!(amounts(node), (used, all) if used.saturating_add(wanted) > all);
            (wanted > 0 && nodes.iter().all(is_short)).then(|| Lack {
                resource,
                wanted: shown(wanted),
                largest: shown(largest),
                never_fits: wanted > largest,
            })
        };
        let memory = lack(Resource::Memory, need.memory, |(load, capacity)| (load.memory, capacity.memory), mebibytes);
        let cpus = lack(Resource::Cpus, need.nano_cpus, |(load, capacity)| (load.nano_cpus, capacity.nano_cpus), cores);
        match (memory, cpus) {
            (Some(memory), Some(cpus)) if cpus.never_fits && !memory.never_fits => Some(cpus),
            (Some(lack), _) | (None, Some(lack)) => Some(lack),
            (None, None) => None,
        }
    }
}

/// Always in the same unit, so that two amounts can be compared at a glance.
fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes >> 20)
}

fn cores(nano_cpus: u64) -> String {
    // A node has at most some hundred cores, so the rounding error of the float is far below a billionth.
    format!("{}", nano_cpus as f64 / 1e9)
}
