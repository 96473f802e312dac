//! Finds the node on which containers can use a replicated volume. See [`crate::replication`].

use jaco_state::View;
use jaco_types::NodeId;

/// Returns the node to which a volume binds all replicas that mount it. An ordinary volume binds each one separately.
pub(crate) fn bound_node(view: &View, volume: &str) -> Option<NodeId> {
    let record = view.replicated(volume)?;
    if record.holds_data() {
        return Some(record.pair.primary.node);
    }
    // `node drain --force` may still abandon the plain volume.
    let is_forced = |node: &NodeId| view.get(&node.to_string()).is_some_and(|op: &jaco_types::NodeOperation| op.force);
    plain_node(view, volume).filter(|node| !is_forced(node))
}

/// Returns the nodes with a current copy of a plain volume.
pub(crate) fn plain_nodes(view: &View, volume: &str) -> Vec<NodeId> {
    let current = view.copies_of(volume).filter(|copy| !copy.is_superseded());
    current.filter(|copy| copy.is_written || !copy.writers.is_empty()).map(|copy| copy.node).collect()
}

/// Returns the node whose plain volume is being replicated.
pub(crate) fn plain_node(view: &View, volume: &str) -> Option<NodeId> {
    let in_use = Vec::from_iter(view.copies_of(volume).filter(|copy| !copy.writers.is_empty()).map(|copy| copy.node));
    match (&in_use[..], &plain_nodes(view, volume)[..]) {
        ([node], _) | ([], [node]) => Some(*node),
        _ => None,
    }
}
