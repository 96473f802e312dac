//! Reschedules replicas between nodes.
//!
//! Decides when a replica may stay, how it is moved, and what must stop before it starts on the new node.

use std::cell::LazyCell;

use jaco_types::Reschedule;

use super::*;
use crate::cluster::ClusterNode;
use crate::exclusive::{Assignment, MayStart};
use crate::placement::SpreadStep;

/// Whether the replica's node reports that this record's container is running, with no earlier container alongside it.
fn runs_alone(view: &View, record: &ReplicaDesired) -> bool {
    observed(view, record)
        .is_some_and(|observed| observed.state == ReplicaState::Running && observed.outgoing.is_none())
}

/// How a replica is moved off its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MoveKind {
    /// Its old copy keeps serving on the old node until the replica is running on the new one.
    Overlapping,
    /// It is not serving on the old node, so its record is simply assigned to the new node.
    Immediate,
    /// Its record is deleted, and recreated for the new node after the old node confirms that the container is gone.
    StopFirst,
}

impl<'a> ServicePlanner<'a, '_, '_> {
    /// Whether a replica stays on its node. An exclusive replica (one that must never run twice) also stays on a lost
    /// node until that node's lease, its time-limited permission to run the replica, expires. A service that others
    /// wait for, such as a migration, stays until it is known to have exited.
    pub(super) fn may_stay(
        &mut self,
        cluster: &Cluster<'_>,
        availability: Availability,
        replica_index: u32,
        record: &ReplicaDesired,
    ) -> bool {
        let spec = self.input.spec;
        let data = self.input.constraints.data.get(&replica_index);
        let has_follower_data = data.is_some_and(|data| data.has_follower_data_on(record.node));
        // A replica also stays if its service must share this node with other services.
        let must_stay =
            has_follower_data || self.shared_node() == Some(record.node) || !may_reschedule(cluster, spec, record);
        let node_allows = match availability {
            Availability::Active => true,
            Availability::Draining => must_stay,
            // Completed work is not repeated just because its node has failed.
            Availability::Down => {
                must_stay
                    || (record.spec_hash == self.hash
                        && !cluster.is_forced(record.node)
                        && is_completed(observed(self.input.view, record)))
            }
            Availability::Removed => false,
        };
        let placement_allows = match &spec.placement {
            Placement::Hosts(hosts) => cluster.get(record.node).is_some_and(|node| hosts.contains(node.hostname)),
            Placement::Spread | Placement::Pack => self.colocation.allows(replica_index, record.node),
            Placement::Global => true,
        };
        // The service may have gained a volume that another service has written to on another node.
        let may_go_to_data = spec.reschedule != Reschedule::Never && self.colocation.is_empty();
        let data_allows = !(may_go_to_data && data.is_some_and(|data| data.is_elsewhere(record.node)));
        let rules_permit = self.rules_allow(record) || must_stay;
        let may_still_be_running = self.input.constraints.is_awaited
            && cluster.may_still_run(record.node)
            && !observed(self.input.view, record).is_some_and(ReplicaObserved::has_ended);
        (node_allows && placement_allows && data_allows && rules_permit)
            || may_still_be_running
            || (!availability.is_alive() && self.may_still_run(record))
    }

    /// Whether `deploy.placement` and the node's host paths allow a replica to stay. Also counts the replica toward its
    /// node.
    fn rules_allow(&mut self, record: &ReplicaDesired) -> bool {
        let is_within_limit = self.input.spec.node_rules.max_replicas_per_node.is_none_or(|max| {
            let count = self.replicas_per_node.entry(record.node).or_default();
            *count += 1;
            *count <= max
        });
        is_within_limit
            && matches!(
                self.input.constraints.excluded.get(&record.node),
                None | Some(crate::admission::Exclusion::PathCheckPending)
            )
    }

    /// Whether this is an exclusive replica that may still be running on its lost node.
    fn may_still_run(&mut self, record: &ReplicaDesired) -> bool {
        if !self.input.spec.exclusive {
            return false;
        }
        let slot = self.input.view.get::<ExclusiveSlot>(record.id.as_str());
        // Treat a replica without a slot (the lock record that names the only node that may run it) as if its node
        // owned one.
        let assumed = ExclusiveSlot {
            replica: record.id.clone(),
            owner: record.node,
            epoch: 0,
            stop_within: None,
            released: false,
        };
        self.must_wait_for_slot(exclusive::available_from(slot.unwrap_or(&assumed), self.input.facts))
    }

    /// Whether a replica must wait for its slot. If the wait has a known end, schedules another pass for that time.
    fn must_wait_for_slot(&mut self, may_start: MayStart) -> bool {
        match may_start {
            MayStart::Now => false,
            MayStart::NotBefore(at) => {
                self.plan.lease_expires_at = Some(self.plan.lease_expires_at.map_or(at, |earliest| earliest.min(at)));
                true
            }
            MayStart::WhenReleased => true,
        }
    }

