//! Plans the replicas of one service: their count, nodes and settings, and which of them change in this pass.

mod colocation;
mod evictions;
mod instances;
mod moves;
mod rolling;
mod skipped;
mod standbys;
mod timed_wait;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, ExclusiveSlot, HealthVerification, NodeId, Placement, ReplaceOrder, ReplicaDesired, ReplicaId,
    ReplicaIndex, ReplicaObserved, ReplicaRole, ReplicaState, RolloutPolicy, ServiceName, ServiceSpec, SpecHash,
};

use self::colocation::ColocationRules;
use crate::cluster::{Availability, Cluster, may_reschedule};
use crate::constraints::PlacementConstraints;
use crate::deployment_update::DeploymentUpdate;
use crate::exclusive;
use crate::facts::Facts;
use crate::placement::{self, Placer};
use crate::rejection::{BoundBy, PlacementRequest};
use crate::resources::Reservation;
use crate::service_plan::{Change, CreateBlocker, PlannedReplica, Put, ServicePlan};

/// The input for planning a service.
pub(crate) struct ServiceInput<'a, 'p> {
    pub(crate) view: &'a View,
    pub(crate) facts: &'a Facts,
    pub(crate) deployment: &'a Deployment,
    pub(crate) name: &'a ServiceName,
    pub(crate) spec: &'a ServiceSpec,
    /// Required dependencies that are not met yet.
    pub(crate) unmet: Vec<ServiceName>,
    /// The unmet dependencies that are waiting for a failed node.
    pub(crate) unmet_on_failed_nodes: Vec<ServiceName>,
    /// Services that hold back only this service's rollout. New and rescheduled replicas start regardless.
    pub(crate) still_updating: Vec<ServiceName>,
    /// The plans of the co-located services, whose namespaces or volumes this service's containers share.
    pub(crate) colocated: Vec<&'p ServicePlan<'a>>,
    pub(crate) constraints: PlacementConstraints<'a>,
    pub(crate) update: &'p DeploymentUpdate<'a>,
    /// Whether `unmet` includes a `pre_deploy` job or a service that must complete first.
    pub(crate) awaits_migration: bool,
    /// Whether a route or a published port forwards to the service.
    pub(crate) receives_requests: bool,
    /// See [`DeploymentUpdate::takes_over`].
    pub(crate) takes_over_traffic: bool,
    /// All services of the deployment.
    pub(crate) services: &'a BTreeMap<ServiceName, ServiceSpec>,
}

/// An instance that the service should have, whether or not its replica exists yet: one per replica index, or one per
/// node for a global service.
struct Instance<'a> {
    index: ReplicaIndex,
    id: ReplicaId,
    /// The replica index, or 0 for a global service.
    number: u32,
    /// The node, for a global service.
    pinned_node: Option<NodeId>,
    replica: Option<ExistingReplica<'a>>,
}

/// An instance's replica as it was before the pass.
struct ExistingReplica<'a> {
    record: &'a ReplicaDesired,
    observed: Option<&'a ReplicaObserved>,
    /// Whether it has the settings of the active revision.
    same_spec: bool,
    /// Whether it stays on its node.
    stays: bool,
    /// Whether it was observed running on a live node.
    is_serving: bool,
}

impl ExistingReplica<'_> {
    fn outdated(&self) -> bool {
        !(self.same_spec && self.stays)
    }

    fn is_verifying(&self) -> bool {
        self.observed.is_some_and(|observed| observed.trial.is_some())
    }

    /// Whether the replica is serving and has passed health verification, or has completed.
    fn is_verified(&self) -> bool {
        (self.is_serving && !self.is_verifying()) || is_completed(self.observed)
    }

    /// Returns the revision of the container that receives the replica's requests, which is the old container until the
    /// new one passes health verification.
    fn serving_revision(&self) -> Option<u64> {
        if self.can_stop_safely() { self.record.outgoing_revision } else { Some(self.record.revision) }
    }

    /// Whether the container can be stopped without losing capacity, because it is not serving or its predecessor still
    /// is.
    fn can_stop_safely(&self) -> bool {
        !self.is_serving
            || (self.stays && self.is_verifying() && self.observed.is_some_and(|observed| observed.outgoing.is_some()))
    }
}

