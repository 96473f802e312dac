//! Derives the [`Advice`] for a node from the cluster state. Performs no I/O.

use jaco_state::View;
use jaco_types::{DISK_HUNG_DETAIL, NodeId, NodeOperation, NodeStatus, Pair, PairRequest, ReplicatedVolume};

use crate::protocol::Advice;

/// Returns the node that has the other copy.
pub(crate) fn peer_of(pair: Pair, node: NodeId) -> NodeId {
    if pair.primary.node == node { pair.standby.node } else { pair.primary.node }
}

pub(crate) fn advice(view: &View, record: &ReplicatedVolume, node: NodeId, cannot_serve: bool) -> Advice {
    let peer = peer_of(record.pair, node);
    let status = |node: NodeId| view.get::<NodeStatus>(&node.to_string());
    let is_draining = |node: NodeId| view.get::<NodeOperation>(&node.to_string()).is_some();
    let can_receive = |node: NodeId| status(node).is_some_and(NodeStatus::is_healthy) && !is_draining(node);
    let is_hung = |node: NodeId| status(node).is_some_and(|status| status.details.contains_key(DISK_HUNG_DETAIL));
    let replaces_evicted = status(peer).is_some_and(NodeStatus::is_being_evicted) && can_receive(node);
    let is_replacement = |node: &NodeId| !record.has_role(*node) && !record.diverged.contains(node);
    let (is_requested, replacement) = match record.request {
        Some(PairRequest::SwitchOver(to)) => (to == peer, None),
        Some(PairRequest::ReplaceStandby(with)) => (false, Some(with).filter(is_replacement)),
        None => (false, None),
    };
    Advice {
        // A removed node has no status.
        is_peer_down: status(peer).is_none_or(NodeStatus::is_unresponsive),
        is_peer_hung: is_hung(peer),
        should_hand_over: (is_requested || cannot_serve) && record.holds_data() && can_receive(peer),
        should_take_over: record.holds_data() && (replaces_evicted || (is_hung(peer) && !is_hung(node))),
        replacement,
    }
}
