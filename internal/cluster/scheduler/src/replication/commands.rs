//! Turns an operator's commands for replicated volumes and their nodes into transactions, or rejects them.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    CopyContent, Deployment, Node, NodeId, NodeOperation, NodeOperationKind, NodeStatus, PairState, ReplicaDesired,
    ReplicatedVolume, ReplicationPhase, Stored, UserError, VolumeCopy,
};

use super::group::{Group, pairs};
use super::{MIN_VOTERS, alone_on, put, start_over};
use crate::cluster::Cluster;
use crate::data::{bound_node, mounts, node_name};
use crate::error::ReplicationError;

fn is_responsive(view: &View, node: NodeId) -> bool {
    view.get::<NodeStatus>(&node.to_string()).is_some_and(|status| !status.is_unresponsive())
}

/// Asks the leader to move a volume and its group. A node without a copy first replaces the standby.
///
/// Errors: `conflict`.
pub fn request_move(view: &View, record: &ReplicatedVolume, to: &Node, actor: &str) -> Result<Transaction, UserError> {
    let cluster = Cluster::with_load(view);
    let group = Group::of(view, &cluster, record);
    let records = group.records(view);
    let reason = if to.id == record.pair.primary.node {
        Some("it is already there".to_owned())
    } else if let Some(enabling) = records.iter().find(|other| !other.holds_data()) {
        Some(format!("{} moves with it, and is not replicated yet", enabling.name()))
    } else if group.plain_node.is_some() {
        Some("its services also have data that is not replicated".to_owned())
    } else {
        cluster.get(to.id).and_then(|node| group.copy_obstacle(view, node))
    };
    if let Some(reason) = reason {
        let host = to.hostname.to_string();
        return Err(ReplicationError::BadDestination { name: record.name(), host, reason }.into());
    }
    let mut transaction = Transaction::new(actor);
    for record in records {
        put(&mut transaction, view, ReplicatedVolume { destination: Some(to.id), ..record.clone() });
    }
    Ok(transaction)
}

/// Rejects abandoning the copies while the volume is in use, or is about to fail over by itself.
fn check_unavailable(view: &View, record: &ReplicatedVolume, waits: bool) -> Result<(), ReplicationError> {
    let (primary, standby) = (record.pair.primary.node, record.pair.standby.node);
    let available = match (record.pair.state.is_in_sync() && is_responsive(view, standby), waits) {
        (true, _) => standby,
        (false, false) if is_responsive(view, primary) => primary,
        (false, _) => return Ok(()),
    };
    Err(ReplicationError::StillAvailable { name: record.name(), host: node_name(view, available) })
}

/// Makes the copy on `node` the only one, although it may lack writes, and marks the other one as diverged. `waits` is
/// whether the primary has reported that it cannot serve the volume.
///
/// Errors: `conflict` if the volume is available.
pub fn use_copy(
    view: &View,
    record: &ReplicatedVolume,
    (node, waits): (NodeId, bool),
    actor: &str,
) -> Result<Transaction, UserError> {
    check_unavailable(view, record, waits)?;
    let mut record = ReplicatedVolume { diverged: with_members(view, record), ..record.clone() };
    record.diverged.remove(&node);
    (record.pair, record.request, record.destination, record.former_standby) = (alone_on(node), None, None, None);
    let mut transaction = Transaction::new(actor);
    transaction.audit("volume_use", [("host", node_name(view, node)), ("volume", record.volume.clone())]);
    put(&mut transaction, view, record);
    Ok(transaction)
}

/// Returns the diverged nodes, plus the other nodes that have a copy.
fn with_members(view: &View, record: &ReplicatedVolume) -> BTreeSet<NodeId> {
    let members = [record.pair.primary, record.pair.standby].into_iter();
    let filled = members.filter(|member| member.content != CopyContent::New).map(|member| member.node);
    let in_cluster =
        filled.chain(record.former_standby).filter(|node| view.version::<Node>(&node.to_string()).is_some());
    in_cluster.chain(record.diverged.iter().copied()).collect()
}

