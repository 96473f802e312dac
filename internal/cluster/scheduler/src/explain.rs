//! Explains placement decisions: why a replica is on its node, what an apply would place, and which replicas a drain
//! leaves behind. It needs only a view, so it can run on any node.

use std::collections::BTreeMap;

use jaco_state::{View, Write};
use jaco_types::{
    Deployment, DeploymentName, DeploymentSpec, Entity, Hostname, NodeId, Placement, ReplicaDesired, ReplicaId,
    ReplicaIndex, ReplicaRole, Reschedule, ServiceName, UserError,
};

use crate::cluster::{Cluster, may_reschedule};
use crate::constraints::PlacementConstraints;
use crate::dependencies::{colocated_services, planning_order};
use crate::deployment::plan_deployment;
use crate::error::DeploymentError;
use crate::facts::Facts;
use crate::pass::Pass;
use crate::rejection::{BoundBy, NodeRejection, PlacementRequest};

/// The replicas of one deployment and their placement constraints.
pub(crate) struct PlacementSnapshot<'a> {
    spec: &'a DeploymentSpec,
    replicas: Vec<&'a ReplicaDesired>,
    pub(crate) constraints: BTreeMap<&'a ServiceName, PlacementConstraints<'a>>,
}

impl<'a> PlacementSnapshot<'a> {
    pub(crate) fn of(view: &'a View, cluster: &Cluster<'_>, deployment: &DeploymentName) -> Option<Self> {
        let spec = view.active_spec(deployment)?;
        let replicas: Vec<_> =
            view.replicas_of(&spec.name).filter(|replica| replica.role == ReplicaRole::Current).collect();
        Some(PlacementSnapshot {
            spec,
            constraints: PlacementConstraints::of_services(view, cluster, spec, &replicas),
            replicas,
        })
    }

    pub(crate) fn request(&self, name: &ServiceName, index: &ReplicaIndex) -> Option<PlacementRequest<'_>> {
        let (service, constraints) = self.spec.services.get(name).zip(self.constraints.get(name))?;
        let mut counts = BTreeMap::new();
        self.replicas
            .iter()
            .filter(|replica| replica.service == *name)
            .for_each(|replica| *counts.entry(replica.node).or_default() += 1);
        Some(PlacementRequest {
            service,
            excluded: &constraints.excluded,
            bound_node: constraints.bound_node(index.number().unwrap_or(0)),
            counts,
        })
    }

    /// Returns the replica whose namespaces or volumes this replica shares.
    fn colocated(&self, name: &ServiceName, index: &ReplicaIndex) -> Option<&'a ReplicaDesired> {
        colocated_services(self.spec.services.get(name)?).iter().find_map(|colocated| {
            let number = index.number()?.checked_rem(self.spec.services.get(colocated)?.replicas)?;
            self.replicas
                .iter()
                .copied()
                .find(|replica| replica.service == *colocated && replica.index.number() == Some(number))
        })
    }
}

/// Why a replica is on its node, or why it has no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Explanation {
    /// The replica.
    pub replica: ReplicaId,
    /// Its deployment.
    pub deployment: DeploymentName,
    /// Its service.
    pub service: ServiceName,
    /// Its node.
    pub host: Option<Hostname>,
    /// The reasons why that node was chosen, as sentences.
    pub reasons: Vec<String>,
    /// Every other node, with the reason why it is ineligible, if any.
    pub other_nodes: Vec<(Hostname, Option<NodeRejection>)>,
}

/// Finds a replica that the manifests specify. `deployment/service` selects the service's first unplaced replica, or
/// else its first replica.
fn find_replica(view: &View, target: &str) -> Option<(ReplicaId, DeploymentName, ServiceName, ReplicaIndex)> {
    if let Some(found) = view.get::<ReplicaDesired>(target).cloned() {
        return Some((found.id, found.deployment, found.service, found.index));
    }
    let mut candidates = Vec::new();
    for deployment in view.list::<Deployment>().filter(|deployment| target.starts_with(deployment.name.as_str())) {
        for (name, service) in view.active_spec(&deployment.name).into_iter().flat_map(|spec| &spec.services) {
            let indexes: Vec<ReplicaIndex> = if service.placement == Placement::Global {
                view.list::<jaco_types::Node>().map(|node| ReplicaIndex::Host(node.hostname.clone())).collect()
            } else {
                (0..deployment.replicas_of(name, service)).map(ReplicaIndex::Index).collect()
            };
            let is_named = target == jaco_types::service_key(&deployment.name, name);
            candidates.extend(indexes.into_iter().filter_map(|index| {
                let id = ReplicaId::new(format!("{}-{name}-{index}", deployment.name))
                    .ok()
                    .filter(|id| is_named || id.as_str() == target)?;
                Some((id, deployment.name.clone(), name.clone(), index))
            }));
        }
    }
    candidates.into_iter().min_by_key(|(id, ..)| view.get::<ReplicaDesired>(id.as_str()).is_some())
}

