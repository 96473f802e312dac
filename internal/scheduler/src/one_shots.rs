//! Decides which one-shot services the way back leaves out.
//!
//! An old migration does not know a newer schema. It fails or does harm, and the services that wait for it would stay down.

use std::collections::{BTreeMap, BTreeSet};

use jaco_types::{DeploymentSpec, RevisionOutcomes, ServiceName, SpecHash};

use crate::dependencies::companions;
use crate::service_plan::ServicePlan;

/// The services that are not run when a deployment returns to this revision.
pub(crate) fn to_skip(
    outcomes: &RevisionOutcomes,
    revision: u64,
    spec: &DeploymentSpec,
) -> BTreeMap<ServiceName, SpecHash> {
    // A revision from before feature level 7 has no record of its one-shot services.
    let had_completed = |name: &ServiceName| {
        outcomes.completed.get(&revision).is_some_and(|names| names.contains(name))
            || (outcomes.ran.contains(&revision) && spec.awaits_end_of(name))
    };
    // Another service cannot start without the container whose volumes it takes.
    let lenders: BTreeSet<ServiceName> = spec.services.values().flat_map(companions).collect();
    let skipped = spec.services.iter().filter(|(name, _)| had_completed(name) && !lenders.contains(*name));
    skipped.map(|(name, service)| (name.clone(), service.hash())).collect()
}

/// Forgets the skipped services that must run with this spec: they have changed, or were stopped and so may be started.
pub(crate) fn forget_changed(skipped: &mut BTreeMap<ServiceName, SpecHash>, spec: &DeploymentSpec) {
    skipped.retain(|name, hash| {
        spec.services.get(name).is_some_and(|service| service.hash() == *hash && service.stopped.is_none())
    });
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
