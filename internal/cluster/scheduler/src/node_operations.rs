//! Plans the steps of node drains and removals.
//!
//! The planner reschedules the replicas. This module records where they went, times out an operation that takes too
//! long, and deletes the records of a removed node. The deletion comes last, after the node's replicas have been
//! rescheduled and the node has left the Raft membership.
//!
//! An operation is stored as a record, so a new leader continues it. Only the time since the last progress is kept in
//! the leader's memory, and it restarts under a new leader.

mod drain;
mod removal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, Deployment, DeploymentRevision, MigratedReplica, Node, NodeId, NodeOperation, NodeOperationKind, NodeState,
    NodeStatus, Placement, ReplicaDesired, ReplicaId, ReplicaRole,
};

pub(crate) use drain::check_stopped_data;
pub use drain::{check_drain, has_vacated};
use removal::finish_removal;
pub use removal::remove_never_reported;

/// How long a drain or removal may go without rescheduling a replica. It then times out, and the node stays in the
/// cluster.
pub const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum number of replicas that a message lists.
const MAX_LISTED_REPLICAS: usize = 20;

fn join_names<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    let shown = names.iter().take(MAX_LISTED_REPLICAS).copied().collect::<Vec<_>>().join(",");
    if names.len() > MAX_LISTED_REPLICAS { format!("{shown},… ({} total)", names.len()) } else { shown }
}

/// Returns the replicas assigned to a node, excluding those that only keep serving there until their replacement runs
/// on another node (old copies).
pub(crate) fn assigned_replicas(view: &View, node: NodeId) -> BTreeSet<ReplicaId> {
    let on_node = view.on_node::<ReplicaDesired>(node);
    on_node.filter(|replica| replica.role == ReplicaRole::Current).map(|replica| replica.id.clone()).collect()
}

/// The leader's next steps for drains and removals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeOperationsPlan {
    /// At most one transaction per node. If one is rejected, the others remain valid.
    pub transactions: Vec<Transaction>,
    /// When to run the next pass if nothing changes earlier, on the clock of the pass. An operation times out at that
    /// point.
    pub next_pass_at: Option<Duration>,
}

/// Drives drains and removals. Tracks how many replicas remain in each operation, and since when.
#[derive(Debug, Clone, Default)]
pub struct NodeOperations {
    progress: BTreeMap<NodeId, Progress>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    /// A new request, or one that adds `force` or a removal, restarts the timeout.
    request: (u64, NodeOperationKind, bool),
    remaining: usize,
    since: Duration,
}

impl NodeOperations {
    /// Creates an instance that tracks no operations yet.
    pub fn new() -> Self {
        NodeOperations::default()
    }

    /// Resets the timers, so that every operation has the full [`DRAIN_TIMEOUT`] again. Call this at the start of a new
    /// term.
    pub fn reset(&mut self) {
        self.progress.clear();
    }

    /// Returns the transactions that are due at `now`, which is on the leader's monotonic clock. `raft_members` lists the
    /// nodes in the committed Raft membership.
    pub fn pass(
        &mut self,
        view: &View,
        term: u64,
        now: Duration,
        raft_members: &BTreeSet<NodeId>,
    ) -> NodeOperationsPlan {
        let mut plan = NodeOperationsPlan::default();
        self.progress.retain(|node, _| view.get::<NodeOperation>(&node.to_string()).is_some());
        for operation in view.list::<NodeOperation>() {
            let mut transaction = begin(view, term, operation);
            let Some(node) = view.get::<Node>(&operation.node.to_string()) else {
                transaction.delete::<NodeOperation>(operation.node.to_string());
                plan.transactions.push(transaction);
                continue;
            };
            if operation.timed_out {
                self.progress.remove(&operation.node);
                continue;
            }
            if has_vacated(view, operation) && !raft_members.contains(&operation.node) {
                plan.transactions.push(finish_removal(view, transaction, node, operation));
                continue;
            }
            let updated = with_moves(view, operation);
            let remaining = remaining(view, &updated);
            let request = (operation.requested_at_ms, operation.kind, operation.force);
            let fresh = Progress { request, remaining, since: now };
            let progress = self.progress.entry(operation.node).or_insert(fresh);
            if remaining < progress.remaining || progress.remaining == 0 || request != progress.request {
                *progress = fresh;
            }
            // An empty node never times out, because it is waiting for a Raft membership change or an operator rather
            // than for replicas.
            let deadline = progress.since.saturating_add(DRAIN_TIMEOUT);
            let has_timed_out = remaining > 0 && now >= deadline;
            if has_timed_out {
                mark_timed_out(view, &mut transaction, &updated);
            } else if remaining > 0 {
                plan.next_pass_at = Some(plan.next_pass_at.map_or(deadline, |earliest| earliest.min(deadline)));
            }
            if has_timed_out || updated != *operation {
                transaction.put(NodeOperation { timed_out: has_timed_out, ..updated });
                plan.transactions.push(transaction);
            }
        }
        plan
    }
}

