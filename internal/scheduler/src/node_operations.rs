//! Plans the steps of drains and removals of nodes.
//!
//! The planner moves the replicas. This module records where they went, ends an operation that takes too long, and
//! deletes the records of a removed node. That comes last: after its replicas have moved and raft's membership is
//! without the node.
//!
//! An operation is a record, so a new leader continues it. Only the time since the last move is in the leader's memory,
//! and starts anew with another leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, Claim, ClaimKind, Deployment, DeploymentRevision, ErrorCode, MigratedReplica, Node, NodeId, NodeOperation,
    NodeOperationKind, NodeSchedulability, NodeState, NodeStatus, Placement, ReplicaDesired, ReplicaId,
    ReplicaObserved, ReplicaRole, ServiceSpec, Subnet, UserError,
};

use crate::cluster::{Cluster, may_move};
use crate::data;
use crate::dependencies::{companions, planning_order};
use crate::explain::Survey;
use crate::facts::Facts;
use crate::tombstone::replace_by_tombstone;

#[cfg(test)]
mod tests;

/// How long a drain or removal may go on without a move. After that it has timed out, and the node stays in the
/// cluster.
pub const MOVE_LIMIT: Duration = Duration::from_secs(300);
/// Maximum number of records of one kind that a transaction deletes: far below the store's limit.
const AT_ONCE: usize = 400;
/// Maximum number of replicas that a message names.
const NAMED: usize = 20;

/// Refuses to remove a node that has replicas which cannot move, unless `force` accepts that.
///
/// Errors: `drain_no_placement`, naming the replicas.
pub fn check_drain(view: &View, node: &Node, force: bool) -> Result<(), UserError> {
    let stranded = stranded(view, node.id, false);
    if force || stranded.is_empty() {
        return Ok(());
    }
    let names = join(stranded.iter().map(ReplicaId::as_str));
    // These could not move even if their data were given up.
    let without_node = self::stranded(view, node.id, true);
    let with_data = join(stranded.difference(&without_node).map(ReplicaId::as_str));
    let mut reasons = Vec::new();
    if !without_node.is_empty() {
        let names = join(without_node.iter().map(ReplicaId::as_str));
        reasons.push(format!("no other node can take {names}: add a node, or change the placement"));
    }
    if !with_data.is_empty() {
        let bring = if is_alive(view, node.id) { "`jaco volume move` brings data along; " } else { "" };
        reasons.push(format!(
            "data or `reschedule: never` keeps {with_data} there. {bring}`reschedule: always` lets a replica start \
             elsewhere without its data; after `jaco node remove --force` it waits for its named volumes"
        ));
    }
    Err(UserError::new(
        ErrorCode::DrainNoPlacement,
        format!("{} cannot be emptied: {}", node.hostname, reasons.join("; ")),
    )
    .with("hostname", &node.hostname)
    .with("replicas", names))
}

/// Refuses to remove a node on which stopped services have their data.
///
/// Errors: `drain_no_placement`, naming the services.
pub(crate) fn check_stopped_data(view: &View, node: &Node) -> Result<(), UserError> {
    let services = data::stopped_services(view, node.id);
    if services.is_empty() {
        return Ok(());
    }
    let names = join(services.iter().map(String::as_str));
    Err(UserError::new(
        ErrorCode::DrainNoPlacement,
        format!(
            "these services are stopped, and their data is on {}: {names}. Copy it first; or accept with \
             `jaco node remove --force` that they wait until it is restored or given up",
            node.hostname
        ),
    )
    .with("hostname", &node.hostname)
    .with("services", names))
}

fn join<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.into_iter().collect();
    let shown = names.iter().take(NAMED).copied().collect::<Vec<_>>().join(",");
    if names.len() > NAMED { format!("{shown},… ({} in all)", names.len()) } else { shown }
}

/// The replicas that are assigned to a node, without the old copies of replicas that are moving off it.
pub(crate) fn assigned_replicas(view: &View, node: NodeId) -> BTreeSet<ReplicaId> {
    let on_node = view.on_node::<ReplicaDesired>(node);
    on_node.filter(|replica| replica.role == ReplicaRole::Current).map(|replica| replica.id.clone()).collect()
}

