//! Plans the replicas of one service: their number, nodes and settings, and which of them change now.

mod companion;
mod moves;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    Deployment, ExclusiveSlot, NodeId, Placement, ReplaceOrder, ReplicaDesired, ReplicaId, ReplicaIndex,
    ReplicaObserved, ReplicaRole, ReplicaState, ServiceName, ServiceSpec, SpecHash,
};

use self::companion::Bonds;
use crate::cluster::{Availability, Cluster, may_move};
use crate::data::ReplicaData;
use crate::exclusive;
use crate::facts::{Facts, Need};
use crate::placement::{self, BoundBy, Placer};
use crate::replace_order::replace_order;
use crate::service_plan::{Change, Obstacle, PlannedReplica, Put, ServicePlan};

/// The input for the plan of a service.
pub(crate) struct ServiceInput<'a, 'p> {
    pub(crate) view: &'a View,
    pub(crate) facts: &'a Facts,
    pub(crate) deployment: &'a Deployment,
    pub(crate) name: &'a ServiceName,
    pub(crate) spec: &'a ServiceSpec,
    /// Required dependencies that are not met yet.
    pub(crate) unmet: Vec<ServiceName>,
    /// Plans of its companions: the services whose namespaces or volumes its containers share.
    pub(crate) companions: Vec<&'p ServicePlan<'a>>,
    /// It is itself the companion of another service.
    pub(crate) is_companion: bool,
    /// The node for its new replicas, when it only works on one node with other services.
    pub(crate) shared_node: Option<NodeId>,
    /// The nodes that take none of its new replicas.
    pub(crate) excluded: crate::admission::Excluded<'a>,
    /// The data of its replicas, by their number.
    pub(crate) data: BTreeMap<u32, ReplicaData>,
    /// All services of the deployment.
    pub(crate) services: &'a BTreeMap<ServiceName, ServiceSpec>,
}

/// A replica that the service should have: one for each number, or for a global service one for each node.
struct Place<'a> {
    index: ReplicaIndex,
    id: ReplicaId,
    /// Its number; 0 for a global service.
    number: u32,
    /// Its node, for a global service.
    pinned: Option<NodeId>,
    replica: Option<ExistingReplica<'a>>,
}

/// The replica of a place, as it is before the pass.
struct ExistingReplica<'a> {
    record: &'a ReplicaDesired,
    observed: Option<&'a ReplicaObserved>,
    /// It has the settings of the active revision.
    same_spec: bool,
    /// It stays on its node.
    stays: bool,
    /// It was observed running, on a node that is alive.
    serves: bool,
}

impl ExistingReplica<'_> {
    fn outdated(&self) -> bool {
        !(self.same_spec && self.stays)
    }
}

/// The observation of a desired replica, if it is of the record's generation and node.
pub(crate) fn observed<'a>(view: &'a View, record: &ReplicaDesired) -> Option<&'a ReplicaObserved> {
    view.get::<ReplicaObserved>(record.id.as_str())
        .filter(|observed| observed.generation == record.generation && observed.node == record.node)
}

fn is_completed(observed: Option<&ReplicaObserved>) -> bool {
    observed.is_some_and(|observed| observed.state == ReplicaState::Completed)
}