/// Explains the placement of a replica, specified by its id or as `deployment/service`.
///
/// Errors: `replica_not_found`.
pub fn explain(view: &View, target: &str) -> Result<Explanation, UserError> {
    let not_found = || DeploymentError::NoSuchReplica(target.to_owned());
    let (id, deployment, service, index) = find_replica(view, target).ok_or_else(not_found)?;
    let cluster = Cluster::with_load(view);
    let snapshot = PlacementSnapshot::of(view, &cluster, &deployment).ok_or_else(not_found)?;
    let mut request = snapshot.request(&service, &index).ok_or_else(not_found)?;
    request.bound_node = request
        .bound_node
        .or(snapshot.colocated(&service, &index).map(|colocated| (colocated.node, BoundBy::Services)));
    let record = view.get::<ReplicaDesired>(id.as_str());
    let other_nodes = cluster.nodes().filter(|node| record.is_none_or(|record| record.node != node.id));
    Ok(Explanation {
        host: record.map(|record| record.hostname.clone()),
        reasons: record
            .into_iter()
            .flat_map(|record| [Some(placement_reason(record, &request)), last_reschedule(view, record)])
            .flatten()
            .collect(),
        other_nodes: other_nodes.map(|node| (node.hostname.clone(), request.rejection(&cluster, node))).collect(),
        replica: id,
        deployment,
        service,
    })
}

fn placement_reason(record: &ReplicaDesired, request: &PlacementRequest<'_>) -> String {
    if let Some((_, by)) = request.bound_node.filter(|(node, _)| *node == record.node) {
        return format!("That is {}.", by.describe());
    }
    match (record.role, &request.service.placement) {
        (ReplicaRole::OldCopy, _) => "It keeps serving there until the replica is running on its new node.",
        (ReplicaRole::Spare, _) => "It is a standby for a replica whose node is unresponsive or unstable.",
        (ReplicaRole::Run | ReplicaRole::EndedRun, _) => {
            "A job run is placed on the node that stores the job's data, or else on the least loaded node."
        }
        (ReplicaRole::Current, Placement::Spread) => {
            "Of the eligible nodes, this node had the fewest replicas of the service, with ties broken by the \
             fewest replicas overall."
        }
        (ReplicaRole::Current, Placement::Pack) => {
            "Of the eligible nodes, this node had the most replicas of the service (`placement: pack`)."
        }
        (ReplicaRole::Current, Placement::Hosts(_)) => "The node is listed in the service's `hosts`.",
        (ReplicaRole::Current, Placement::Global) => "The service runs on every node.",
    }
    .to_owned()
}

/// Describes the rescheduling that brought a replica to its node, if the audit log still has the event.
fn last_reschedule(view: &View, record: &ReplicaDesired) -> Option<String> {
    let has_field = |event: &jaco_state::AuditRecord, key: &str, value: &str| {
        event.payload.get(key).is_some_and(|found| found == value)
    };
    let is_relevant = |event: &&jaco_state::AuditRecord| match event.event.as_str() {
        "replica_rescheduled" | "rebalance_moved" => has_field(event, "replica_id", record.id.as_str()),
        other => other == "delete" && has_field(event, "deployment", record.deployment.as_str()),
    };
    let event = view.audit().rfind(is_relevant).filter(|event| has_field(event, "dst", record.hostname.as_str()))?;
    let left_behind =
        event.payload.get("left_behind").map(|names| format!(" It left {names} behind.")).unwrap_or_default();
    let reason = match event.payload.get("reason")?.as_str() {
        "levelling" => "spread rebalancing".to_owned(),
        "pressure" => "load rebalancing".to_owned(),
        other => other.replace('_', " "),
    };
    Some(format!("It was rescheduled from {} ({reason}).{left_behind}", event.payload.get("src")?))
}