/// Returns a desired replica's observation (the state that its node has reported), if it matches the record's node and
/// generation. The generation increases whenever the replica needs a new container.
pub(crate) fn observed<'a>(view: &'a View, record: &ReplicaDesired) -> Option<&'a ReplicaObserved> {
    view.get::<ReplicaObserved>(record.id.as_str())
        .filter(|observed| observed.generation == record.generation && observed.node == record.node)
}

fn is_completed(observed: Option<&ReplicaObserved>) -> bool {
    observed.is_some_and(|observed| observed.state == ReplicaState::Completed)
}

/// Plans one service. `existing` lists its desired replicas in the view.
pub(crate) fn plan_service<'a>(
    input: &ServiceInput<'a, '_>,
    cluster: &mut Cluster<'_>,
    existing: &[&'a ReplicaDesired],
) -> ServicePlan<'a> {
    let desired_replicas = match input.spec.placement {
        Placement::Global => None,
        Placement::Spread | Placement::Pack | Placement::Hosts(_) => Some(input.spec.replicas),
    };
    let mut planner = ServicePlanner {
        input,
        hash: input.spec.hash(),
        order: if input.constraints.is_awaited { ReplaceOrder::StopFirst } else { input.spec.reschedule_order() },
        policy: input.update.policy(input.spec),
        reservation: Reservation::of(input.spec),
        colocation: ColocationRules::new(&input.colocated),
        plan: ServicePlan { desired_replicas, ..ServicePlan::default() },
        waiting: 0,
        moving: BTreeSet::new(),
        replicas_per_node: BTreeMap::new(),
    };
    if input.deployment.outcomes.skipped.get(input.name) == Some(&planner.hash) {
        planner.plan_skipped(cluster, existing);
        return planner.plan;
    }
    planner.plan.rollout = planner.current_rollout(cluster, existing);
    let [existing, old_copies, standbys] = [ReplicaRole::Current, ReplicaRole::OldCopy, ReplicaRole::Spare]
        .map(|role| Vec::from_iter(existing.iter().copied().filter(|record| record.role == role)));
    let (instances, surplus) = planner.instances(cluster, &existing);
    planner.remove_surplus(cluster, &instances, surplus);
    planner.finish_moves(cluster, &instances, old_copies);
    let kept = instances
        .iter()
        .filter_map(|instance| instance.replica.as_ref())
        .filter(|replica| replica.stays)
        .map(|replica| replica.record.node);
    // A replica from a lost node may use the capacity reserved by its standby (the temporary extra container that
    // serves in its place), which is removed as soon as the replica is serving.
    let has_lost_replica = existing.iter().any(|record| !cluster.availability(record.node).is_alive());
    let reclaimable = if has_lost_replica { &standbys[..] } else { &[] };
    let reclaimed: Vec<_> =
        reclaimable.iter().map(|standby| (standby.node, Reservation::of_replica(input.view, standby))).collect();
    reclaimed.iter().for_each(|(node, reservation)| cluster.remove_load(*node, reservation));
    let mut placer = Placer::new(input.spec, kept);
    planner.plan_instances(cluster, &mut placer, &instances);
    reclaimed.iter().for_each(|(node, reservation)| cluster.add_load(*node, reservation));
    planner.plan_standbys(cluster, &mut placer, &instances, standbys);
    planner.plan
}

struct ServicePlanner<'a, 'i, 'p> {
    input: &'i ServiceInput<'a, 'p>,
    hash: SpecHash,
    /// The replacement order for rescheduling between nodes.
    order: ReplaceOrder,
    policy: RolloutPolicy,
    reservation: Reservation,
    colocation: ColocationRules,
    plan: ServicePlan<'a>,
    /// The number of missing replicas that must wait until an earlier container is gone.
    waiting: usize,
    /// The indexes of the replicas that have an old copy (a container that keeps serving during a move) on another
    /// node, or had one until this pass.
    moving: BTreeSet<u32>,
    /// The number of replicas found on each node so far. Counted only with `max_replicas_per_node`.
    replicas_per_node: BTreeMap<NodeId, u32>,
}