/// Plans one service. `existing` are its desired replicas in the view.
pub(crate) fn plan_service<'a>(
    input: &ServiceInput<'a, '_>,
    cluster: &mut Cluster<'a>,
    existing: &[&'a ReplicaDesired],
) -> ServicePlan<'a> {
    let wanted = match input.spec.placement {
        Placement::Global => None,
        Placement::Spread | Placement::Pack | Placement::Hosts(_) => Some(input.spec.replicas),
    };
    let mut planner = ServicePlanner {
        input,
        hash: input.spec.hash(),
        order: replace_order(input.spec),
        need: Need::of(input.spec),
        bonds: Bonds::new(&input.companions),
        plan: ServicePlan {
            replicas: Vec::new(),
            changes: Vec::new(),
            obstacle: None,
            held_for: Vec::new(),
            has_leftovers: false,
            wanted,
            abandoned_data: BTreeMap::new(),
            uneven: false,
            again_at: None,
        },
        waiting: 0,
        moving: BTreeSet::new(),
        staying: BTreeMap::new(),
    };
    let (old_copies, existing): (Vec<_>, Vec<_>) = existing.iter().copied().partition(|record| record.is_old_copy());
    let (places, surplus) = planner.places(cluster, &existing);
    planner.drop_surplus(cluster, &places, surplus);
    planner.end_moves(cluster, &places, old_copies);
    let kept = places
        .iter()
        .filter_map(|place| place.replica.as_ref())
        .filter(|replica| replica.stays)
        .map(|replica| replica.record.node);
    let mut placer = Placer::new(input.spec, cluster, kept);
    let created = planner.create_missing(cluster, &mut placer, &places);
    let replaced = planner.choose_replacements(&places, !created.is_empty());
    let rebalanced = planner.rebalance(cluster, &placer, &places, created.is_empty() && replaced.is_empty());
    let mut unplaced = places.iter().filter(|place| place.replica.is_none()).count() - created.len() - planner.waiting;
    let is_unplaced =
        |(position, place): &(usize, &Place<'_>)| place.replica.is_none() && !created.contains_key(position);
    let bound = places.iter().enumerate().filter(is_unplaced).find_map(|(_, place)| planner.data_node(place));
    let bound = bound.map(|node| (node, BoundBy::Data)).or_else(|| Some((planner.shared_node()?, BoundBy::Services)));
    for (position, place) in places.into_iter().enumerate() {
        match (&place.replica, created.get(&position)) {
            (None, Some(node)) => planner.create(cluster, &place, *node),
            (None, None) => {}
            (Some(replica), _) if replaced.contains(&position) => {
                unplaced += usize::from(!planner.replace(cluster, &mut placer, &place, replica));
            }
            (Some(replica), _) => match rebalanced {
                Some((moved, node)) if moved == position => {
                    cluster.add_load(node, planner.need);
                    planner.move_to(cluster, replica, node);
                }
                Some(_) | None => planner.refresh(cluster, replica),
            },
        }
    }
    let nowhere_to_run = input.spec.placement == Placement::Global && planner.plan.replicas.is_empty();
    if planner.plan.obstacle.is_none() && (unplaced > 0 || nowhere_to_run) {
        let shortage = placement::shortage(input.spec, cluster, unplaced, bound, &input.excluded);
        planner.plan.obstacle = Some(Obstacle::Shortage(shortage));
    }
    planner.plan
}

struct ServicePlanner<'a, 'i, 'p> {
    input: &'i ServiceInput<'a, 'p>,
    hash: SpecHash,
    order: ReplaceOrder,
    need: Need,
    bonds: Bonds,
    plan: ServicePlan<'a>,
    /// Number of empty places that must wait until an earlier container is gone.
    waiting: usize,
    /// Numbers of the replicas that have an old copy on another node, or had one until this pass.
    moving: BTreeSet<u32>,
    /// Replicas found on each node so far; counted only with `max_replicas_per_node`.
    staying: BTreeMap<NodeId, u32>,
}

