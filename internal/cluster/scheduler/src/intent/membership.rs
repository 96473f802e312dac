//! Turns requests to drain, remove and cordon nodes into transactions.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    Hostname, Node, NodeOperation, NodeOperationKind, NodeSchedulability, NodeState, NodeStatus, UserError,
};

use crate::error::NodeError;
use crate::node_operations::{assigned_replicas, check_drain, check_stopped_data, end_drain};

/// Requests that a node be drained, or drained and removed. A repeated request continues the operation in progress. It
/// may add `force` or turn a drain into a removal.
///
/// Errors: `node_not_found`; `conflict` when removing the last node; `drain_no_placement` if replicas cannot be
/// rescheduled, unless `force` is set.
pub fn request_node_operation(
    view: &View,
    hostname: &Hostname,
    kind: NodeOperationKind,
    force: bool,
    now_ms: u64,
    actor: &str,
) -> Result<Transaction, UserError> {
    let (mut transaction, operation) = plan_operation(view, find_node(view, hostname)?, (kind, force), now_ms, actor)?;
    transaction.put(operation);
    Ok(transaction)
}

/// Requests the drain that precedes a reboot. An operator's earlier drain continues as it is.
pub(crate) fn request_reboot_drain(view: &View, node: &Node, actor: &str) -> Result<Transaction, UserError> {
    let (mut transaction, operation) =
        plan_operation(view, node, (NodeOperationKind::Drain, false), view.now_ms(), actor)?;
    let is_reboot = view.get::<NodeOperation>(&node.id.to_string()).is_none_or(|existing| existing.is_reboot);
    transaction.put(NodeOperation { is_reboot, ..operation });
    Ok(transaction)
}

/// Returns the operation, and the transaction that the caller adds it to.
fn plan_operation(
    view: &View,
    node: &Node,
    (kind, force): (NodeOperationKind, bool),
    now_ms: u64,
    actor: &str,
) -> Result<(Transaction, NodeOperation), UserError> {
    let key = node.id.to_string();
    let mut transaction = Transaction::new(actor);
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    transaction.check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    if kind == NodeOperationKind::Remove {
        check_node_remains(view, node, &mut transaction)?;
    }
    // A removal that has timed out was reported as failed, so a drain replaces it instead of resuming it.
    let existing = view.get::<NodeOperation>(&key).filter(|existing| !existing.timed_out || existing.kind <= kind);
    if !force && existing.is_none_or(|existing| existing.timed_out || existing.kind < kind) {
        crate::replication::check_node_operation(view, node.id, kind)?;
    }
    // A repeated operation was validated when it was first requested. A drain that becomes a removal is validated
    // again.
    if kind == NodeOperationKind::Remove && existing.is_none_or(|existing| existing.timed_out || existing.kind < kind) {
        check_drain(view, node, force)?;
        if !force {
            check_stopped_data(view, node)?;
        }
    }
    let is_repeated =
        existing.is_some_and(|existing| !existing.timed_out && existing.kind >= kind && (existing.force || !force));
    if !is_repeated {
        let removes = (kind == NodeOperationKind::Remove).to_string();
        let payload = [("hostname", node.hostname.to_string()), ("remove", removes), ("forced", force.to_string())];
        transaction.audit("node_drain", payload);
    }
    let replicas = assigned_replicas(view, node.id);
    let operation = match existing {
        Some(existing) => NodeOperation {
            kind: existing.kind.max(kind),
            // A forced drain leaves the data on the node, so it does not imply consent to a forced removal.
            force: force || (existing.force && existing.kind >= kind),
            timed_out: false,
            is_reboot: false,
            requested_by: if is_repeated { existing.requested_by.clone() } else { actor.to_owned() },
            requested_at_ms: if existing.timed_out { now_ms } else { existing.requested_at_ms },
            replicas: existing.replicas.iter().cloned().collect::<BTreeSet<_>>().union(&replicas).cloned().collect(),
            ..existing.clone()
        },
        None => NodeOperation {
            node: node.id,
            kind,
            force,
            requested_by: actor.to_owned(),
            requested_at_ms: now_ms,
            replicas: replicas.into_iter().collect(),
            migrated: Vec::new(),
            dropped: Vec::new(),
            timed_out: false,
            is_reboot: false,
        },
    };
    // A node without this record has never reported its status. Do not create the record, so that
    // `remove_never_reported` can still release the node's name.
    if view.get::<NodeSchedulability>(&key).is_some() {
        transaction.put(NodeSchedulability { id: node.id, schedulable: false });
    }
    if let Some(status) = view.get::<NodeStatus>(&key) {
        let state = match status.state {
            NodeState::Unreachable | NodeState::Down | NodeState::Joining => status.state,
            NodeState::Ready | NodeState::IsolationUnavailable | NodeState::DrainTimeout | NodeState::Draining => {
                NodeState::Draining
            }
        };
        transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
        transaction.put(NodeStatus { state, ..status.clone() });
    }
    Ok((transaction, operation))
}