impl<'a> ServicePlanner<'a, '_, '_> {
    /// Creates, replaces, reschedules or keeps the replica of each instance.
    fn plan_instances(&mut self, cluster: &mut Cluster<'_>, placer: &mut Placer<'_>, instances: &[Instance<'a>]) {
        let created = self.create_missing(cluster, placer, instances);
        let replaced = self.choose_replacements(cluster, instances, created.len());
        let spread_move = self.next_spread_move(cluster, placer, instances, created.is_empty() && replaced.is_empty());
        let mut unplaced = Vec::new();
        for (position, instance) in instances.iter().enumerate() {
            if instance.replica.as_ref().is_some_and(|replica| self.evict(cluster, placer, instance, replica)) {
                continue;
            }
            match (&instance.replica, created.get(&position), spread_move) {
                (None, Some(node), _) => self.create(cluster, instance, *node),
                (None, None, _) => unplaced.push(instance),
                (Some(replica), ..) if replaced.contains(&position) => {
                    if !self.replace(cluster, placer, instance, replica) {
                        unplaced.push(instance);
                    }
                }
                (Some(replica), _, Some((moved, node))) if moved == position => {
                    cluster.add_load(node, &self.reservation);
                    self.audit_move("rebalance_moved", cluster, replica.record, node, "levelling");
                    self.move_to(cluster, replica, node);
                }
                (Some(replica), ..) => self.refresh(cluster, replica),
            }
        }
        let constraints = &self.input.constraints;
        let missing_data = |instance: &&Instance<'a>| match instance.pinned_node {
            Some(node) => constraints.waiting_nodes.get(&node),
            None => constraints.missing_data(instance.number).or(constraints.waiting_nodes.values().next()),
        };
        if let Some(reason) = unplaced.iter().find_map(missing_data) {
            self.plan.blocker = Some(CreateBlocker::DataMissing(reason.clone()));
        }
        let count = unplaced.len() - self.waiting;
        let has_no_node = self.input.spec.placement == Placement::Global && self.plan.replicas.is_empty();
        if self.plan.blocker.is_none() && (count > 0 || has_no_node) {
            let bound = unplaced
                .iter()
                .find_map(|instance| Some((self.data_node(instance)?, BoundBy::Data)))
                .or_else(|| Some((self.shared_node()?, BoundBy::Services)));
            let request = PlacementRequest {
                service: self.input.spec,
                excluded: &self.input.constraints.excluded,
                bound_node: bound,
                counts: placer.counts.clone(),
            };
            self.plan.blocker =
                Some(CreateBlocker::Unplaceable(placement::placement_failure(&request, cluster, count)));
        }
    }

    /// Returns the generation for a new replica. An observation of an earlier replica with the same id must not be
    /// mistaken for one of the new replica. That observation may not have arrived yet, so the generation is also at
    /// least the revision number, which keeps increasing after a deployment is deleted.
    fn first_generation(&self, id: &ReplicaId) -> u64 {
        let next_observed =
            self.input.view.get::<ReplicaObserved>(id.as_str()).map_or(0, |observed| observed.generation + 1);
        next_observed.max(self.input.deployment.active_revision)
    }

    /// Returns the order in which a container is replaced on its node.
    fn replace_order(&self) -> ReplaceOrder {
        if self.input.constraints.is_awaited {
            ReplaceOrder::StopFirst
        } else {
            self.input.spec.replace_order(self.policy.order)
        }
    }