impl<'a> ServicePlanner<'a, '_, '_> {
    /// The places that the service should have, with their existing replicas, and the existing replicas without a
    /// place.
    fn places(
        &mut self,
        cluster: &Cluster<'a>,
        existing: &[&'a ReplicaDesired],
    ) -> (Vec<Place<'a>>, Vec<&'a ReplicaDesired>) {
        let mut by_id: BTreeMap<&ReplicaId, &'a ReplicaDesired> =
            existing.iter().map(|record| (&record.id, *record)).collect();
        let mut places = match self.input.spec.placement {
            Placement::Global => self.global_places(cluster, existing),
            Placement::Spread | Placement::Pack | Placement::Hosts(_) => self.numbered_places(),
        };
        for place in &mut places {
            place.replica = by_id.remove(&place.id).map(|record| self.existing_replica(cluster, place.number, record));
        }
        (places, by_id.into_values().collect())
    }

    fn numbered_places(&self) -> Vec<Place<'a>> {
        let id_of = |number| ReplicaId::indexed(&self.input.deployment.name, self.input.name, number);
        (0..self.input.spec.replicas)
            // Never left out: the length limits of both names make every id valid.
            .filter_map(|number| {
                let index = ReplicaIndex::Index(number);
                Some(Place { index, id: id_of(number).ok()?, number, pinned: None, replica: None })
            })
            .collect()
    }