/// The replicas of a node that cannot move: their data keeps them there (not with `force`), or no other node may take
/// them. Global replicas do not count, as they simply end. Free capacity is not checked, because it is not in the
/// store: in a full cluster the drain times out.
fn stranded(view: &View, node: NodeId, force: bool) -> BTreeSet<ReplicaId> {
    let targets = open_nodes(view, node);
    let cluster = Cluster::new(view, &BTreeMap::new(), &Facts::default());
    let has_no_eligible_node = |replica: &&ReplicaDesired| {
        let service = active_service(view, replica);
        service.is_some_and(|service| {
            let is_movable = force || may_move(&cluster, service, replica);
            match &service.placement {
                Placement::Global => false,
                Placement::Spread | Placement::Pack => !is_movable || targets.is_empty(),
                Placement::Hosts(hosts) => {
                    let mut listed = targets.iter().filter(|target| hosts.contains(&target.hostname));
                    !is_movable || !listed.any(|target| is_free(view, replica, target.id))
                }
            }
        })
    };
    let on_node = view.on_node::<ReplicaDesired>(node).filter(|replica| replica.role == ReplicaRole::Current);
    on_node.filter(has_no_eligible_node).map(|replica| replica.id.clone()).collect()
}

/// Whether a node has no replica of this replica's service.
fn is_free(view: &View, replica: &ReplicaDesired, node: NodeId) -> bool {
    !view
        .on_node::<ReplicaDesired>(node)
        .any(|other| other.deployment == replica.deployment && other.service == replica.service)
}

/// The replica's service in the active revision; `None` when the service or its deployment is gone, and the replica
/// ends anyway.
fn active_service<'a>(view: &'a View, replica: &ReplicaDesired) -> Option<&'a ServiceSpec> {
    let deployment = view.get::<Deployment>(replica.deployment.as_str())?;
    let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
    view.get::<DeploymentRevision>(&key)?.spec.services.get(&replica.service)
}

/// The nodes that take new replicas, except one.
fn open_nodes(view: &View, except: NodeId) -> Vec<&Node> {
    let is_open = |node: &&Node| {
        let key = node.id.to_string();
        node.id != except
            && !node.cordoned
            && view.get::<NodeStatus>(&key).is_some_and(|status| status.state == NodeState::Ready)
            && view.get::<NodeSchedulability>(&key).is_some_and(|record| record.schedulable)
            && view.get::<NodeOperation>(&key).is_none()
    };
    view.list::<Node>().filter(is_open).collect()
}

/// Whether a node that is being removed has no replicas left, and can be taken out of raft's membership.
///
/// No replica may be assigned to it and, while the node is alive, none may run there. With `force`, replicas that
/// cannot move do not count, nor do containers that are still stopping.
pub fn has_vacated(view: &View, operation: &NodeOperation) -> bool {
    let node = operation.node;
    let is_removal = operation.kind == NodeOperationKind::Remove && !operation.timed_out;
    if !is_removal {
        return false;
    }
    let mut assigned = view.on_node::<ReplicaDesired>(node);
    if operation.force {
        let mut stranded = stranded(view, node, true);
        stranded.extend(waiting_for_volumes(view, node));
        let has_no_target = open_nodes(view, node).is_empty();
        return assigned.all(|replica| stranded.contains(&replica.id))
            && (has_no_target || operation.replicas.iter().all(|id| stranded.contains(id)));
    }
    let runs_any = || view.on_node::<ReplicaObserved>(node).next().is_some();
    assigned.next().is_none() && operation.replicas.is_empty() && (!is_alive(view, node) || !runs_any())
}

