//! Finds the dependencies that a replica must wait for, and the order in which services are planned.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{
    Dependency, DependencyCondition, DeploymentSpec, NetworkMode, ReplicaState, ServiceName, ServiceSpec,
};

use crate::service_plan::{PlannedReplica, ServicePlan};

/// Returns the services whose namespaces or volumes this service shares. Their containers must be co-located on one
/// node.
pub(crate) fn colocated_services(service: &ServiceSpec) -> BTreeSet<ServiceName> {
    let container = &service.container;
    let mut names = BTreeSet::new();
    match &container.network_mode {
        NetworkMode::Service(name) => {
            names.insert(name.clone());
        }
        NetworkMode::Networks | NetworkMode::None | NetworkMode::Host => {}
    }
    for namespace in [&container.ipc, &container.pid].into_iter().flatten() {
        names.extend(namespace.strip_prefix("service:").and_then(|name| ServiceName::new(name).ok()));
    }
    names.extend(container.volumes_from.iter().map(|volumes| volumes.service.clone()));
    names
}

/// Returns the direct and transitive dependencies of a service.
pub(crate) fn all_dependencies<'s>(
    services: &'s BTreeMap<ServiceName, ServiceSpec>,
    name: &'s ServiceName,
) -> BTreeSet<&'s ServiceName> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![name]);
    while let Some(next) = pending.pop() {
        let direct = services.get(next).into_iter().flat_map(|service| service.depends_on.keys());
        pending.extend(direct.filter(|dependency| found.insert(*dependency)));
    }
    found
}

/// Returns the services sorted so that each comes after its dependencies and co-located services. Ties are broken by
/// name, as are cycles, which manifest validation rejects anyway.
pub(crate) fn planning_order(spec: &DeploymentSpec) -> Vec<&ServiceName> {
    let needs: BTreeMap<&ServiceName, BTreeSet<ServiceName>> = spec
        .services
        .iter()
        .map(|(name, service)| (name, service.depends_on.keys().cloned().chain(colocated_services(service)).collect()))
        .collect();
    let mut order = Vec::with_capacity(needs.len());
    let mut done: BTreeSet<&ServiceName> = BTreeSet::new();
    let is_done = |done: &BTreeSet<&ServiceName>, need: &ServiceName| done.contains(need) || !needs.contains_key(need);
    while order.len() < needs.len() {
        let mut ready: Vec<&ServiceName> = Vec::new();
        for (name, needed) in needs.iter().filter(|(name, _)| !done.contains(*name)) {
            if needed.iter().all(|need| is_done(&done, need)) {
                ready.push(name);
            }
        }
        if ready.is_empty() {
            ready.extend(needs.keys().filter(|name| !done.contains(*name)).take(1));
        }
        done.extend(ready.iter().copied());
        order.extend(ready);
    }
    order
}

/// Returns the dependencies of a service that are not met yet, sorted by name.
///
/// A dependency is met when one of its replicas runs the active revision in the required state, on a node that is not
/// lost. A dependency without any replicas never blocks, because the wait would never end.
///
/// `is_serving` indicates that the service has a running container. That container is kept until the dependency passes
/// the health verification of its rollout.
pub(crate) fn unmet(
    spec: &DeploymentSpec,
    service: &ServiceSpec,
    planned: &BTreeMap<&ServiceName, ServicePlan<'_>>,
    is_serving: bool,
) -> Vec<ServiceName> {
    let mut names = Vec::new();
    for (name, dependency) in
        service.depends_on.iter().filter(|(_, dependency)| dependency.required || spec.is_compose_up)
    {
        let Some(target) = spec.services.get(name) else { continue };
        let has_no_replicas = target.replicas == 0 && target.placement != jaco_types::Placement::Global;
        let is_over =
            |plan| is_met(*dependency, plan, is_serving) || (!dependency.required && has_failed(*dependency, plan));
        if !has_no_replicas && !planned.get(name).is_some_and(is_over) {
            names.push(name.clone());
        }
    }
    names
}

/// Whether a service is no longer on its way to meeting a condition.
fn has_failed(dependency: Dependency, plan: &ServicePlan<'_>) -> bool {
    let has_failed = |replica: &PlannedReplica<'_>| {
        let is_unhealthy = dependency.condition == DependencyCondition::Healthy
            && matches!(replica.state, Some(ReplicaState::Degraded | ReplicaState::Completed));
        let cannot_start = replica.code.is_some_and(|code| code != jaco_types::ErrorCode::DependsOnUnmet);
        replica.node_lost || (replica.is_current && (is_unhealthy || cannot_start))
    };
    plan.blocker.is_some() || plan.replicas.iter().any(has_failed)
}

/// Whether all replicas of a service are waiting for a failed node.
pub(crate) fn all_replicas_on_failed_nodes(plan: &ServicePlan<'_>) -> bool {
    !plan.replicas.is_empty() && plan.replicas.iter().all(|replica| replica.node_lost || replica.is_unobserved)
}

/// Returns the dependencies with `restart: true` whose rollout is in progress. A service that restarted before such a
/// rollout finished would reconnect to an old replica.
pub(crate) fn still_updating(
    service: &ServiceSpec,
    planned: &BTreeMap<&ServiceName, ServicePlan<'_>>,
) -> Vec<ServiceName> {
    let restarting = service.depends_on.iter().filter(|(_, dependency)| dependency.required && dependency.restart);
    let is_open =
        |name: &&ServiceName| planned.get(name).is_some_and(|plan| !plan.is_skipped && plan.has_open_rollout());
    restarting.map(|(name, _)| name).filter(is_open).cloned().collect()
}

fn is_met(dependency: Dependency, plan: &ServicePlan<'_>, is_serving: bool) -> bool {
    let condition = dependency.condition;
    let meets = |replica: &&PlannedReplica<'_>| {
        if replica.awaits_health {
            // The dependency's health may depend on the waiting service, in which case its verification could never
            // pass.
            return condition.is_met_before_health() && !(replica.is_verifying && is_serving);
        }
        !replica.is_verifying && replica.state.is_some_and(|state| condition.is_met_by(state))
    };
    let ready_count =
        plan.replicas.iter().filter(|replica| replica.is_current && !replica.node_lost).filter(meets).count();
    let required_count = plan.desired_replicas.map_or(plan.replicas.len(), |wanted| wanted as usize);
    plan.is_skipped
        || (ready_count > 0 && (condition != DependencyCondition::Completed || ready_count >= required_count))
}

/// Returns the services that get new containers only because of `depends_on.restart` when `spec` replaces `before`.
pub(crate) fn to_restart(before: &DeploymentSpec, spec: &DeploymentSpec) -> Vec<ServiceName> {
    let has_replicas =
        |service: &ServiceSpec| service.replicas > 0 || service.placement == jaco_types::Placement::Global;
    let mut replaced = BTreeSet::new();
    let mut restarted = Vec::new();
    for name in planning_order(spec) {
        let Some((old, new)) = before.services.get(name).zip(spec.services.get(name)) else { continue };
        if !has_replicas(old) || !has_replicas(new) || new.job.is_some() {
            continue;
        }
        let is_changed = old.hash() != new.hash();
        let restarts_with_dependency =
            new.depends_on.iter().any(|(other, dependency)| dependency.restart && replaced.contains(other));
        if is_changed || restarts_with_dependency {
            replaced.insert(name);
        }
        if restarts_with_dependency && !is_changed {
            restarted.push(name.clone());
        }
    }
    restarted
}