    /// One place for each eligible node, and for each other active node that has a replica already.
    fn global_places(&self, cluster: &Cluster<'a>, existing: &[&'a ReplicaDesired]) -> Vec<Place<'a>> {
        let kept = existing.iter().filter(|record| {
            matches!(record.index, ReplicaIndex::Host(_)) && cluster.availability(record.node) == Availability::Active
        });
        let mut places: BTreeMap<NodeId, Place<'a>> = kept
            .map(|record| {
                let (index, id) = (record.index.clone(), record.id.clone());
                (record.node, Place { index, id, number: 0, pinned: Some(record.node), replica: None })
            })
            .collect();
        for node in cluster.eligible().filter(|node| !places.contains_key(&node.id)).collect::<Vec<_>>() {
            // A node whose id would be too long for a container's name gets no place.
            if let Ok(id) = ReplicaId::global(&self.input.deployment.name, self.input.name, node.hostname) {
                let index = ReplicaIndex::Host(node.hostname.clone());
                places.insert(node.id, Place { index, id, number: 0, pinned: Some(node.id), replica: None });
            }
        }
        places.retain(|node, _| !self.input.excluded.contains_key(node));
        let mut places: Vec<Place<'a>> = places.into_values().collect();
        places.sort_by(|a, b| a.index.cmp(&b.index));
        places
    }

    fn existing_replica(
        &mut self,
        cluster: &Cluster<'a>,
        number: u32,
        record: &'a ReplicaDesired,
    ) -> ExistingReplica<'a> {
        let availability = cluster.availability(record.node);
        let observed = observed(self.input.view, record);
        let runs = observed.is_some_and(|observed| observed.state == ReplicaState::Running);
        ExistingReplica {
            record,
            observed,
            same_spec: record.spec_hash == self.hash,
            stays: self.may_stay(cluster, availability, number, record),
            serves: availability.is_alive() && runs,
        }
    }

    /// Removes the replicas without a place. Some of them may be of an earlier placement mode, which has other ids. If
    /// they can run beside the new replicas, they are removed only when all of those serve.
    fn drop_surplus(&mut self, cluster: &mut Cluster<'a>, places: &[Place<'a>], surplus: Vec<&'a ReplicaDesired>) {
        let is_global = self.input.spec.placement == Placement::Global;
        let replaced = places.iter().all(|place| {
            place
                .replica
                .as_ref()
                .is_some_and(|replica| (replica.serves || is_completed(replica.observed)) && !replica.outdated())
        });
        for record in surplus {
            let same_mode = match record.index {
                ReplicaIndex::Index(_) => !is_global,
                ReplicaIndex::Host(_) => is_global,
            };
            if same_mode || replaced || self.order == ReplaceOrder::StopFirst {
                self.delete(cluster, record);
            } else {
                self.plan.has_leftovers = true;
            }
        }
    }

    /// Finds nodes for empty places, in the order of their numbers. Returns the nodes by the position of the place.
    fn create_missing(
        &mut self,
        cluster: &mut Cluster<'a>,
        placer: &mut Placer<'_>,
        places: &[Place<'a>],
    ) -> BTreeMap<usize, NodeId> {
        let mut created = BTreeMap::new();
        for (position, place) in places.iter().enumerate().filter(|(_, place)| place.replica.is_none()) {
            if self.input.view.version::<ReplicaDesired>(place.id.as_str()).is_some() {
                self.plan.obstacle.get_or_insert(Obstacle::NameTaken(place.id.clone()));
                continue;
            }
            let owner = self.preferred_owner(cluster, place);
            let node = match place.pinned {
                Some(node) => {
                    cluster.add_load(node, self.need);
                    Some(node)
                }
                None => placer.place(cluster, place.number, |node| self.may_go_to(owner, place, node)),
            };
            let Some(node) = node else { continue };
            if self.must_wait(cluster, &place.id, node) {
                cluster.remove_load(node, self.need);
                self.waiting += 1;
                self.plan.has_leftovers = true;
            } else {
                created.insert(position, node);
            }
        }
        created
    }

    /// The positions of the places whose replica is replaced in this pass.
    ///
    /// Replicas that do not serve are replaced at once, and so are those that only move and serve until they run on the
    /// new node. Of the others one is replaced at a time, and only while all serve and the dependencies of the service
    /// are met.
    fn choose_replacements(&mut self, places: &[Place<'a>], any_created: bool) -> BTreeSet<usize> {
        let replicas =
            || places.iter().enumerate().filter_map(|(position, place)| Some((position, place.replica.as_ref()?)));
        // A serving replica is left alone until its last move is over and its old copy is deleted.
        let is_moving = |position: usize| places.get(position).is_some_and(|place| self.moving.contains(&place.number));
        let can_start = self.input.unmet.is_empty();
        let is_harmless = |replica: &ExistingReplica<'_>| {
            !replica.serves || (can_start && replica.same_spec && self.order == ReplaceOrder::StartFirst)
        };
        let mut chosen: BTreeSet<usize> = replicas()
            .filter(|(_, replica)| replica.outdated() && is_harmless(replica))
            .filter(|(position, replica)| !(replica.serves && is_moving(*position)))
            .map(|(position, _)| position)
            .collect();
        let all_serve = !any_created
            && self.waiting == 0
            && replicas().all(|(_, replica)| replica.serves || is_completed(replica.observed));
        if let Some((next, _)) =
            replicas().find(|(position, replica)| replica.outdated() && !is_harmless(replica) && !is_moving(*position))
        {
            if !can_start {
                self.plan.held_for = self.input.unmet.clone();
            } else if all_serve {
                chosen.insert(next);
            }
        }
        chosen
    }

    fn create(&mut self, cluster: &Cluster<'a>, place: &Place<'a>, node: NodeId) {
        let Some(hostname) = cluster.get(node).map(|node| node.hostname.clone()) else { return };
        // No observation of an earlier replica with this id must be taken for one of this replica. The revision's
        // number helps when that observation has not arrived yet, as these numbers go on after a delete.
        let next_observed =
            self.input.view.get::<ReplicaObserved>(place.id.as_str()).map_or(0, |observed| observed.generation + 1);
        let record = ReplicaDesired {
            id: place.id.clone(),
            deployment: self.input.deployment.name.clone(),
            service: self.input.name.clone(),
            index: place.index.clone(),
            role: ReplicaRole::Current,
            node,
            hostname,
            revision: self.input.deployment.active_revision,
            spec_hash: self.hash.clone(),
            generation: next_observed.max(self.input.deployment.active_revision),
            attempt: self.input.deployment.attempt,
            order: self.order,
            waiting_on: self.input.unmet.clone(),
        };
        self.put(cluster, Put { record, placed: Some(node), old_copy: None, slot: None }, true);
    }

    /// Gives a replica its new settings, and a new node if it needs one. Returns `false` when it needs one and there is
    /// none: then the replica stays as it is.
    fn replace(
        &mut self,
        cluster: &mut Cluster<'a>,
        placer: &mut Placer<'_>,
        place: &Place<'a>,
        replica: &ExistingReplica<'a>,
    ) -> bool {
        if replica.stays {
            let record = self.renewed(cluster, replica, replica.record.node);
            self.put(cluster, Put { record, placed: None, old_copy: None, slot: None }, true);
            return true;
        }
        let owner = self.preferred_owner(cluster, place);
        let placed = placer.place(cluster, place.number, |node| self.may_go_to(owner, place, node));
        let Some(node) = placed else {
            self.refresh(cluster, replica);
            return false;
        };
        self.move_to(cluster, replica, node);
        true
    }

    /// The record of a replica that gets a new container on `node`, with the settings of the active revision.
    fn renewed(&self, cluster: &Cluster<'a>, replica: &ExistingReplica<'a>, node: NodeId) -> ReplicaDesired {
        let hostname = cluster.get(node).map_or_else(|| replica.record.hostname.clone(), |node| node.hostname.clone());
        ReplicaDesired {
            node,
            hostname,
            revision: self.input.deployment.active_revision,
            spec_hash: self.hash.clone(),
            generation: replica.record.generation + 1,
            attempt: self.input.deployment.attempt,
            order: self.order,
            waiting_on: self.input.unmet.clone(),
            ..replica.record.clone()
        }
    }

    /// Keeps a replica's container. If its settings are those of the active revision, its record takes over that
    /// revision and the attempt.
    fn refresh(&mut self, cluster: &Cluster<'a>, replica: &ExistingReplica<'a>) {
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
            order: self.order,
            waiting_on: self.waiting_on(replica),
            ..replica.record.clone()
        };
        if record == *replica.record && self.changed_exclusive_slot(&record).is_none() {
            self.plan.replicas.push(self.planned(cluster, Cow::Borrowed(replica.record), replica.stays));
        } else {
            self.put(cluster, Put { record, placed: None, old_copy: None, slot: None }, replica.stays);
        }
    }

    /// The dependencies that an existing replica waits for. They only hold back a start: once they are met the
    /// container does not wait again, unless a new attempt finds it not running.
    fn waiting_on(&self, replica: &ExistingReplica<'a>) -> Vec<ServiceName> {
        let runs = replica.observed.is_some_and(|observed| {
            matches!(observed.state, ReplicaState::Running | ReplicaState::Degraded | ReplicaState::Completed)
        });
        let new_attempt = replica.record.attempt != self.input.deployment.attempt;
        if runs || (replica.record.waiting_on.is_empty() && !new_attempt) {
            Vec::new()
        } else {
            self.input.unmet.clone()
        }
    }

    fn put(&mut self, cluster: &Cluster<'a>, mut put: Put, settled: bool) {
        put.slot = self.changed_exclusive_slot(&put.record);
        let planned = self.planned(cluster, Cow::Owned(put.record.clone()), settled);
        self.plan.changes.push(Change::Put(Box::new(put)));
        self.plan.replicas.push(planned);
    }

    fn delete(&mut self, cluster: &mut Cluster<'a>, record: &ReplicaDesired) {
        self.plan.changes.push(Change::Delete { id: record.id.clone() });
        cluster.remove_load(record.node, Need::of_replica(self.input.view, record));
    }

    fn planned(&self, cluster: &Cluster<'a>, record: Cow<'a, ReplicaDesired>, is_settled: bool) -> PlannedReplica<'a> {
        let observed = observed(self.input.view, &record);
        let is_fresh = observed.is_some_and(|observed| observed.attempt == record.attempt);
        PlannedReplica {
            is_current: record.revision == self.input.deployment.active_revision && record.spec_hash == self.hash,
            is_settled,
            node_lost: !cluster.availability(record.node).is_alive() && !is_completed(observed),
            state: observed.map(|observed| observed.state),
            code: observed.filter(|_| is_fresh).and_then(|observed| observed.code),
            is_fresh,
            record,
        }
    }
}
