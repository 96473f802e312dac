//! Reports the state of the store and its Raft group, for `cluster status`, metrics and the membership control loop.

use std::collections::BTreeSet;
use std::time::Duration;

use jaco_types::{NodeId, StoreUsage};
use openraft::Instant;
use openraft::async_runtime::WatchReceiver;

use super::Inner;
use crate::log::LogUsage;
use crate::runtime::Runtime;

/// The state of the store and its Raft group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Index of the last applied entry.
    pub applied_index: u64,
    /// Index of the last log entry.
    pub last_index: u64,
    /// The current Raft term.
    pub term: u64,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// Whether Raft considers this node the leader. [`jaco_state::Store::leadership`] reports whether it may act as the
    /// leader.
    pub is_leader: bool,
    /// How long ago a quorum last confirmed this node as the leader. `None` if it is not the leader, or is not
    /// confirmed yet.
    pub since_quorum_ack: Option<Duration>,
    /// Voters.
    pub voters: Vec<NodeId>,
    /// Learners.
    pub learners: Vec<NodeId>,
    /// All voters and learners, sorted by node ID.
    pub members: Vec<MemberStatus>,
    /// Whether a membership change is in progress: it is not committed, or its second phase is still pending.
    pub is_changing_membership: bool,
    /// The target voters of a change of which only the first phase is committed. If the leader that started the change
    /// is gone, another change to these voters completes it.
    pub pending_voters: Option<Vec<NodeId>>,
    /// The index at which the newest snapshot ends.
    pub snapshot_index: Option<u64>,
    /// Log statistics.
    pub log: LogUsage,
    /// The store's size and quota.
    pub store: StoreUsage,
}

/// A voter or learner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The node ID.
    pub node_id: NodeId,
    /// The node's address in the Raft membership.
    pub address: String,
    /// Whether the node is a voter.
    pub voter: bool,
    /// The index up to which the node is known to have replicated the leader's log. Set only on the leader, after the
    /// node's first response.
    pub matched: Option<u64>,
    /// The number of entries that the node is missing. Set only on the leader.
    pub lag: Option<u64>,
    /// How long ago the node last responded. Set only on the leader.
    pub since_response: Option<Duration>,
}

pub(super) fn status<R: Runtime>(inner: &Inner<R>) -> Status {
    // Do everything that takes a lock before borrowing the metrics. Otherwise there would be a deadlock if Raft waits
    // to write new metrics in between.
    let view = inner.machine.hub.view();
    let applied_index = view.index();
    let store = inner.machine.quota_monitor.usage(&view);
    let snapshot_index = inner.machine.snapshot_index();
    let log = inner.log.usage();
    let metrics = inner.raft.metrics();
    let metrics = metrics.borrow_watched();
    let membership = metrics.membership_config.membership();
    let voter_ids: BTreeSet<u64> = membership.voter_ids().collect();
    let last_index = metrics.last_log_index.unwrap_or(0);
    let members: Vec<MemberStatus> = membership
        .nodes()
        .map(|(node, peer)| {
            let replicated = metrics.replication.as_ref().map(|replication| replication.get(node));
            let matched = replicated.flatten().and_then(|matched| matched.as_ref()).map(|id| id.index);
            let last_response =
                metrics.heartbeat.as_ref().and_then(|heartbeats| heartbeats.get(node)).and_then(Option::as_ref);
            MemberStatus {
                node_id: NodeId(*node),
                address: peer.address.clone(),
                voter: voter_ids.contains(node),
                matched,
                lag: replicated.map(|_| last_index.saturating_sub(matched.unwrap_or(0))),
                since_response: last_response.map(|at| at.elapsed()),
            }
        })
        .collect();
    let node_ids =
        |voter: bool| members.iter().filter(|member| member.voter == voter).map(|member| member.node_id).collect();
    let is_committed = metrics.membership_config == metrics.committed_membership_config;
    let joint = membership.get_joint_config();
    let target_voters = if is_committed && joint.len() > 1 { joint.last() } else { None };
    Status {
        applied_index,
        last_index,
        term: metrics.current_term,
        leader: metrics.current_leader.map(NodeId),
        is_leader: metrics.state.is_leader(),
        since_quorum_ack: metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed()),
        voters: node_ids(true),
        learners: node_ids(false),
        is_changing_membership: metrics.membership_config != metrics.committed_membership_config
            || membership.get_joint_config().len() > 1,
        pending_voters: target_voters.map(|voters| voters.iter().map(|voter| NodeId(*voter)).collect()),
        members,
        snapshot_index,
        log,
        store,
    }
}