/// Replaces the pair with a new one, because an operator has chosen the plain volume on `selected`, or an empty volume.
/// The old copies are kept as diverged. Does nothing if the volume's data is not replicated. `absent_on` are the nodes
/// that responded, and cannot use the volume.
pub(crate) fn abandon(
    transaction: &mut Transaction,
    view: &View,
    volume: &str,
    selected: Option<NodeId>,
    absent_on: &BTreeSet<NodeId>,
) -> Result<(), ReplicationError> {
    let Some(record) = view.replicated(volume).filter(|record| record.holds_data()) else { return Ok(()) };
    // A damaged file system is the same on both copies, so no takeover would help.
    let cannot_mount =
        matches!(record.pair.state, PairState::InSync(_)) && absent_on.contains(&record.pair.primary.node);
    if !cannot_mount {
        check_unavailable(view, record, true)?;
    }
    let old = ReplicatedVolume { diverged: with_members(view, record), ..record.clone() };
    if let Some(node) = selected {
        return start_over(transaction, view, old, (ReplicationPhase::Enabling, node));
    }
    let cluster = Cluster::with_load(view);
    let group = Group::of(view, &cluster, record);
    let obstacle = |node: &&_| group.copy_obstacle(view, node);
    // The group's other volumes may have been restored already.
    let others = group.volumes.iter().filter_map(|other| bound_node(view, other));
    let joined = others.into_iter().find(|node| *node != record.pair.primary.node && is_responsive(view, *node));
    let usable = cluster.nodes().filter(|node| obstacle(node).is_none());
    let Some(node) = joined.or(group.fewest_copies(&pairs(view), usable)) else {
        let reasons = cluster.nodes().filter_map(|node| obstacle(&node)).collect();
        return Err(ReplicationError::NoNodes { name: record.name(), needed: "a node", reasons });
    };
    start_over(transaction, view, old, (ReplicationPhase::Active, node))
}

/// Returns the transaction that makes a node delete the copy called `name`, or `None` if that is not part of a
/// replicated volume. The primary's copy is called like the volume, and removing it removes the whole volume.
///
/// Errors: `conflict` for the standby's copy, or for a volume that is still in use.
pub fn remove_copy(view: &View, name: &str, node: NodeId, actor: &str) -> Result<Option<Transaction>, UserError> {
    let mut transaction = Transaction::new(actor);
    let (by_copy, by_volume) =
        (view.list().find(|own: &&ReplicatedVolume| own.copy_name(node) == name), view.replicated(name));
    match (by_copy, by_volume) {
        (Some(record), _) if record.diverged.contains(&node) => {
            let diverged = record.diverged.iter().copied().filter(|other| *other != node).collect();
            put(&mut transaction, view, ReplicatedVolume { diverged, ..record.clone() });
        }
        (Some(record), _) => {
            return Err(ReplicationError::OnlyStandby { name: record.name(), host: node_name(view, node) }.into());
        }
        (None, Some(record)) if record.pair.primary.node == node => {
            if let Some(user) = user_of(view, name) {
                return Err(ReplicationError::InUse { name: record.name(), user }.into());
            }
            // An apply that mounts the volume again must not find it deleted.
            let deployment = record.deployment.as_str();
            transaction.check_unchanged::<Deployment>(deployment, view.version::<Deployment>(deployment));
            put(&mut transaction, view, ReplicatedVolume { phase: ReplicationPhase::Removed, ..record.clone() });
            if let Some(copy) = view.copy_on(name, node).filter(|_| record.holds_data()) {
                transaction.delete::<VolumeCopy>(copy.key());
            }
        }
        (None, Some(_) | None) => return Ok(None),
    }
    Ok(Some(transaction))
}

/// A stopped service counts too. It would otherwise start again on a plain volume, although `jaco.yaml` asks for two
/// copies.
fn user_of(view: &View, volume: &str) -> Option<String> {
    let mut specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
    let declared = specs.find(|spec| spec.volumes.keys().any(|key| spec.engine_volume(key) == volume));
    let running = || view.list::<ReplicaDesired>().find(|replica| mounts(view, replica, volume));
    declared.map(|spec| spec.name.to_string()).or_else(|| running().map(|replica| replica.id.to_string()))
}

