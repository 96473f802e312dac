//! Plans the leader's changes for replicated volumes: requests to their primaries, and rescheduling after a takeover.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    Actor, CopyContent, DeploymentName, NodeId, NodeOperation, NodeOperationKind, NodeState, Pair, PairRequest,
    ReplicaDesired, ReplicaRole, ReplicatedVolume, ReplicationPhase, Stored, VolumeCopy,
};

use super::group::{Group, pairs};
use super::{put, start_over};
use crate::cluster::{Cluster, ClusterNode};
use crate::data::{diverged, node_name, plain_node};
use crate::draft;
use crate::pass::Pass;
use crate::service_plan::{Change, Put};

/// A standby that is down for longer is replaced. Until then, waiting is cheaper, because a replacement needs all data.
const MAX_STANDBY_ABSENCE_MS: u64 = 10 * 60_000;

/// The result of one pass.
#[derive(Default)]
pub(crate) struct ReplicationPlan {
    pub(crate) transactions: Vec<Transaction>,
    /// The deployments whose replicas these transactions reschedule. Their own plan would conflict with that.
    pub(crate) rescheduled: BTreeSet<DeploymentName>,
    /// When a standby's absence becomes too long, on the wall clock.
    pub(crate) wake_at_ms: Option<u64>,
}

pub(crate) fn plan(pass: &Pass<'_>, cluster: &Cluster<'_>) -> ReplicationPlan {
    let Pass { view, term, .. } = *pass;
    let (mut plan, mut planned) = (ReplicationPlan::default(), BTreeSet::new());
    let mut pairs = pairs(view);
    for record in view.list::<ReplicatedVolume>() {
        let mut transaction = Transaction::new(Actor::System);
        transaction.check_term(term);
        if record.phase == ReplicationPhase::Removed {
            if cluster.nodes().all(|node| record.cleared_by.contains(&node.id)) {
                let (key, version) = (record.key(), view.version::<ReplicatedVolume>(&record.key()));
                transaction.check_unchanged::<ReplicatedVolume>(&key, version).delete::<ReplicatedVolume>(key);
            }
        } else if let Some(node) = misplaced_source(view, record) {
            // At the limit of records, the volume stays plain, and its problem says so.
            let _at_limit = start_over(&mut transaction, view, record.clone(), (ReplicationPhase::Enabling, node));
        } else if !planned.contains(&record.volume) {
            let group = Group::of(view, cluster, record);
            let planner = GroupPlanner { pass, cluster, records: group.records(view), group: &group };
            let changes = planner.follow_primary(&record.deployment);
            if !changes.is_empty() {
                plan.transactions.push(draft::transaction(view, term, &record.deployment, &changes));
                plan.rescheduled.insert(record.deployment.clone());
            }
            plan.wake_at_ms = plan.wake_at_ms.into_iter().chain(planner.next_timeout_ms()).min();
            planner.update_requests(&mut transaction, &mut pairs);
            planned.extend(group.volumes);
        }
        plan.transactions.extend((!transaction.is_empty()).then_some(transaction));
    }
    plan
}

/// Returns the node of the plain volume if it is not the primary, which is the only node that could copy it to the pair.
fn misplaced_source(view: &View, record: &ReplicatedVolume) -> Option<NodeId> {
    let source = plain_node(view, &record.volume).filter(|_| record.phase == ReplicationPhase::Enabling);
    source.filter(|node| *node != record.pair.primary.node)
}

struct GroupPlanner<'a> {
    pass: &'a Pass<'a>,
    cluster: &'a Cluster<'a>,
    group: &'a Group<'a>,
    records: Vec<&'a ReplicatedVolume>,
}

