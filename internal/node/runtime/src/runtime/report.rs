//! Builds the transactions that report this node's replicas and status. Does no I/O.
//!
//! A replica's status record is called its *observation*.
//!
//! Each transaction contains only the differences from the committed records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

use jaco_state::{AuditRecord, Transaction, View};
use jaco_types::{
    Actor, ENGINE_DETAIL, ExclusiveSlot, ISOLATION_DETAIL, Node, NodeId, NodeOperation, NodeSchedulability, NodeState,
    NodeStatus, ReplicaId, ReplicaObserved, StateChange, Tombstone,
};

use crate::network::{NetworkProblem, NetworkStatus};
use crate::plan::{OLD_SUFFIX, World, observe};

/// The number of states kept in a replica's history.
const MAX_HISTORY: usize = 10;
/// The maximum number of observations and events per transaction. This stays below the size limit even if each contains
/// the last output of a failed container.
const MAX_BATCH_SIZE: usize = 150;

/// Returns the observations of all replicas that are or were on this node, with `None` where the cluster state should
/// have none.
pub(super) fn observe_all(world: &mut World<'_>) -> BTreeMap<ReplicaId, Option<ReplicaObserved>> {
    let records = world.records;
    let ids: BTreeSet<&ReplicaId> = records.wanted.keys().chain(records.committed.keys()).collect();
    let ids = ids.into_iter().filter(|id| !records.blocked.contains(*id));
    ids.map(|id| {
        let mut observed = observe(world, id);
        if let (Some(observed), Some(memory)) = (observed.as_mut(), world.memory.get_mut(id)) {
            update_history(&mut memory.history, observed, world.facts.now.wall_ms);
        }
        (id.clone(), observed)
    })
    .collect()
}

/// Appends the observation's state to the history if it changed, and copies the history into the observation. This also
/// records states that began and ended between two reports.
fn update_history(history: &mut Vec<StateChange>, observed: &mut ReplicaObserved, wall_ms: u64) {
    if history.last().is_none_or(|last| (last.state, last.code) != (observed.state, observed.code)) {
        history.push(StateChange { state: observed.state, code: observed.code, at_ms: wall_ms });
        let surplus = history.len().saturating_sub(MAX_HISTORY);
        history.drain(..surplus);
    }
    observed.history.clone_from(history);
}

/// Returns the transaction that updates the committed observations. It is empty if nothing changed.
pub(super) fn difference(view: &View, observed: &BTreeMap<ReplicaId, Option<ReplicaObserved>>) -> Transaction {
    let mut transaction = Transaction::new(Actor::Runtime);
    for (id, current) in observed {
        if transaction.writes.len() + transaction.audit.len() >= MAX_BATCH_SIZE {
            break;
        }
        match (current, view.get::<ReplicaObserved>(id.as_str())) {
            (Some(current), before) if before != Some(current) => {
                check_observation_unchanged(&mut transaction, view, id);
                transaction.put(current.clone());
                audit_oom_kills(&mut transaction, view, before, current);
            }
            (None, Some(_)) => {
                check_observation_unchanged(&mut transaction, view, id);
                transaction.delete::<ReplicaObserved>(id.to_string());
            }
            (Some(_), _) | (None, None) => {}
        }
    }
    transaction
}

/// Adds an audit event for each OOM kill that is not recorded yet, because the observation is lost when the replica
/// leaves this node.
fn audit_oom_kills(
    transaction: &mut Transaction,
    view: &View,
    before: Option<&ReplicaObserved>,
    current: &ReplicaObserved,
) {
    let is_new = |at_ms: &&u64| before.is_none_or(|before| !before.mishaps.memory_kills_ms.contains(at_ms));
    for at_ms in current.mishaps.memory_kills_ms.iter().filter(is_new) {
        let node =
            view.get::<Node>(&current.node.to_string()).map(|node| node.hostname.to_string()).unwrap_or_default();
        // The event is timestamped at its commit, which is later than the kill if the daemon or the leader was down.
        let killed_at = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(*at_ms));
        let subject = [
            ("deployment", current.deployment.to_string()),
            ("service", current.service.to_string()),
            ("replica_id", current.id.as_str().trim_end_matches(OLD_SUFFIX).to_owned()),
            ("node", node),
            ("killed_at", killed_at.to_string()),
        ];
        // Check the audit log for a duplicate. A replica that returns to this node may have OOM kills in memory that
        // are already audited but missing from its last observation.
        let is_this_kill = |record: &AuditRecord| {
            record.event == "oom_killed" && subject.iter().all(|(key, value)| record.payload.get(*key) == Some(value))
        };
        if !view.audit().any(is_this_kill) {
            transaction.audit("oom_killed", subject);
        }
    }
}

