//! Decides when to evict replicas from a node that sends heartbeats but cannot serve traffic, because it cannot run
//! containers or is unreachable over the WireGuard mesh. `service/evictions.rs` reschedules them.
//!
//! An eviction must never be worse than the fault. The fault must therefore persist and affect only a minority of
//! nodes, and nodes are evicted one at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{Actor, EVICTED_DETAIL, Node, NodeId, NodeStatus};

/// Minimum time between two evictions. It limits needless evictions during a fault that is spreading through the
/// cluster, because evictions stop once half of the nodes are affected.
const EVICTION_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for Docker to recover, as a multiple of `node_down_after`. A Docker restart takes 10 s to stop the
/// containers, plus startup time.
const ENGINE_TIMEOUT_FACTOR: u32 = 2;
/// How long a node must be able to serve traffic before its eviction ends. After a restart, a daemon takes over 10 s to
/// notice that its mesh traffic is still blocked, and looks healthy until then.
const RECOVERY_PERIOD: Duration = Duration::from_secs(20);
const EVICTED_MESSAGE: &str = "replicas are being rescheduled to other nodes where possible";

/// The leader's in-memory state for nodes that cannot serve traffic. Times are on the leader's own clock.
#[derive(Debug, Default)]
pub struct Evictions {
    term: u64,
    failing_since: BTreeMap<NodeId, Duration>,
    /// The evicted nodes that can serve traffic again.
    serving_since: BTreeMap<NodeId, Duration>,
    /// The node and time of the last proposed eviction. A rejected proposal is retried immediately.
    last_eviction: Option<(NodeId, Duration)>,
}

impl Evictions {
    /// Returns the transactions that start or end evictions. `now` is the time since this leader's election.
    pub fn evaluate(&mut self, view: &View, term: u64, now: Duration) -> Vec<Transaction> {
        let Some(cluster) = view.cluster().filter(|cluster| cluster.has_conditions()) else { return Vec::new() };
        if term != self.term {
            *self = Evictions { term, ..Evictions::default() };
        }
        let responsive = view.list::<NodeStatus>().filter(|status| !status.is_unresponsive());
        let (serving, failing): (Vec<_>, Vec<_>) = responsive.partition(|status| status.conditions().can_serve());
        let since = |status: &NodeStatus| self.failing_since.get(&status.id).copied().unwrap_or(now);
        // Time during a widespread fault does not count. Otherwise, the last node to recover would be evicted.
        let is_minority_failing = serving.len() > failing.len();
        let counted = failing.iter().filter(|_| is_minority_failing);
        self.failing_since = counted.map(|status| (status.id, since(status))).collect();

        let since = |status: &NodeStatus| self.serving_since.get(&status.id).copied().unwrap_or(now);
        let recovering = serving.iter().filter(|status| status.is_evicted());
        self.serving_since = recovering.map(|status| (status.id, since(status))).collect();
        let recovered = serving.iter().filter(|status| {
            self.serving_since.get(&status.id).is_some_and(|since| now.saturating_sub(*since) >= RECOVERY_PERIOD)
        });
        let mut transactions = Vec::from_iter(recovered.map(|status| set_evicted(view, term, status, false)));
        let is_overdue = |status: &&&NodeStatus| {
            let timeout =
                cluster.node_down_after() * if status.conditions().can_run { 1 } else { ENGINE_TIMEOUT_FACTOR };
            self.failing_since.get(&status.id).is_some_and(|since| now.saturating_sub(*since) >= timeout)
        };
        if let Some(status) = failing.iter().filter(|status| !status.is_evicted()).find(is_overdue)
            && self
                .last_eviction
                .is_none_or(|(node, at)| node == status.id || now.saturating_sub(at) >= EVICTION_INTERVAL)
        {
            self.last_eviction = Some((status.id, now));
            transactions.push(set_evicted(view, term, status, true));
        }
        transactions
    }
}

fn set_evicted(view: &View, term: u64, status: &NodeStatus, is_evicted: bool) -> Transaction {
    let key = status.id.to_string();
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term).check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
    let mut status = status.clone();
    if is_evicted {
        status.details.insert(EVICTED_DETAIL.to_owned(), EVICTED_MESSAGE.to_owned());
        transaction.audit("node_evicted", view.get::<Node>(&key).map(|node| ("hostname", node.hostname.to_string())));
    } else {
        status.details.remove(EVICTED_DETAIL);
        // Count the eviction as an outage. Repeated outages mark the node as unstable, so the scheduler does not move
        // replicas back to it to even out a service's spread.
        status.short_silences = status.short_silences.incremented(view.now_ms());
    }
    transaction.put(status);
    transaction
}