/// Returns a measure of the remaining work. A drain does not wait for replicas that cannot be rescheduled.
pub(crate) fn remaining(view: &View, operation: &NodeOperation) -> usize {
    let unmovable = match operation.kind {
        NodeOperationKind::Drain => crate::unmovable_replicas(view, operation.node),
        NodeOperationKind::Remove => BTreeMap::new(),
    };
    view.on_node::<ReplicaDesired>(operation.node)
        .map(|replica| &replica.id)
        .chain(&operation.replicas)
        .filter(|id| !unmovable.contains_key(*id))
        .count()
}

/// Ends the drain of a node. A cordon stays.
pub(crate) fn end_drain(transaction: &mut Transaction, view: &View, node: NodeId) {
    let key = node.to_string();
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    transaction.delete::<NodeOperation>(key.clone());
    if let Some(status) = view.get::<NodeStatus>(&key)
        && matches!(status.state, NodeState::Draining | NodeState::DrainTimeout)
    {
        transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
        // The node itself reports when it is ready.
        transaction.put(NodeStatus { state: NodeState::Joining, ..status.clone() });
    }
}

fn begin(view: &View, term: u64, operation: &NodeOperation) -> Transaction {
    let key = operation.node.to_string();
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term);
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    transaction
}

/// Returns the operation, updated with the replicas that were rescheduled or removed since it was last stored.
fn with_moves(view: &View, operation: &NodeOperation) -> NodeOperation {
    let mut updated = NodeOperation { replicas: Vec::new(), ..operation.clone() };
    let Some(from) = view.get::<Node>(&operation.node.to_string()) else { return operation.clone() };
    let old_copies: BTreeSet<ReplicaId> = view
        .on_node::<ReplicaDesired>(operation.node)
        .filter(|replica| replica.is_old_copy())
        .map(|replica| replica.id.clone())
        .collect();
    let mut expected = None;
    for id in &operation.replicas {
        let is_moving = id.old_copy().is_ok_and(|copy| old_copies.contains(&copy));
        match view.get::<ReplicaDesired>(id.as_str()) {
            Some(replica) if replica.node == operation.node || is_moving => updated.replicas.push(id.clone()),
            Some(replica) => updated.migrated.push(MigratedReplica {
                replica: id.clone(),
                from: from.hostname.clone(),
                to: replica.hostname.clone(),
            }),
            // A stop-first replica has no record between its stop on this node and its start on the next.
            None if expected.get_or_insert_with(|| expected_replicas(view)).contains(id) => {
                updated.replicas.push(id.clone());
            }
            None => updated.dropped.push(id.clone()),
        }
    }
    updated
}

/// Returns the ids of all replicas of the active revisions, excluding those of global services.
fn expected_replicas(view: &View) -> BTreeSet<ReplicaId> {
    let mut expected = BTreeSet::new();
    for deployment in view.list::<Deployment>() {
        let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
        let Some(revision) = view.get::<DeploymentRevision>(&key) else { continue };
        for (name, service) in &revision.spec.services {
            let count = match service.placement {
                Placement::Global => 0,
                Placement::Spread | Placement::Pack | Placement::Hosts(_) => deployment.replicas_of(name, service),
            };
            expected.extend((0..count).filter_map(|index| ReplicaId::indexed(&deployment.name, name, index).ok()));
        }
    }
    expected
}

/// Sets the node's state to `drain_timeout`.
fn mark_timed_out(view: &View, transaction: &mut Transaction, operation: &NodeOperation) {
    let key = operation.node.to_string();
    if let Some(status) = view.get::<NodeStatus>(&key).filter(|status| status.state == NodeState::Draining) {
        transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
        transaction.put(NodeStatus { state: NodeState::DrainTimeout, ..status.clone() });
    }
}