    /// Returns the node for all new replicas of the service, if there is one. Returns `None` for a service that shares
    /// another service's namespaces or volumes, because its replicas follow that service.
    pub(super) fn shared_node(&self) -> Option<NodeId> {
        if self.colocation.is_empty() { self.input.constraints.shared_node } else { None }
    }

    /// Returns the node that owns an exclusive replica's slot, if it can accept the replica. Any other node would have
    /// to wait for the slot.
    pub(super) fn preferred_owner(&self, cluster: &Cluster<'_>, instance: &Instance<'a>) -> Option<NodeId> {
        let slot = self.input.view.get::<ExclusiveSlot>(instance.id.as_str()).filter(|slot| !slot.released)?;
        let may_run = self.required_node(instance).is_none_or(|node| node == slot.owner)
            && !self.input.constraints.excluded.contains_key(&slot.owner)
            && cluster.get(slot.owner).is_some_and(|owner| owner.can_accept(&self.reservation) && !owner.is_evicted);
        (self.input.spec.exclusive && may_run).then_some(slot.owner)
    }

    /// Returns the node that stores an instance's data. A replica that shares another service's namespaces or volumes
    /// follows that service, but waits rather than start without the data that it writes.
    pub(super) fn data_node(&self, instance: &Instance<'a>) -> Option<NodeId> {
        let data = self.input.constraints.data.get(&instance.number)?;
        if self.colocation.is_empty() {
            return data.node();
        }
        if self.input.spec.reschedule == Reschedule::Always {
            return None;
        }
        data.written_node()
    }

    /// Returns the only node allowed for an instance, if any: the node with its data, or else the node of the services
    /// that it must be co-located with.
    fn required_node(&self, instance: &Instance<'a>) -> Option<NodeId> {
        self.data_node(instance).or_else(|| self.shared_node())
    }

    /// Whether an instance may be placed on a node. `owner` is its [`ServicePlanner::preferred_owner`].
    pub(super) fn may_place_on(&self, owner: Option<NodeId>, instance: &Instance<'a>, node: NodeId) -> bool {
        !self.input.constraints.excluded.contains_key(&node)
            && !self.input.constraints.waiting_nodes.contains_key(&node)
            && self.input.constraints.missing_data(instance.number).is_none()
            && self.input.constraints.data.get(&instance.number).is_none_or(|data| !data.outdated.contains(&node))
            && self.colocation.allows(instance.number, node)
            && self.required_node(instance).is_none_or(|required| required == node)
            && owner.is_none_or(|owner| owner == node)
    }

    /// Whether something must end before a replica may be created on this node: its stop-first container on another
    /// node, a container that may write to the same volume, or another node's lease on the replica.
    pub(super) fn must_wait(&mut self, cluster: &Cluster<'_>, id: &ReplicaId, node: NodeId) -> bool {
        let view = self.input.view;
        let elsewhere = view.get::<ReplicaObserved>(id.as_str()).filter(|observed| observed.node != node);
        let awaits_old_container = self.order == ReplaceOrder::StopFirst
            && elsewhere.is_some_and(|observed| self.awaits_stop_on(cluster, observed.node));
        let may_still_be_running = self.input.constraints.is_awaited
            && elsewhere.is_some_and(|observed| {
                cluster.may_still_run(observed.node) && !observed.has_ended() && observed.state != ReplicaState::Stopped
            });
        let slot = if self.input.spec.exclusive { view.get::<ExclusiveSlot>(id.as_str()) } else { None };
        awaits_old_container
            || may_still_be_running
            || self.has_concurrent_writer(id, node)
            || self.awaits_predecessor_file(cluster)
            || self.must_wait_for_slot(exclusive::may_start(slot, node, self.input.facts))
    }

    /// Whether this node still runs a container that is being removed and may write to the same volume or file as the
    /// replica `id`. Such a container is a replica of this service under its former name, with another index, or from
    /// an earlier placement mode.
    fn has_concurrent_writer(&self, id: &ReplicaId, node: NodeId) -> bool {
        let ServiceInput { view, deployment, spec, services, name, .. } = self.input;
        let is_deleted_now = |id: &ReplicaId| {
            self.plan.changes.iter().any(|change| matches!(change, Change::Delete { id: own } if own == id))
        };
        let is_being_removed = |observed: &ReplicaObserved| {
            let desired = view.get::<ReplicaDesired>(observed.id.as_str());
            if observed.service == **name {
                let is_peer = observed.id != *id && self.order == ReplaceOrder::StopFirst;
                return is_peer && (desired.is_none() || is_deleted_now(&observed.id));
            }
            let had_data = self.input.update.stable_spec(&observed.service).is_none_or(ServiceSpec::has_named_data);
            desired.is_none_or(|desired| !services.contains_key(&observed.service) && had_data && !desired.is_run())
        };
        (spec.is_stateful() || self.input.constraints.data.values().any(|data| data.written_node() == Some(node)))
            && view.list_prefix::<ReplicaObserved>(&format!("{}-", deployment.name)).any(|observed| {
                observed.node == node && observed.deployment == deployment.name && is_being_removed(observed)
            })
    }