/// Makes the transaction fail if the observation has changed. When a replica is rescheduled, two nodes write it in
/// turn, and the old node must not overwrite the new node's report based on a stale view.
fn check_observation_unchanged(transaction: &mut Transaction, view: &View, id: &ReplicaId) {
    transaction.check_unchanged::<ReplicaObserved>(id.as_str(), view.version::<ReplicaObserved>(id.as_str()));
}

/// Releases this node's slots (cluster-wide locks) for the exclusive replicas that no longer run here. `is_local` must
/// cover every container on this node, including those being created.
pub(super) fn release_slots(
    transaction: &mut Transaction,
    view: &View,
    node: NodeId,
    is_local: impl Fn(&ReplicaId) -> bool,
) {
    let slots = view.on_node::<ExclusiveSlot>(node).filter(|slot| !slot.released);
    for slot in slots.filter(|slot| !is_local(&slot.replica)).take(MAX_BATCH_SIZE) {
        let key = slot.replica.as_str();
        transaction.check_unchanged::<ExclusiveSlot>(key, view.version::<ExclusiveSlot>(key));
        transaction.put(ExclusiveSlot { released: true, ..slot.clone() });
    }
}

/// Returns the transaction that reports whether this node can run containers, or `None` if the cluster state is up to
/// date. The state is left unchanged during a drain, and while the node is unreachable or down. After an outage, the
/// leader sets the node to `joining`, and the node sets itself to `ready` once it is `is_reconciled`: no undesired
/// container is running on it.
pub(super) fn node_status(
    view: &View,
    node: NodeId,
    engine: Result<(), &str>,
    network: &NetworkStatus,
    is_reconciled: bool,
) -> Option<Transaction> {
    let key = node.to_string();
    // The node was removed from the cluster, and its records with it.
    if view.get::<Tombstone>(&key).is_some() {
        return None;
    }
    let before = view.get::<NodeStatus>(&key);
    let mut status = before.cloned().unwrap_or_else(|| NodeStatus {
        id: node,
        state: NodeState::Joining,
        details: BTreeMap::new(),
        short_silences: Default::default(),
    });
    let operation = view.get::<NodeOperation>(&key);
    let is_node_controlled = match status.state {
        NodeState::Joining | NodeState::Ready | NodeState::IsolationUnavailable => true,
        // A returning node may resume its drain just as the leader ends it.
        NodeState::DrainTimeout | NodeState::Draining => operation.is_none(),
        NodeState::Unreachable | NodeState::Down => false,
    };
    let has_conditions = view.cluster().is_some_and(|cluster| cluster.has_conditions());
    let network_details = NetworkProblem::KEYS.map(|(problem, key)| {
        let reason = network.problems.get(&problem).filter(|_| has_conditions || !problem.needs_conditions());
        (key, reason.map(String::as_str))
    });
    for (key, reason) in network_details.into_iter().chain([(ENGINE_DETAIL, engine.err())]) {
        match reason {
            Some(reason) => status.details.insert(key.to_owned(), reason.to_owned()),
            None => status.details.remove(key),
        };
    }
    let isolation_problem = network.problems.get(&NetworkProblem::Isolation);
    if is_node_controlled {
        let ready = engine.is_ok() && (is_reconciled || status.state == NodeState::Ready);
        // A node that was down during its drain resumes the drain.
        status.state = match operation {
            None if engine.is_ok() && isolation_problem.is_some() => NodeState::IsolationUnavailable,
            _ if !ready => NodeState::Joining,
            None => NodeState::Ready,
            Some(operation) if operation.timed_out => NodeState::DrainTimeout,
            Some(_) => NodeState::Draining,
        };
    }
    let schedulable = status.state == NodeState::Ready;
    let mut transaction = Transaction::new(Actor::Runtime);
    if let Some(reason) = isolation_problem
        && before.is_none_or(|before| !before.details.contains_key(ISOLATION_DETAIL))
    {
        let hostname = view.get::<Node>(&key).map(|node| node.hostname.to_string()).unwrap_or_default();
        transaction.audit(
            "isolation_unavailable",
            [("node", hostname), ("action", "none".to_owned()), ("diff", reason.clone())],
        );
    }
    if before != Some(&status) {
        transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key)).put(status);
    }
    if view.get::<NodeSchedulability>(&key).map(|stored| stored.schedulable) != Some(schedulable) {
        let version = view.version::<NodeSchedulability>(&key);
        transaction
            .check_unchanged::<NodeSchedulability>(key, version)
            .put(NodeSchedulability { id: node, schedulable });
    }
    (!transaction.is_empty()).then_some(transaction)
}
