//! Finds the dependencies that a replica must wait for, and the order in which services are planned.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{DependencyCondition, DeploymentSpec, NetworkMode, ServiceName, ServiceSpec};

use crate::service_plan::{PlannedReplica, ServicePlan};

/// The companions of a service: the services whose containers its own containers share namespaces or volumes with. Such
/// containers must run on one node.
pub(crate) fn companions(service: &ServiceSpec) -> BTreeSet<ServiceName> {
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

/// The services in an order in which each comes after its dependencies and companions. Otherwise they are in the order
/// of their names, also in a cycle, which the manifest refuses anyway.
pub(crate) fn planning_order(spec: &DeploymentSpec) -> Vec<&ServiceName> {
    let needs: BTreeMap<&ServiceName, BTreeSet<ServiceName>> = spec
        .services
        .iter()
        .map(|(name, service)| (name, service.depends_on.keys().cloned().chain(companions(service)).collect()))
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

/// The required dependencies of a service that are not met yet, in the order of their names.
///
/// A dependency is met when one of its replicas has the active revision and the required state, on a node that is not
/// lost. A dependency that has no replicas at all never blocks, as waiting for it would never end.
pub(crate) fn unmet(
    spec: &DeploymentSpec,
    service: &ServiceSpec,
    planned: &BTreeMap<&ServiceName, ServicePlan<'_>>,
) -> Vec<ServiceName> {
    let mut names = Vec::new();
    for (name, dependency) in service.depends_on.iter().filter(|(_, dependency)| dependency.required) {
        let Some(target) = spec.services.get(name) else { continue };
        let has_none = target.replicas == 0 && target.placement != jaco_types::Placement::Global;
        let met = planned.get(name).is_some_and(|plan| {
            let counts =
                |replica: &&PlannedReplica<'_>| replica.is_current && !replica.node_lost && !replica.is_on_trial;
            let reached = plan
                .replicas
                .iter()
                .filter(counts)
                .filter(|replica| replica.state.is_some_and(|state| dependency.condition.is_met_by(state)))
                .count();
            let all = plan.wanted.map_or(plan.replicas.len(), |wanted| wanted as usize);
            plan.is_skipped
                || (reached > 0 && (dependency.condition != DependencyCondition::Completed || reached >= all))
        });
        if !has_none && !met {
            names.push(name.clone());
        }
    }
    names
}