/// The replicas of a node that a forced removal leaves waiting for their volumes, and those that cannot run without them.
fn waiting_for_volumes(view: &View, node: NodeId) -> BTreeSet<ReplicaId> {
    let cluster = Cluster::new(view, &BTreeMap::new(), &Facts::default());
    let deployments: BTreeSet<_> = view.on_node::<ReplicaDesired>(node).map(|replica| &replica.deployment).collect();
    let mut waiting = BTreeSet::new();
    for deployment in deployments {
        let Some((spec, survey)) = view.active_spec(deployment).zip(Survey::of(view, &cluster, deployment)) else {
            continue;
        };
        let mut services = BTreeSet::new();
        for name in planning_order(spec) {
            let Some((service, ties)) = spec.services.get(name).zip(survey.ties.get(name)) else { continue };
            let follows = companions(service).iter().any(|companion| services.contains(companion));
            let here = view.replicas_of(deployment).filter(|replica| replica.node == node && replica.service == *name);
            for (replica, number) in here.filter_map(|replica| Some((replica, replica.index.number()?))) {
                if follows
                    || ties.missing_data(number).is_some()
                    || ties.bound(number).is_some_and(|(only, _)| only == node)
                {
                    services.insert(name.clone());
                    waiting.insert(replica.id.clone());
                }
            }
        }
    }
    waiting
}

fn is_alive(view: &View, node: NodeId) -> bool {
    match view.get::<NodeStatus>(&node.to_string()).map(|status| status.state) {
        Some(NodeState::Down | NodeState::Unreachable) | None => false,
        Some(
            NodeState::Joining
            | NodeState::Ready
            | NodeState::IsolationUnavailable
            | NodeState::DrainTimeout
            | NodeState::Draining,
        ) => true,
    }
}

/// The leader's next steps for drains and removals.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeOperationsPlan {
    /// At most one for each node. When one is refused, the others still hold.
    pub transactions: Vec<Transaction>,
    /// When to make the next pass if nothing changes before, on the clock of the pass: an operation will have timed out
    /// by then.
    pub again_at: Option<Duration>,
}

/// Carries on drains and removals. Remembers for each of them how many replicas remain, and since when.
#[derive(Debug, Clone, Default)]
pub struct NodeOperations {
    progress: BTreeMap<NodeId, Progress>,
}

#[derive(Debug, Clone, Copy)]
struct Progress {
    remaining: usize,
    since: Duration,
}

impl NodeOperations {
    /// Remembers nothing yet.
    pub fn new() -> Self {
        NodeOperations::default()
    }

    /// Forgets the times, so that every operation gets the whole [`MOVE_LIMIT`] again. To be called in a new term.
    pub fn forget(&mut self) {
        self.progress.clear();
    }

    /// Returns the transactions that are due at `now`, on the leader's monotonic clock. `in_raft` are the nodes of
    /// raft's committed membership.
    pub fn pass(&mut self, view: &View, term: u64, now: Duration, in_raft: &BTreeSet<NodeId>) -> NodeOperationsPlan {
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
            if has_vacated(view, operation) && !in_raft.contains(&operation.node) {
                plan.transactions.push(finish_removal(view, transaction, node, operation));
                continue;
            }
            let updated = with_moves(view, operation);
            let remaining = remaining(view, &updated);
            let progress = self.progress.entry(operation.node).or_insert(Progress { remaining, since: now });
            if remaining < progress.remaining {
                *progress = Progress { remaining, since: now };
            }
            // An empty node is never late: it waits for raft's membership or for an operator, not for replicas.
            let limit = progress.since.saturating_add(MOVE_LIMIT);
            let is_late = remaining > 0 && now >= limit;
            if is_late {
                show_timeout(view, &mut transaction, &updated);
            } else if remaining > 0 {
                plan.again_at = Some(plan.again_at.map_or(limit, |earliest| earliest.min(limit)));
            }
            if is_late || updated != *operation {
                transaction.put(NodeOperation { timed_out: is_late, ..updated });
                plan.transactions.push(transaction);
            }
        }
        plan
    }
}

/// A measure of the work that is left. A drain does not wait for the replicas that cannot move.
fn remaining(view: &View, operation: &NodeOperation) -> usize {
    let staying = match operation.kind {
        NodeOperationKind::Drain => crate::staying(view, operation.node),
        NodeOperationKind::Remove => BTreeMap::new(),
    };
    view.on_node::<ReplicaDesired>(operation.node)
        .map(|replica| &replica.id)
        .chain(&operation.replicas)
        .filter(|id| !staying.contains_key(*id))
        .count()
}