    /// Whether this service is new, and a service that it may have been renamed from is still using a file that both
    /// write to, on any node. Only after that service exits do the records show whether the file holds data, and where.
    fn awaits_predecessor_file(&self, cluster: &Cluster<'_>) -> bool {
        let ServiceInput { view, deployment, spec, services, update, name, .. } = self.input;
        let is_predecessor = |observed: &ReplicaObserved| {
            observed.deployment == deployment.name
                && !services.contains_key(&observed.service)
                && cluster.availability(observed.node).is_alive()
                && view.get::<ReplicaDesired>(observed.id.as_str()).is_none_or(|desired| !desired.is_run())
                && update
                    .stable_spec(&observed.service)
                    .is_some_and(|before| crate::data::anonymous::write_same_file(before, spec))
        };
        update.stable_spec(name).is_none()
            && spec.container.project_mounts().any(|mount| !mount.read_only)
            && view.list_prefix::<ReplicaObserved>(deployment.name.as_str()).any(is_predecessor)
    }

    /// Returns the slot to store together with this record, or `None` if the stored slot is correct or the service is
    /// not exclusive.
    pub(super) fn changed_exclusive_slot(&self, record: &ReplicaDesired) -> Option<ExclusiveSlot> {
        if !self.input.spec.exclusive {
            return None;
        }
        let view = self.input.view;
        let assignment = Assignment {
            replica: &record.id,
            node: record.node,
            stop_within: ExclusiveSlot::time_to_stop(self.input.spec.container.stop_grace_period),
            is_new: view.version::<ReplicaDesired>(record.id.as_str()).is_none(),
            older_containers_stopped: record.spec_hash == self.hash && runs_alone(view, record),
        };
        exclusive::acquire(view.get(record.id.as_str()), &assignment, view.index())
    }

    /// Moves a replica to `node`, whose load already includes it. If the old container must stop first, this pass only
    /// initiates the stop, and a later pass recreates the replica.
    pub(super) fn move_to(&mut self, cluster: &mut Cluster<'_>, replica: &ExistingReplica<'a>, node: NodeId) {
        let mut old_copy = None;
        let kind = match self.move_kind(cluster, replica) {
            MoveKind::Immediate if self.has_concurrent_writer(&replica.record.id, node) => MoveKind::StopFirst,
            kind @ (MoveKind::Immediate | MoveKind::StopFirst | MoveKind::Overlapping) => kind,
        };
        match kind {
            MoveKind::StopFirst => {
                self.delete(cluster, replica.record);
                if let ReplicaIndex::Index(replica_index) = replica.record.index {
                    self.plan.abandoned_data.insert(replica_index, replica.record.node);
                }
                cluster.remove_load(node, &self.reservation);
                self.plan.has_leftovers = true;
                return;
            }
            MoveKind::Overlapping => {
                let is_new =
                    |copy: &ReplicaDesired| self.input.view.version::<ReplicaDesired>(copy.id.as_str()).is_none();
                old_copy = replica.record.to_old_copy().filter(is_new);
                self.plan.has_leftovers = true;
            }
            MoveKind::Immediate => {}
        }
        if old_copy.is_none() {
            cluster.remove_load(replica.record.node, &Reservation::of_replica(self.input.view, replica.record));
        }
        let record = self.recreated_record(cluster, replica, node);
        self.put(cluster, Put { record, placed: Some(node), old_copy, slot: None }, true);
    }

    pub(super) fn audit_move(
        &mut self,
        event: &'static str,
        cluster: &Cluster<'_>,
        record: &ReplicaDesired,
        to: NodeId,
        reason: &str,
    ) {
        let dst = cluster.get(to).map(|node| node.hostname.to_string()).unwrap_or_default();
        let fields = [
            ("replica_id", record.id.to_string()),
            ("src", record.hostname.to_string()),
            ("dst", dst),
            ("reason", reason.to_owned()),
        ];
        let left_behind = crate::data::written_by(self.input.view, record);
        let left_behind =
            (!left_behind.is_empty() && to != record.node).then(|| ("left_behind", left_behind.join(", ")));
        self.audit(event, fields.into_iter().chain(left_behind));
    }

