//! Derives the [`Advice`] for a node from the cluster state. Performs no I/O.

use jaco_state::View;
use jaco_types::{NodeId, NodeOperation, NodeStatus, Pair};

use crate::protocol::Advice;

/// Returns the node that has the other copy.
pub(crate) fn peer_of(pair: Pair, node: NodeId) -> NodeId {
    if pair.primary.node == node { pair.standby.node } else { pair.primary.node }
}

pub(crate) fn advice(view: &View, pair: Pair, node: NodeId) -> Advice {
    let peer = peer_of(pair, node);
    let status = |node: NodeId| view.get::<NodeStatus>(&node.to_string());
    let is_draining = |node: NodeId| view.get::<NodeOperation>(&node.to_string()).is_some();
    let can_receive = |node: NodeId| status(node).is_some_and(NodeStatus::is_healthy) && !is_draining(node);
    Advice {
        // A removed node has no status.
        is_peer_down: status(peer).is_none_or(NodeStatus::is_unresponsive),
        should_hand_over: is_draining(node) && can_receive(peer),
        should_take_over: status(peer).is_some_and(NodeStatus::is_being_evicted) && can_receive(node),
        replacement: None,
    }
}