/// The immediate effects of a change, as predicted by a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DryRunPlan {
    /// New and rescheduled replicas, with their nodes.
    pub placed: BTreeMap<ReplicaId, Hostname>,
    /// Replicas that get a new container.
    pub restarted: Vec<ReplicaId>,
    /// Why replicas cannot be placed, by service.
    pub unplaced: BTreeMap<ServiceName, String>,
    /// The `pre_deploy` jobs that run first.
    pub jobs: Vec<ServiceName>,
}

/// Runs one planning pass over a view that contains an uncommitted change.
pub fn plan_dry_run(view: &View, name: &DeploymentName) -> Option<DryRunPlan> {
    let (deployment, spec) = view.get::<Deployment>(name.as_str()).zip(view.active_spec(name))?;
    let existing: Vec<_> = view.replicas_of(name).collect();
    let pass = Pass { view, term: 0, facts: &Facts { wall_ms: view.now_ms(), ..Facts::default() } };
    let planned = plan_deployment(&pass, &mut Cluster::with_load(view), deployment, &existing);
    let placed = planned.transactions.iter().flat_map(|transaction| &transaction.writes).filter_map(|write| {
        let Write::Put(Entity::ReplicaDesired(replica)) = write else { return None };
        let is_new_on_node =
            view.get::<ReplicaDesired>(replica.id.as_str()).is_none_or(|before| before.node != replica.node);
        (is_new_on_node && replica.role == ReplicaRole::Current).then(|| (replica.id.clone(), replica.hostname.clone()))
    });
    let restarts = |replica: &&&ReplicaDesired| {
        spec.services.get(&replica.service).is_some_and(|service| {
            let remains =
                replica.index.number().is_none_or(|number| number < deployment.replicas_of(&replica.service, service));
            replica.role == ReplicaRole::Current && remains && service.hash() != replica.spec_hash
        })
    };
    let restarted = existing.iter().filter(restarts).map(|replica| replica.id.clone()).collect();
    Some(DryRunPlan { placed: placed.collect(), restarted, unplaced: planned.unplaced, jobs: planned.awaited_jobs })
}

/// Returns the replicas that cannot leave a draining node, each with the reason.
pub fn unmovable_replicas(view: &View, node: NodeId) -> BTreeMap<ReplicaId, String> {
    let deployments: std::collections::BTreeSet<_> =
        view.on_node::<ReplicaDesired>(node).map(|replica| &replica.deployment).collect();
    let mut unmovable_replicas = BTreeMap::new();
    if deployments.is_empty() {
        return unmovable_replicas;
    }
    let cluster = Cluster::with_load(view);
    for snapshot in deployments.into_iter().filter_map(|name| PlacementSnapshot::of(view, &cluster, name)) {
        // In this order, a service comes after the services that it must be co-located with.
        for name in planning_order(snapshot.spec) {
            let local = snapshot.replicas.iter().filter(|replica| replica.node == node && replica.service == *name);
            for replica in local.filter(|replica| !crate::replication::follows_standby(view, &cluster, replica)) {
                let colocated = snapshot
                    .colocated(name, &replica.index)
                    .filter(|colocated| unmovable_replicas.contains_key(&colocated.id));
                let reason = colocated
                    .map(|colocated| format!("it must be co-located with {}", colocated.id))
                    .or_else(|| unmovable_reason(&cluster, &snapshot, replica));
                unmovable_replicas.extend(reason.map(|reason| (replica.id.clone(), reason)));
            }
        }
    }
    unmovable_replicas
}

fn unmovable_reason(
    cluster: &Cluster<'_>,
    snapshot: &PlacementSnapshot<'_>,
    replica: &ReplicaDesired,
) -> Option<String> {
    let request = snapshot
        .request(&replica.service, &replica.index)
        .filter(|request| request.service.placement != Placement::Global)?;
    let reason = match request.bound_node.filter(|(node, _)| *node == replica.node) {
        _ if request.service.reschedule == Reschedule::Never && !cluster.is_forced(replica.node) => {
            "it has `reschedule: never`"
        }
        _ if !may_reschedule(cluster, request.service, replica) => "its data is on this node",
        Some((_, BoundBy::Data)) => "its data is on this node",
        Some((_, BoundBy::Services)) => "it shares a volume or a network with a replica that cannot be rescheduled",
        None if cluster.eligible().any(|node| request.rejection(cluster, node).is_none()) => return None,
        None => return Some(format!("no other node is eligible; see `jaco explain {}`", replica.id)),
    };
    Some(reason.to_owned())
}
