//! Decides which one-shot services (services that run to completion, such as migrations) a rollback skips.
//!
//! An old migration does not support a newer schema. It would fail or cause damage, and the services that wait for it
//! would stay down.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentSpec, ReplicaDesired, ReplicaObserved, ReplicaState, RevisionOutcomes, ServiceName, SpecHash,
};

use crate::dependencies::colocated_services;
use crate::service::observed;
use crate::service_plan::ServicePlan;

/// Returns the services to skip when a deployment rolls back to this revision.
pub(crate) fn to_skip(
    view: &View,
    outcomes: &RevisionOutcomes,
    revision: u64,
    spec: &DeploymentSpec,
) -> BTreeMap<ServiceName, SpecHash> {
    // A revision from before feature level 7 has no record of its one-shot services. If it ran, assume that the
    // services that others wait for had completed.
    let had_completed = |name: &ServiceName| {
        outcomes.completed.get(&revision).is_some_and(|names| names.contains(name))
            || (outcomes.ran.contains(&revision) && spec.awaits_completion_of(name))
    };
    // Never skip a service whose volumes or namespaces another service uses, because that service could not start
    // without its container.
    let providers: BTreeSet<ServiceName> = spec.services.values().flat_map(colocated_services).collect();
    let mut skipped = BTreeMap::new();
    for (name, service) in spec.services.iter().filter(|(name, _)| had_completed(name) && !providers.contains(*name)) {
        let hash = service.hash();
        let replicas: Vec<_> = view.replicas_of(&spec.name).filter(|replica| replica.service == *name).collect();
        // No other version has run since, so the service may run again if a new node or a new volume requires it.
        let is_untouched = replicas.iter().all(|replica| replica.spec_hash == hash)
            && any_observed(view, &replicas, |observation| observation.state == ReplicaState::Completed);
        // Do not skip a running database that was recorded as completed only because someone had stopped it.
        let serves_data = !spec.awaits_completion_of(name)
            && any_observed(view, &replicas, |observation| {
                observation.has_anonymous_volumes && !observation.has_ended()
            });
        if outcomes.skipped.get(name) == Some(&hash) || !(is_untouched || serves_data) {
            skipped.insert(name.clone(), hash);
        }
    }
    skipped
}

fn any_observed(view: &View, replicas: &[&ReplicaDesired], predicate: impl Fn(&ReplicaObserved) -> bool) -> bool {
    replicas.iter().filter_map(|replica| observed(view, replica)).any(predicate)
}

/// Removes services from the skip list if this spec changes them, so that they run again. Stopping a service is not a
/// change.
pub(crate) fn unskip_changed(skipped: &mut BTreeMap<ServiceName, SpecHash>, spec: &DeploymentSpec) {
    skipped.retain(|name, hash| spec.services.get(name).is_some_and(|service| service.hash() == *hash));
}

/// Records the services of the active revision that have completed.
pub(crate) fn record_completed(
    outcomes: &mut RevisionOutcomes,
    revision: u64,
    services: &BTreeMap<&ServiceName, ServicePlan<'_>>,
) {
    let completed = services.iter().filter(|(_, plan)| plan.has_completed());
    let names: BTreeSet<ServiceName> = completed.map(|(name, _)| (*name).clone()).collect();
    if names.is_empty() {
        outcomes.completed.remove(&revision);
    } else {
        outcomes.completed.insert(revision, names);
    }
}
