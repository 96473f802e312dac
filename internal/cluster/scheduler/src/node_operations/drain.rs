//! Checks whether a node can be drained for removal, and whether the drain is complete.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, DeploymentRevision, Node, NodeId, NodeOperation, NodeOperationKind, NodeSchedulability, NodeState,
    NodeStatus, Placement, ReplicaDesired, ReplicaId, ReplicaObserved, ReplicaRole, ServiceSpec, UserError,
};

use super::join_names;
use crate::cluster::{Cluster, may_reschedule};
use crate::data;
use crate::dependencies::{colocated_services, planning_order};
use crate::error::{NodeError, UnmovableReplicas};
use crate::explain::PlacementSnapshot;
use crate::facts::Facts;

/// Rejects the removal of a node that has replicas that cannot be rescheduled, unless `force` is set.
///
/// Errors: `drain_no_placement`, listing the replicas.
pub fn check_drain(view: &View, node: &Node, force: bool) -> Result<(), UserError> {
    let unmovable = unmovable(view, node.id, false);
    if force || unmovable.is_empty() {
        return Ok(());
    }
    let without_node = self::unmovable(view, node.id, true);
    let unmovable = UnmovableReplicas {
        all: join_names(unmovable.iter().map(ReplicaId::as_str)),
        without_node: join_names(without_node.iter().map(ReplicaId::as_str)),
        with_data: join_names(unmovable.difference(&without_node).map(ReplicaId::as_str)),
        is_alive: is_alive(view, node.id),
    };
    Err(NodeError::CannotDrain { hostname: node.hostname.clone(), unmovable }.into())
}

/// Rejects the removal of a node that stores data of stopped services.
pub(crate) fn check_stopped_data(view: &View, node: &Node) -> Result<(), NodeError> {
    let services = data::stopped_services(view, node.id);
    if services.is_empty() {
        return Ok(());
    }
    let services = join_names(services.iter().map(String::as_str));
    Err(NodeError::HasStoppedData { hostname: node.hostname.clone(), services })
}

/// Returns the replicas of a node that cannot be rescheduled, because their data keeps them there (unless `force` is
/// set) or no other node is eligible. Global replicas do not count, because they are simply removed. Free capacity is
/// not checked, because it is not in the cluster state: in a full cluster, the drain times out.
fn unmovable(view: &View, node: NodeId, force: bool) -> BTreeSet<ReplicaId> {
    let targets = schedulable_nodes(view, node);
    let cluster = Cluster::new(view, &BTreeMap::new(), &Facts::default());
    let has_no_eligible_node = |replica: &&ReplicaDesired| {
        let service = active_service(view, replica);
        service.is_some_and(|service| {
            let is_movable = force || may_reschedule(&cluster, service, replica);
            match &service.placement {
                Placement::Global => false,
                Placement::Spread | Placement::Pack => !is_movable || targets.is_empty(),
                Placement::Hosts(hosts) => {
                    let mut listed = targets.iter().filter(|target| hosts.contains(&target.hostname));
                    !is_movable || !listed.any(|target| has_no_peer_replica(view, replica, target.id))
                }
            }
        })
    };
    let on_node = view.on_node::<ReplicaDesired>(node).filter(|replica| replica.role == ReplicaRole::Current);
    let on_node = on_node.filter(|replica| !crate::replication::follows_standby(view, &cluster, replica));
    on_node.filter(has_no_eligible_node).map(|replica| replica.id.clone()).collect()
}

/// Whether a node has no replica of this replica's service.
fn has_no_peer_replica(view: &View, replica: &ReplicaDesired, node: NodeId) -> bool {
    !view
        .on_node::<ReplicaDesired>(node)
        .any(|other| other.deployment == replica.deployment && other.service == replica.service)
}

/// Returns the replica's service in the active revision, or `None` if the service or its deployment is gone and the
/// replica is removed anyway.
fn active_service<'a>(view: &'a View, replica: &ReplicaDesired) -> Option<&'a ServiceSpec> {
    let deployment = view.get::<Deployment>(replica.deployment.as_str())?;
    let key = DeploymentRevision::key_of(&deployment.name, deployment.active_revision);
    view.get::<DeploymentRevision>(&key)?.spec.services.get(&replica.service)
}

/// Returns the nodes that accept new replicas, other than `except`.
fn schedulable_nodes(view: &View, except: NodeId) -> Vec<&Node> {
    let is_schedulable = |node: &&Node| {
        let key = node.id.to_string();
        node.id != except
            && !node.cordoned
            && view.get::<NodeStatus>(&key).is_some_and(|status| status.state == NodeState::Ready)
            && view.get::<NodeSchedulability>(&key).is_some_and(|record| record.schedulable)
            && view.get::<NodeOperation>(&key).is_none()
    };
    view.list::<Node>().filter(is_schedulable).collect()
}

/// Whether a node that is being removed has no replicas left and can be removed from the Raft membership.
///
/// No replica may be assigned to the node and, while the node is alive, none may be running there. Its copies of
/// replicated volumes must have been replaced. With `force`, those copies, replicas that cannot be rescheduled
/// and containers that are still stopping are ignored.
pub fn has_vacated(view: &View, operation: &NodeOperation) -> bool {
    let node = operation.node;
    let is_removal = operation.kind == NodeOperationKind::Remove && !operation.timed_out;
    if !is_removal {
        return false;
    }
    let mut assigned = view.on_node::<ReplicaDesired>(node);
    if operation.force {
        let mut unmovable = unmovable(view, node, true);
        unmovable.extend(waiting_for_volumes(view, node));
        let has_only_unmovable = assigned.all(|replica| unmovable.contains(&replica.id));
        let awaits_move = operation.replicas.iter().any(|id| !unmovable.contains(id));
        let has_no_target = schedulable_nodes(view, node).is_empty();
        return has_only_unmovable && (!awaits_move || has_no_target);
    }
    let has_containers = || view.on_node::<ReplicaObserved>(node).next().is_some();
    let is_empty = assigned.next().is_none() && operation.replicas.is_empty();
    is_empty && !crate::replication::occupied(view, node) && (!is_alive(view, node) || !has_containers())
}

/// Returns the replicas of a node that wait for their volumes after a forced removal, and the replicas that must be
/// co-located with them.
fn waiting_for_volumes(view: &View, node: NodeId) -> BTreeSet<ReplicaId> {
    let cluster = Cluster::new(view, &BTreeMap::new(), &Facts::default());
    let deployments: BTreeSet<_> = view.on_node::<ReplicaDesired>(node).map(|replica| &replica.deployment).collect();
    let mut waiting = BTreeSet::new();
    for deployment in deployments {
        let Some((spec, snapshot)) =
            view.active_spec(deployment).zip(PlacementSnapshot::of(view, &cluster, deployment))
        else {
            continue;
        };
        let mut services = BTreeSet::new();
        for name in planning_order(spec) {
            let Some((service, constraints)) = spec.services.get(name).zip(snapshot.constraints.get(name)) else {
                continue;
            };
            let is_colocated = colocated_services(service).iter().any(|colocated| services.contains(colocated));
            let local_replicas =
                view.replicas_of(deployment).filter(|replica| replica.node == node && replica.service == *name);
            for (replica, index) in local_replicas.filter_map(|replica| Some((replica, replica.index.number()?))) {
                if is_colocated
                    || constraints.missing_data(index).is_some()
                    || constraints.bound_node(index).is_some_and(|(bound_node, _)| bound_node == node)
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