/// Whether the standby can take over from the primary now.
fn can_switch_over(view: &View, cluster: &Cluster<'_>, record: &ReplicatedVolume) -> bool {
    let group = Group::of(view, cluster, record);
    let standby = cluster.get(record.pair.standby.node).filter(|node| group.obstacle(node).is_none());
    standby.is_some() && group.plain_node.is_none() && record.holds_data() && record.pair.state.is_in_sync()
}

/// Rejects a drain or removal that would stop a replicated volume, leave it with one copy for good, or end its failover.
pub(crate) fn check_node_operation(view: &View, node: NodeId, kind: NodeOperationKind) -> Result<(), ReplicationError> {
    let cluster = Cluster::with_load(view);
    for record in view.list::<ReplicatedVolume>().filter(|record| record.holds_data() && record.has_role(node)) {
        let (name, host) = (record.name(), node_name(view, node));
        if record.pair.primary.node == node && !can_switch_over(view, &cluster, record) {
            return Err(ReplicationError::NoStandby { name, host });
        }
        let group = Group::of(view, &cluster, record);
        let mut others = cluster.nodes().filter(|other| !record.has_role(other.id));
        if kind == NodeOperationKind::Remove && others.all(|other| group.copy_obstacle(view, other).is_some()) {
            return Err(ReplicationError::NoReplacement { name, host });
        }
    }
    let removals = view.list::<NodeOperation>().filter(|other| other.kind == NodeOperationKind::Remove);
    let is_manager = |node| view.worker(node).is_none();
    let leaving = removals.filter(|other| other.node != node && !other.timed_out && is_manager(other.node)).count();
    let ends_failover = (MIN_VOTERS..=MIN_VOTERS + leaving).contains(&view.managers().count())
        && is_manager(node)
        && is_responsive(view, node);
    let replicated = view.list::<ReplicatedVolume>().find(|record| record.holds_data());
    if let Some(record) = replicated.filter(|_| kind == NodeOperationKind::Remove && ends_failover) {
        return Err(ReplicationError::TooFewLeft { name: record.name(), host: node_name(view, node) });
    }
    Ok(())
}

/// Whether a switchover takes this replica off its node when that node is drained.
pub(crate) fn follows_standby(view: &View, cluster: &Cluster<'_>, replica: &ReplicaDesired) -> bool {
    let records = view.list::<ReplicatedVolume>().filter(|record| record.deployment == replica.deployment);
    let mut own = records
        .filter(|record| record.phase != ReplicationPhase::Removed)
        .filter(|record| Group::of(view, cluster, record).services.contains_key(&replica.service))
        .peekable();
    let leaves = |record: &ReplicatedVolume| {
        (record.holds_data() && record.pair.primary.node != replica.node) || can_switch_over(view, cluster, record)
    };
    own.peek().is_some() && own.all(leaves)
}

/// Whether a node is still the primary or the standby of a volume, or has the only other copy until its successor is in
/// sync. A node that is down is not kept for that outdated copy.
pub(crate) fn occupied(view: &View, node: NodeId) -> bool {
    let is_former = |record: &ReplicatedVolume| record.former_standby == Some(node) && !view.is_lost(node);
    view.list::<ReplicatedVolume>().any(|record| record.holds_data() && (record.has_role(node) || is_former(record)))
}

/// Returns a volume on this node that is about to be in sync again, because both of its nodes respond.
pub(crate) fn not_in_sync(view: &View, node: NodeId) -> Option<&ReplicatedVolume> {
    view.list::<ReplicatedVolume>().filter(|record| record.holds_data() && record.has_role(node)).find(|record| {
        let nodes = [record.pair.primary.node, record.pair.standby.node];
        !matches!(record.pair.state, PairState::InSync(_)) && nodes.into_iter().all(|node| is_responsive(view, node))
    })
}