/// Rejects the removal or demotion of the last manager. The transaction checks that another one remains, because that
/// one could be removed concurrently.
pub(super) fn check_node_remains(view: &View, node: &Node, transaction: &mut Transaction) -> Result<(), NodeError> {
    let is_removed = |other: &Node| {
        let operation = view.get::<NodeOperation>(&other.id.to_string());
        operation.is_some_and(|operation| operation.kind == NodeOperationKind::Remove && !operation.timed_out)
    };
    let Some(remaining) = view.managers().find(|other| other.id != node.id && !other.is_demoting && !is_removed(other))
    else {
        let hostname = node.hostname.clone();
        let has_workers = view.list::<Node>().any(|other| !other.is_manager() || other.is_demoting);
        return Err(if has_workers { NodeError::LastManager(hostname) } else { NodeError::LastNode(hostname) });
    };
    let key = remaining.id.to_string();
    transaction.check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    Ok(())
}

/// Stops scheduling new replicas on a node, and leaves its current replicas in place.
///
/// Errors: `node_not_found`, `version_incompatible`.
pub fn cordon(view: &View, hostname: &Hostname, actor: &str) -> Result<Transaction, UserError> {
    super::rollouts::check_level(view)?;
    let node = find_node(view, hostname)?;
    let mut transaction = Transaction::new(actor);
    let key = node.id.to_string();
    transaction
        .check_unchanged::<Node>(key.as_str(), view.version::<Node>(&key))
        .put(Node { cordoned: true, ..node.clone() });
    // Placements check this record, so rewriting it invalidates any placement that was planned before the cordon.
    if let Some(record) = view.get::<NodeSchedulability>(&key) {
        transaction
            .check_unchanged::<NodeSchedulability>(key.as_str(), view.version::<NodeSchedulability>(&key))
            .put(record.clone());
    }
    transaction.audit("node_cordon", [("hostname", hostname.to_string())]);
    Ok(transaction)
}

/// Makes a node schedulable again after a cordon or a drain. Has no effect on a node in any other state.
///
/// Errors: `node_not_found`; `conflict` for a node that is being removed.
pub fn uncordon(view: &View, hostname: &Hostname, actor: &str) -> Result<Transaction, UserError> {
    let node = find_node(view, hostname)?;
    let key = node.id.to_string();
    let mut transaction = Transaction::new(actor);
    let operation = view.get::<NodeOperation>(&key);
    if node.cordoned || operation.is_some() {
        transaction.audit("node_uncordon", [("hostname", hostname.to_string())]);
    }
    if node.cordoned {
        transaction
            .check_unchanged::<Node>(key.as_str(), view.version::<Node>(&key))
            .put(Node { cordoned: false, ..node.clone() });
    }
    let Some(operation) = operation else { return Ok(transaction) };
    if operation.kind == NodeOperationKind::Remove && !operation.timed_out {
        return Err(NodeError::BeingRemoved(hostname.clone()).into());
    }
    end_drain(&mut transaction, view, node.id);
    Ok(transaction)
}

/// Returns the node with this name, ignoring case.
///
/// Errors: `node_not_found`.
pub fn find_node<'a>(view: &'a View, hostname: &Hostname) -> Result<&'a Node, UserError> {
    let is_named = |node: &&Node| node.hostname.as_str().eq_ignore_ascii_case(hostname.as_str());
    view.list::<Node>().find(is_named).ok_or_else(|| NodeError::NotFound(hostname.clone()).into())
}
