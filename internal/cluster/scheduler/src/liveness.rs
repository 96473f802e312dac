//! Decides which nodes are unreachable or down, and which have recovered.
//!
//! The leader uses only its own monotonic clock and the time since each node's last heartbeat. A new leader has no
//! sessions (heartbeat streams from the nodes) yet, so it grants every node a full timeout, counted from the time by
//! which the nodes could have connected to it.
//!
//! The previous leader is an exception. This node was its follower, and has sent it Raft messages since the election.
//! It therefore knows how long the previous leader has been unresponsive, even without a session.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{Actor, Node, NodeId, NodeSchedulability, NodeState, NodeStatus, ShortOutages};

#[cfg(test)]
mod tests;

/// Time without a heartbeat after which a node is unreachable: three heartbeat intervals.
pub const UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Time that nodes need to connect to a new leader, including jitter.
pub const RECONNECT_PERIOD: Duration = Duration::from_secs(2);

/// Maximum time before the election that counts toward the previous leader's unresponsiveness. An election takes about
/// a second. During a longer gap, this node may have been disconnected itself.
const MAX_PRE_ELECTION_GAP: Duration = Duration::from_secs(3);

/// The leader's view of its sessions with the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sessions {
    /// How long this node has been the leader.
    pub leading_for: Duration,
    /// The time since each node's last heartbeat. Nodes that this leader has not heard from yet are absent.
    pub unresponsive_for: BTreeMap<NodeId, Duration>,
    /// The previous leader, and the time since its last message, either as leader or in response to this leader.
    pub previous_leader: Option<(NodeId, Duration)>,
    /// The leader's wall clock. A view's time is that of its last entry, which may be the one that marked the node as
    /// down.
    pub wall_ms: u64,
}

/// Returns the transactions that update the state of nodes that have become unresponsive or have recovered. `leader` is
/// this node, which needs no session.
pub fn evaluate_liveness(view: &View, term: u64, leader: NodeId, sessions: &Sessions) -> Vec<Transaction> {
    let Some(cluster) = view.cluster() else { return Vec::new() };
    let down_after = cluster.node_down_after();
    view.list::<Node>()
        .filter_map(|node| {
            let status = view.get::<NodeStatus>(&node.id.to_string())?;
            // Evaluate the leader too, because its record may still say `down` from before its election.
            let since_heartbeat =
                if node.id == leader { Some(Duration::ZERO) } else { sessions.unresponsive_for.get(&node.id).copied() };
            let has_reported = view.get::<NodeSchedulability>(&node.id.to_string()).is_some();
            let previous_leader = sessions.previous_leader.filter(|(previous_leader, _)| *previous_leader == node.id);
            let since_predecessor_message = previous_leader.map(|(_, gap)| gap);
            let gap = LastContact {
                since_heartbeat,
                since_predecessor_message,
                leading_for: sessions.leading_for,
                has_reported,
            };
            let target_state = new_state(status.state, &gap, down_after)?;
            Some(state_transaction(view, term, sessions.wall_ms, node, status, target_state))
        })
        .collect()
}

/// Everything that the leader knows about how long a node has been unresponsive.
struct LastContact {
    /// The time since the node's last heartbeat, or `None` if this leader has not heard from it yet.
    since_heartbeat: Option<Duration>,
    /// If the node is the previous leader: the time since its last message.
    since_predecessor_message: Option<Duration>,
    /// How long this node has been the leader.
    leading_for: Duration,
    /// Whether the node has reported its state at least once since it joined.
    has_reported: bool,
}

impl LastContact {
    /// Returns how long the node has definitely been unresponsive.
    fn unresponsive_time(&self) -> Duration {
        let without_session = || self.leading_for.saturating_sub(RECONNECT_PERIOD);
        match (self.since_heartbeat, self.since_predecessor_message) {
            (Some(gap), _) => gap,
            // Wait until `UNREACHABLE_TIMEOUT` after the election, because the previous leader may still be connecting
            // to this one.
            (None, Some(gap)) if self.leading_for >= UNREACHABLE_TIMEOUT => {
                gap.min(self.leading_for.saturating_add(MAX_PRE_ELECTION_GAP)).max(without_session())
            }
            (None, Some(_) | None) => without_session(),
        }
    }
}

/// Returns the state that a node transitions to from `state`, or `None` if it is unchanged.
fn new_state(state: NodeState, gap: &LastContact, down_after: Duration) -> Option<NodeState> {
    let since_heartbeat = gap.since_heartbeat;
    let timed_out_state = match gap.unresponsive_time() {
        gap if gap >= down_after => Some(NodeState::Down),
        gap if gap >= UNREACHABLE_TIMEOUT => Some(NodeState::Unreachable),
        _ => None,
    };
    match (state, timed_out_state) {
        // A node that has never reported has no replicas to lose. `remove_never_reported` removes it later.
        (NodeState::Joining, Some(_)) if since_heartbeat.is_none() && !gap.has_reported => None,
        (NodeState::Down, _) if since_heartbeat.is_some_and(|gap| gap < UNREACHABLE_TIMEOUT) => {
            Some(NodeState::Joining)
        }
        // A node stays down until it sends a heartbeat. A new leader's grace period does not bring it back.
        (NodeState::Down, _) => None,
        (NodeState::Unreachable, None) if since_heartbeat.is_some() => Some(NodeState::Joining),
        (NodeState::Unreachable, Some(NodeState::Down)) => Some(NodeState::Down),
        (NodeState::Unreachable, Some(_) | None) => None,
        (
            NodeState::Joining
            | NodeState::Ready
            | NodeState::IsolationUnavailable
            | NodeState::DrainTimeout
            | NodeState::Draining,
            timed_out_state,
        ) => timed_out_state,
    }
}

/// Writes a node's new state. A recovered node is `joining` until it reports that it has stopped the replicas that were
/// rescheduled elsewhere.
fn state_transaction(
    view: &View,
    term: u64,
    now_ms: u64,
    node: &Node,
    status: &NodeStatus,
    target_state: NodeState,
) -> Transaction {
    let id = node.id;
    let key = id.to_string();
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term).check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
    let has_returned =
        target_state == NodeState::Joining && view.cluster().is_some_and(|cluster| cluster.has_rollouts());
    // A node that was down may merely have rebooted, so its outage does not count as a short one. If it had a recent
    // short outage, however, an unreliable link is the more likely cause.
    let counts_as_outage = status.state == NodeState::Unreachable || status.short_silences.has_recent(now_ms);
    let short_outages = match (has_returned, counts_as_outage) {
        (true, true) => status.short_silences.incremented(now_ms),
        (true, false) => ShortOutages::uncounted(now_ms),
        (false, _) => status.short_silences,
    };
    transaction.put(NodeStatus { state: target_state, short_silences: short_outages, ..status.clone() });
    let is_schedulable = view.get::<NodeSchedulability>(&key).is_some_and(|record| record.schedulable);
    if is_schedulable {
        transaction.put(NodeSchedulability { id, schedulable: false });
    }
    let hostname = [("hostname", node.hostname.to_string())];
    match (status.state, target_state) {
        (_, NodeState::Down) => drop(transaction.audit("node_down", hostname)),
        (NodeState::Down, _) => drop(transaction.audit("node_recovered", hostname)),
        (_, _) => {}
    }
    transaction
}