    fn audit(&mut self, event: &'static str, facts: impl IntoIterator<Item = (&'static str, String)>) {
        let subject =
            [("deployment", self.input.deployment.name.to_string()), ("service", self.input.name.to_string())];
        self.plan.changes.push(Change::Audit { event, payload: subject.into_iter().chain(facts).collect() });
    }

    fn create(&mut self, cluster: &Cluster<'_>, instance: &Instance<'a>, node: NodeId) {
        let Some(hostname) = cluster.get(node).map(|node| node.hostname.clone()) else { return };
        let last_stable = self.last_stable_while_frozen(instance);
        let verification = if last_stable.is_some() { None } else { self.verification() };
        let waiting_on = if last_stable.is_some() { Vec::new() } else { self.input.unmet.clone() };
        let (revision, spec_hash) =
            last_stable.unwrap_or_else(|| (self.input.deployment.active_revision, self.hash.clone()));
        let record = ReplicaDesired {
            id: instance.id.clone(),
            deployment: self.input.deployment.name.clone(),
            service: self.input.name.clone(),
            index: instance.index.clone(),
            role: ReplicaRole::Current,
            node,
            hostname,
            revision,
            spec_hash,
            generation: self.first_generation(&instance.id),
            attempt: self.input.deployment.attempt,
            order: self.replace_order(),
            waiting_on,
            trial: verification,
            outgoing_revision: None,
        };
        self.put(cluster, Put { record, placed: Some(node), old_copy: None, slot: None }, true);
    }

    /// Gives a replica its new settings, and a new node if it needs one. Returns `false`, and leaves the replica
    /// unchanged, if it needs a new node and none is available.
    fn replace(
        &mut self,
        cluster: &mut Cluster<'_>,
        placer: &mut Placer<'_>,
        instance: &Instance<'a>,
        replica: &ExistingReplica<'a>,
    ) -> bool {
        let before = Reservation::of_replica(self.input.view, replica.record);
        let fits = cluster
            .get(replica.record.node)
            .is_some_and(|node| node.shortfall(&self.reservation.excess_over(&before)).is_none());
        if replica.stays && fits && self.input.constraints.missing_data(instance.number).is_none() {
            cluster.remove_load(replica.record.node, &before);
            cluster.add_load(replica.record.node, &self.reservation);
            let record = self.recreated_record(cluster, replica, replica.record.node);
            self.put(cluster, Put { record, placed: None, old_copy: None, slot: None }, true);
            return true;
        }
        let owner = self.preferred_owner(cluster, instance);
        // A replica that no longer fits on its node is rescheduled only if it has no data there.
        let may_leave = !replica.stays
            || (self.input.spec.reschedule != jaco_types::Reschedule::Never
                && !cluster.is_stateful(self.input.spec, replica.record));
        let placed =
            placer.place(cluster, instance.number, |node| may_leave && self.may_place_on(owner, instance, node));
        let Some(node) = placed else {
            self.refresh(cluster, replica);
            return false;
        };
        let reason = match cluster.availability(replica.record.node) {
            Availability::Active => "placement_changed",
            Availability::Draining => "node_drained",
            Availability::Down => "node_down",
            Availability::Removed => "node_removed",
        };
        self.audit_move("replica_rescheduled", cluster, replica.record, node, reason);
        self.move_to(cluster, replica, node);
        true
    }

    /// Returns the record for a replica that gets a new container on `node`. It has the active revision's settings
    /// unless the rollout is frozen (see [`ServicePlanner::is_frozen`]).
    fn recreated_record(&self, cluster: &Cluster<'_>, replica: &ExistingReplica<'a>, node: NodeId) -> ReplicaDesired {
        let hostname = cluster.get(node).map_or_else(|| replica.record.hostname.clone(), |node| node.hostname.clone());
        if !replica.same_spec && self.is_frozen() {
            return ReplicaDesired {
                node,
                hostname,
                generation: replica.record.generation + 1,
                ..replica.record.clone()
            };
        }
        let old_node = replica.record.node;
        let is_failover = replica.same_spec
            && (!cluster.availability(old_node).is_alive() || cluster.get(old_node).is_some_and(|old| old.is_evicted));
        ReplicaDesired {
            node,
            hostname,
            revision: self.input.deployment.active_revision,
            spec_hash: self.hash.clone(),
            generation: replica.record.generation + 1,
            attempt: self.input.deployment.attempt,
            order: self.replace_order(),
            waiting_on: if is_failover { self.still_unmet(replica.record) } else { self.input.unmet.clone() },
            trial: self.verification(),
            outgoing_revision: if cluster.has_rollouts { replica.serving_revision() } else { None },
            ..replica.record.clone()
        }
    }

    /// Keeps a replica's container. If its settings match the active revision, its record is updated to that revision
    /// and the deployment's current attempt number, which every apply and rollback increments.
    fn refresh(&mut self, cluster: &Cluster<'_>, replica: &ExistingReplica<'a>) {
        if !replica.same_spec {
            self.plan.replicas.push(self.planned(cluster, Cow::Borrowed(replica.record), false));
            return;
        }
        let hostname = cluster
            .get(replica.record.node)
            .map_or_else(|| replica.record.hostname.clone(), |node| node.hostname.clone());
        let record = ReplicaDesired {
            hostname,
            revision: self.input.deployment.active_revision,
            attempt: self.input.deployment.attempt,
            order: self.replace_order(),
            waiting_on: self.waiting_on(replica),
            trial: self.remaining_verification(replica),
            ..replica.record.clone()
        };
        if record == *replica.record && self.changed_exclusive_slot(&record).is_none() {
            self.plan.replicas.push(self.planned(cluster, Cow::Borrowed(replica.record), replica.stays));
        } else {
            self.put(cluster, Put { record, placed: None, old_copy: None, slot: None }, replica.stays);
        }
    }

    /// Returns the health verification request for a container that is kept. The request is never added to an existing
    /// container, and is removed once the container has passed and the rollout has ended.
    fn remaining_verification(&self, replica: &ExistingReplica<'a>) -> Option<HealthVerification> {
        let existing = replica.record.trial?;
        match self.verification() {
            Some(from_rollout) => Some(from_rollout),
            None if replica.is_verifying() => Some(existing),
            None => None,
        }
    }

    /// Returns the dependencies that an existing replica waits for. Dependencies only delay a start: once they are met,
    /// the replica waits again only if it is not running when a new attempt begins.
    fn waiting_on(&self, replica: &ExistingReplica<'a>) -> Vec<ServiceName> {
        let is_running = replica.observed.is_some_and(|observed| {
            matches!(observed.state, ReplicaState::Running | ReplicaState::Degraded | ReplicaState::Completed)
        });
        let new_attempt = replica.record.attempt != self.input.deployment.attempt;
        if is_running || (replica.record.waiting_on.is_empty() && !new_attempt) {
            Vec::new()
        } else if new_attempt {
            self.input.unmet.clone()
        } else {
            self.still_unmet(replica.record)
        }
    }

    /// Returns the dependencies that a replica keeps waiting for. A running container would not stop because a
    /// dependency's node failed, so a replica does not start waiting for such a dependency either.
    fn still_unmet(&self, record: &ReplicaDesired) -> Vec<ServiceName> {
        let is_awaited =
            |name: &&ServiceName| record.waiting_on.contains(name) || !self.input.unmet_on_failed_nodes.contains(name);
        self.input.unmet.iter().filter(is_awaited).cloned().collect()
    }

    fn put(&mut self, cluster: &Cluster<'_>, mut put: Put, settled: bool) {
        put.slot = self.changed_exclusive_slot(&put.record);
        let planned = self.planned(cluster, Cow::Owned(put.record.clone()), settled);
        self.plan.changes.push(Change::Put(Box::new(put)));
        self.plan.replicas.push(planned);
    }

    fn delete(&mut self, cluster: &mut Cluster<'_>, record: &ReplicaDesired) {
        self.plan.changes.push(Change::Delete { id: record.id.clone() });
        cluster.remove_load(record.node, &Reservation::of_replica(self.input.view, record));
    }

    fn planned(&self, cluster: &Cluster<'_>, record: Cow<'a, ReplicaDesired>, is_settled: bool) -> PlannedReplica<'a> {
        let observed = observed(self.input.view, &record);
        let is_fresh = observed.is_some_and(|observed| observed.attempt == record.attempt);
        // `is_unobserved` ignores an unresponsive node, which is reported only through `node_lost`, so that restarting
        // its daemon does not change any deployment's status.
        let is_unobserved = cluster.get(record.node).is_some_and(|node| !node.can_run)
            && observed.is_some_and(|observed| observed.state == ReplicaState::Running);
        let (state, code) = match observed {
            Some(_) if is_unobserved => (Some(ReplicaState::Pending), Some(jaco_types::ErrorCode::DockerError)),
            Some(observed) => (Some(observed.state), observed.code.filter(|_| is_fresh)),
            None => (None, None),
        };
        PlannedReplica {
            is_current: record.revision == self.input.deployment.active_revision && record.spec_hash == self.hash,
            is_settled,
            is_verifying: observed.is_some_and(|observed| observed.trial.is_some()),
            awaits_health: observed.is_some_and(ReplicaObserved::awaits_health),
            is_unobserved,
            node_lost: !cluster.availability(record.node).is_alive() && !is_completed(observed),
            state,
            code,
            is_fresh,
            record,
        }
    }
}
