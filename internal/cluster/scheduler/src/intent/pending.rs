//! Builds the record of a deployment whose active revision changes.

use jaco_state::View;
use jaco_types::{ClusterMeta, Deployment, DeploymentSpec, DeploymentStatus, RevisionKind, RevisionOutcomes};

use crate::{one_shots, status};

/// Returns the record of a deployment that has just received a revision. It is pending until the scheduler has planned
/// it.
pub(super) fn pending_deployment(
    view: &View,
    existing: Option<&Deployment>,
    spec: &DeploymentSpec,
    revision: u64,
    kind: RevisionKind,
) -> Deployment {
    let (_, status_details) = status::pending(status::WAITING);
    let mut outcomes = existing.map(|existing| existing.outcomes.clone()).unwrap_or_default();
    let is_rolling_back = match kind {
        RevisionKind::Apply => false,
        // Activating a revision that never ran is not treated as a rollback, because a rollback skips migrations
        // (`pre_deploy` jobs and services that run to completion) and this revision may still need its own.
        RevisionKind::Rollback => outcomes.baseline == Some(revision) || outcomes.ran.contains(&revision),
        RevisionKind::Scale | RevisionKind::Restart | RevisionKind::Stop | RevisionKind::Start => outcomes.is_returning,
    };
    if kind == RevisionKind::Rollback && is_rolling_back && view.cluster().is_some_and(ClusterMeta::records_one_shots) {
        outcomes.skipped = one_shots::to_skip(view, &outcomes, revision, spec);
    }
    one_shots::unskip_changed(&mut outcomes.skipped, spec);
    let mut autoscaled = existing.map(|existing| existing.autoscaled.clone()).unwrap_or_default();
    // Wake a service that the autoscaler has scaled to zero, so that a broken revision is detected immediately rather
    // than by the next client. A service that loses `autoscale` keeps its replica count in case of an abort.
    autoscaled.retain(|name, replicas| *replicas > 0 && spec.services.contains_key(name));
    Deployment {
        name: spec.name.clone(),
        active_revision: revision,
        // A rollback to the active revision is only a new attempt, so the previous revision is unchanged.
        previous_revision: existing.and_then(|existing| {
            if existing.active_revision == revision {
                existing.previous_revision
            } else {
                Some(existing.active_revision)
            }
        }),
        // The attempt count may restart for a new deployment. Status reports for an earlier deployment with the same
        // name cannot be mistaken for the new one's, because they have a different replica generation.
        attempt: existing.map_or(revision, |existing| existing.attempt + 1),
        status: DeploymentStatus::Pending,
        status_details,
        outcomes: RevisionOutcomes { last_abort: None, is_returning: is_rolling_back, ..outcomes },
        autoscaled,
    }
}

/// Makes a service that gains `autoscale` start from its current replica count rather than from its minimum.
pub(super) fn keep_replica_counts(view: &View, mut deployment: Deployment, spec: &DeploymentSpec) -> Deployment {
    let fixed = view
        .active_spec(&spec.name)
        .into_iter()
        .flat_map(|active| &active.services)
        .filter(|(_, service)| service.autoscale.is_none() && service.replicas > 0);
    let newly_scaled =
        fixed.filter(|(name, _)| spec.services.get(*name).is_some_and(|service| service.autoscale.is_some()));
    deployment.autoscaled.extend(newly_scaled.map(|(name, service)| (name.clone(), service.replicas)));
    deployment
}