impl GroupPlanner<'_> {
    /// Moves the volumes' copy records to their primaries and, once those are one node, the replicas too. Unlike other
    /// moves, this does not wait for the old containers, because DRBD already rejects their writes.
    fn follow_primary(&self, deployment: &DeploymentName) -> Vec<Change> {
        let view = self.pass.view;
        let mut changes = Vec::from_iter(self.records.iter().flat_map(|record| move_copy_record(view, record)));
        let primaries = BTreeSet::from_iter(self.records.iter().map(|record| view.primary_of(&record.volume)));
        let Some(primary) = primaries.first().and_then(|node| self.cluster.get((*node)?)) else { return changes };
        let has_all_data = primaries.len() == 1 && self.group.plain_node.is_none_or(|node| node == primary.id);
        let Some(spec) = view.active_spec(deployment).filter(|_| has_all_data) else { return changes };
        for (name, service) in &self.group.services {
            let left_behind = crate::data::anonymous::copies_for(view, spec, name).into_iter().map(|(_, copy)| copy);
            // An image often declares volumes that stay empty, so only a modified project file raises an alert.
            let abandon =
                |copy: &VolumeCopy| if copy.is_file() { diverged(view, copy, None) } else { copy.superseded() };
            changes.extend(left_behind.filter(|copy| copy.node != primary.id).map(|copy| Change::put(abandon(copy))));

            let is_misplaced = |replica: &&ReplicaDesired| {
                replica.service == **name && replica.role == ReplicaRole::Current && replica.node != primary.id
            };
            for replica in view.replicas_of(deployment).filter(is_misplaced) {
                changes.extend(reschedule(replica, service.exclusive, primary));
            }
        }
        changes
    }

    /// Enters the requested standbys in `pairs`, so that the groups of a lost node do not all choose the same one.
    fn update_requests(&self, transaction: &mut Transaction, pairs: &mut [Pair]) {
        let destination = self.destination();
        let Some(primary) = destination.or_else(|| self.wanted_primary()) else { return };
        let standby = self.wanted_standby(primary, pairs);
        let is_ready = |record: &&ReplicatedVolume| {
            let pair = record.pair;
            pair.primary.node == primary || (pair.standby.node == primary && pair.state.is_in_sync())
        };
        let may_switch_over = self.records.iter().all(is_ready) && !self.has_running_job();
        let has_arrived = self.records.iter().all(|record| record.pair.primary.node == primary);
        for record in &self.records {
            let request = if record.pair.primary.node == primary {
                standby.filter(|node| !record.has_role(*node)).map(PairRequest::ReplaceStandby)
            } else if record.pair.standby.node == primary {
                may_switch_over.then_some(PairRequest::SwitchOver(primary))
            } else {
                self.can_receive(primary).then_some(PairRequest::ReplaceStandby(primary))
            };
            if let Some(PairRequest::ReplaceStandby(node)) = request
                && let Some(pair) = pairs.iter_mut().find(|pair| **pair == record.pair)
            {
                pair.standby.node = node;
            }
            let destination = destination.filter(|_| !has_arrived);
            let former_standby = former_standby(record, request);
            let updated = ReplicatedVolume { request, destination, former_standby, ..(*record).clone() };
            if updated != **record {
                put(transaction, self.pass.view, updated);
            }
        }
    }

    /// Returns the destination of an operator's move, unless that has become impossible.
    fn destination(&self) -> Option<NodeId> {
        let destination = self.records.iter().find_map(|record| record.destination);
        let can_move = self.group.plain_node.is_none() && self.records.iter().all(|record| record.holds_data());
        destination.filter(|node| can_move && self.can_receive(*node))
    }

    fn wanted_primary(&self) -> Option<NodeId> {
        // A plain volume cannot switch over.
        if let Some(enabling) = self.records.iter().find(|record| !record.holds_data()) {
            return Some(enabling.pair.primary.node);
        }
        if self.group.plain_node.is_some() {
            return self.group.plain_node;
        }
        let primaries = || self.records.iter().map(|record| record.pair.primary.node);
        let may_stay = |node: &NodeId| {
            let node = self.cluster.get(*node).filter(|node| !node.has_operation && !node.is_evicted);
            node.is_some_and(|node| self.group.allows(node.id))
        };
        // In a split group, a node that is down must not draw the other volumes to it.
        let is_up = |node: &NodeId| self.cluster.get(*node).is_some_and(|node| node.is_reporting);
        let can_serve = |node: &NodeId| self.cluster.get(*node).is_some_and(|node| self.group.obstacle(node).is_none());
        let mut standbys = self.records.iter().map(|record| record.pair.standby.node);
        let staying = primaries().filter(may_stay).min_by_key(|node| !is_up(node));
        staying.or_else(|| standbys.find(can_serve)).or_else(|| primaries().next())
    }

    /// Prefers a node that already has a copy, because replacing it leaves only one until the resync has finished.
    fn wanted_standby(&self, primary: NodeId, pairs: &[Pair]) -> Option<NodeId> {
        let members = self.records.iter().flat_map(|record| [record.pair.primary.node, record.pair.standby.node]);
        let mut kept = members.filter(|node| *node != primary).filter_map(|node| self.cluster.get(node));
        let new = self.cluster.nodes().filter(|node| node.id != primary && self.can_receive(node.id));
        let new = new.filter(|node| self.records.iter().all(|record| record.candidates.contains(&node.id)));
        let kept = kept.find(|node| self.keeps_copies(node)).map(|node| node.id);
        kept.or_else(|| self.group.fewest_copies(pairs, new))
    }

    /// A drained or rebooting node stays the standby, because it is expected back.
    fn keeps_copies(&self, node: &ClusterNode<'_>) -> bool {
        let operation = self.pass.view.get::<NodeOperation>(&node.id.to_string());
        let is_being_removed = operation.is_some_and(|operation| operation.kind == NodeOperationKind::Remove);
        let has_stayed_away = self.absence_timeout_ms(node).is_some_and(|at_ms| at_ms <= self.pass.facts.wall_ms);
        let works = |record: &&ReplicatedVolume| {
            let is_in_sync = record.has_role(node.id) && record.pair.state.is_in_sync();
            (record.candidates.contains(&node.id) || is_in_sync) && !record.diverged.contains(&node.id)
        };
        self.group.allows(node.id) && self.records.iter().all(works) && !is_being_removed && !has_stayed_away
    }

    fn can_receive(&self, node: NodeId) -> bool {
        self.cluster.get(node).is_some_and(|node| self.group.copy_obstacle(self.pass.view, node).is_none())
    }

    fn absence_timeout_ms(&self, node: &ClusterNode<'_>) -> Option<u64> {
        let down_ms = || self.pass.view.last_down_ms(node.hostname.as_str()).unwrap_or(0);
        (node.state == NodeState::Down).then(|| down_ms() + MAX_STANDBY_ABSENCE_MS)
    }

    fn next_timeout_ms(&self) -> Option<u64> {
        let standbys = self.records.iter().filter_map(|record| self.cluster.get(record.pair.standby.node));
        standbys.filter_map(|node| self.absence_timeout_ms(node)).filter(|at_ms| *at_ms > self.pass.facts.wall_ms).min()
    }

    /// A switchover would stop the job, and lose its work.
    fn has_running_job(&self) -> bool {
        let mut replicas =
            self.records.iter().take(1).flat_map(|record| self.pass.view.replicas_of(&record.deployment));
        replicas.any(|replica| replica.role == ReplicaRole::Run && self.group.services.contains_key(&replica.service))
    }
}