    /// Whether a move off this node waits for the node to report that the old container is gone. A node that has lost
    /// Docker cannot report that, but may keep running its containers. Only replicas that must never run twice wait for
    /// such a node.
    fn awaits_stop_on(&self, cluster: &Cluster<'_>, node: NodeId) -> bool {
        let must_not_overlap =
            self.input.spec.exclusive || self.input.constraints.is_awaited || self.input.spec.is_stateful();
        let has_lost_engine = cluster.get(node).is_some_and(ClusterNode::has_lost_engine);
        cluster.availability(node).is_alive() && (must_not_overlap || !has_lost_engine)
    }

    fn move_kind(&self, cluster: &Cluster<'_>, replica: &ExistingReplica<'a>) -> MoveKind {
        let is_alive = |node: NodeId| self.awaits_stop_on(cluster, node);
        if !is_alive(replica.record.node) {
            // The replica's previous node may have returned with its container still running.
            let last_seen = self.input.view.get::<ReplicaObserved>(replica.record.id.as_str());
            let is_still_there = last_seen.is_some_and(|observed| is_alive(observed.node));
            let must_stop = is_still_there && self.order == ReplaceOrder::StopFirst;
            return if must_stop { MoveKind::StopFirst } else { MoveKind::Immediate };
        }
        match self.order {
            ReplaceOrder::StopFirst if self.cannot_be_created(replica) => MoveKind::Immediate,
            ReplaceOrder::StopFirst => MoveKind::StopFirst,
            ReplaceOrder::StartFirst if replica.is_serving => MoveKind::Overlapping,
            ReplaceOrder::StartFirst => MoveKind::Immediate,
        }
    }

    /// Deletes the old copies that are no longer needed, because their replica is serving on the new node, is back on
    /// the old node or was removed, or because the old node is lost.
    pub(super) fn finish_moves(
        &mut self,
        cluster: &mut Cluster<'_>,
        instances: &[Instance<'a>],
        old_copies: Vec<&'a ReplicaDesired>,
    ) {
        for record in old_copies {
            let replica_index = match record.index {
                ReplicaIndex::Index(replica_index) => replica_index,
                // Unreachable: a global replica has no old copy.
                ReplicaIndex::Host(_) => continue,
            };
            let instance = usize::try_from(replica_index).ok().and_then(|replica_index| instances.get(replica_index));
            let replica = instance
                .filter(|instance| instance.index == record.index)
                .and_then(|instance| instance.replica.as_ref());
            let is_needed = replica.is_some_and(|replica| !replica.is_verified() && replica.record.node != record.node)
                && cluster.availability(record.node).is_alive();
            // Mark the replica as moving even if its old copy is deleted, because the old copy's id becomes free for
            // another move only after this pass.
            self.moving.insert(replica_index);
            if is_needed {
                self.plan.has_leftovers = true;
            } else {
                self.delete(cluster, record);
            }
        }
    }

    /// Returns the next move that evens out the service's replicas across nodes, as the position of an instance and its
    /// new node. Moves happen one at a time, only for start-first replicas, and only while the service is otherwise
    /// settled.
    pub(super) fn next_spread_move(
        &mut self,
        cluster: &Cluster<'_>,
        placer: &Placer<'_>,
        instances: &[Instance<'a>],
        settled: bool,
    ) -> Option<(usize, NodeId)> {
        let spec = self.input.spec;
        let may_rebalance = spec.placement == Placement::Spread
            && spec.node_rules.spread_over.is_empty()
            && self.input.constraints.is_movable(spec);
        let is_idle = settled
            && !self.plan.has_open_rollout()
            && self.waiting == 0
            && self.moving.is_empty()
            && self.input.unmet.is_empty();
        if !may_rebalance {
            return None;
        }
        let left_behind =
            LazyCell::new(|| self.failed_hosts(|id| instances.iter().any(|instance| instance.id.as_str() == id)));
        let is_allowed = |node: &ClusterNode<'_>| {
            !self.input.constraints.excluded.contains_key(&node.id) && !left_behind.contains(&node.hostname.as_str())
        };
        let (from, to) = match placer.spread_step(cluster, is_allowed) {
            SpreadStep::Balanced => return None,
            SpreadStep::NoCapacity => {
                self.plan.needs_another_pass = true;
                return None;
            }
            SpreadStep::Move { from, to } => (from, to),
        };
        let is_settled = |instance: &Instance<'a>| {
            instance.replica.as_ref().is_some_and(|replica| replica.is_serving && !replica.outdated())
        };
        if !is_idle || !instances.iter().all(is_settled) {
            self.plan.needs_another_pass = true;
            return None;
        }
        let can_move = |instance: &Instance<'a>| {
            let replica = instance.replica.as_ref().filter(|replica| replica.record.node == from);
            replica.is_some_and(|replica| !cluster.is_stateful(spec, replica.record))
        };
        instances.iter().rposition(can_move).map(|position| (position, to))
    }
}