fn begin(view: &View, term: u64, operation: &NodeOperation) -> Transaction {
    let key = operation.node.to_string();
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term);
    transaction.check_unchanged::<NodeOperation>(key.clone(), view.version::<NodeOperation>(&key));
    transaction
}

/// The operation, updated with the replicas that have moved or ended since it was last stored.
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

/// Ids of all replicas of the active revisions, without those of global services.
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
fn show_timeout(view: &View, transaction: &mut Transaction, operation: &NodeOperation) {
    let key = operation.node.to_string();
    if let Some(status) = view.get::<NodeStatus>(&key).filter(|status| status.state == NodeState::Draining) {
        transaction.check_unchanged::<NodeStatus>(key.clone(), view.version::<NodeStatus>(&key));
        transaction.put(NodeStatus { state: NodeState::DrainTimeout, ..status.clone() });
    }
}

/// The last transaction of a removal: replaces the node's records by its tombstone, and frees its subnets. When the
/// node has too many records for one transaction, it only deletes a part of them, and the next pass goes on.
fn finish_removal(view: &View, mut transaction: Transaction, node: &Node, operation: &NodeOperation) -> Transaction {
    let observed = view.on_node::<ReplicaObserved>(node.id);
    let observed: Vec<&ReplicaId> = observed.map(|observed| &observed.id).take(AT_ONCE).collect();
    let subnets = view.on_node::<Subnet>(node.id);
    let subnets: Vec<&Subnet> = subnets.take(AT_ONCE).collect();
    let is_last = observed.len() < AT_ONCE && subnets.len() < AT_ONCE;
    for id in observed {
        transaction.delete::<ReplicaObserved>(id.as_str());
    }
    for subnet in subnets {
        transaction.delete::<Subnet>(Subnet::key_of(&subnet.scope, subnet.node));
        transaction.delete::<Claim>(Claim::key_of(ClaimKind::Subnet, &subnet.cidr.to_string()));
    }
    if !is_last {
        return transaction;
    }
    let key = node.id.to_string();
    transaction.check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    let updated = with_moves(view, operation);
    let dropped: BTreeSet<&ReplicaId> = updated.dropped.iter().chain(&updated.replicas).collect();
    let described = |migrated: &MigratedReplica| format!("{}:{}", migrated.replica, migrated.to);
    let migrated: Vec<String> = updated.migrated.iter().take(NAMED).map(described).collect();
    transaction.audit(
        "node_remove",
        [
            ("hostname", node.hostname.to_string()),
            ("requested_by", operation.requested_by.clone()),
            ("forced", operation.force.to_string()),
            ("migrated", migrated.join(",")),
            ("migrated_count", updated.migrated.len().to_string()),
            ("dropped", join(dropped.into_iter().map(ReplicaId::as_str))),
        ],
    );
    replace_by_tombstone(&mut transaction, view, node, view.now_ms());
    transaction
}

/// The transaction that removes a node which joined and has never reported since, so that its name is free again.
/// `None` for any other node. The caller decides when that is due, as it has the clock.
pub fn remove_unheard(view: &View, term: u64, node: &Node) -> Option<Transaction> {
    let key = node.id.to_string();
    let is_joining = view.get::<NodeStatus>(&key).is_none_or(|status| status.state == NodeState::Joining);
    if !is_joining || view.get::<NodeSchedulability>(&key).is_some() {
        return None;
    }
    let mut transaction = Transaction::new(Actor::System);
    transaction.check_term(term).check_unchanged::<Node>(key.clone(), view.version::<Node>(&key));
    transaction.check_absent::<NodeSchedulability>(key);
    let payload = [("hostname", node.hostname.to_string()), ("reason", "it was never heard of".to_owned())];
    transaction.audit("node_remove", payload);
    replace_by_tombstone(&mut transaction, view, node, view.now_ms());
    Some(transaction)
}