fn former_standby(record: &ReplicatedVolume, request: Option<PairRequest>) -> Option<NodeId> {
    let standby = record.pair.standby;
    let earlier = record.former_standby.filter(|_| !record.pair.state.is_in_sync());
    let is_replaced = matches!(request, Some(PairRequest::ReplaceStandby(_))) && standby.content != CopyContent::New;
    earlier.or(is_replaced.then_some(standby.node))
}

/// A replicated volume has one [`VolumeCopy`] record, on its primary, so backups and jobs find it like any other volume.
fn move_copy_record(view: &View, record: &ReplicatedVolume) -> Vec<Change> {
    let primary = record.pair.primary.node;
    let is_left_behind = |copy: &&VolumeCopy| copy.node != primary && copy.was_chosen() && !copy.is_superseded();
    let Some(old) = view.copies_of(&record.volume).find(is_left_behind).filter(|_| record.holds_data()) else {
        return Vec::new();
    };
    let payload =
        vec![("volume", record.volume.clone()), ("src", node_name(view, old.node)), ("dst", node_name(view, primary))];
    let audit = Change::Audit { event: "volume_takeover", payload };
    vec![Change::delete(old), Change::put(VolumeCopy { node: primary, ..old.clone() }), audit]
}

/// Ignores the node's free capacity and the replica's dependencies, because no other node could run it. An exclusive
/// replica is deleted instead, so that it waits for its slot like any new one.
fn reschedule(replica: &ReplicaDesired, is_exclusive: bool, node: &ClusterNode<'_>) -> [Change; 2] {
    let payload = vec![
        ("deployment", replica.deployment.to_string()),
        ("service", replica.service.to_string()),
        ("replica_id", replica.id.to_string()),
        ("src", replica.hostname.to_string()),
        ("dst", node.hostname.to_string()),
        ("reason", "volume_takeover".to_owned()),
    ];
    let record = ReplicaDesired {
        node: node.id,
        hostname: node.hostname.clone(),
        generation: replica.generation + 1,
        outgoing_revision: None,
        ..replica.clone()
    };
    let change = match is_exclusive {
        true => Change::Delete { id: record.id },
        false => Change::Put(Box::new(Put { record, placed: None, old_copy: None, slot: None })),
    };
    [change, Change::Audit { event: "replica_rescheduled", payload }]
}
