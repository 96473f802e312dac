//! Determines whether a deployment has converged, and if not, why.

use std::collections::BTreeMap;

use jaco_types::{DeploymentStatus, ErrorCode, ReplicaState, ServiceName};

use crate::jobs::pre_deploy::PreDeploy;
use crate::service_plan::{CreateBlocker, PlannedReplica, ServicePlan};

/// A deployment status and its details.
pub(crate) type StatusWithDetails = (DeploymentStatus, BTreeMap<String, String>);

/// The reason used when nothing is wrong and replicas are merely starting, moving or stopping.
pub(crate) const WAITING: &str = "waiting";

/// Returns the deployment status. It is active if every replica runs the active revision, and otherwise pending with
/// the most serious reason: a replica that cannot be created, then a failure, then the error code of a replica that is
/// not running yet, then plain waiting. Ties are broken by service and replica index.
pub(crate) fn evaluate(
    services: &BTreeMap<&ServiceName, ServicePlan<'_>>,
    pre_deploy: &PreDeploy<'_>,
) -> StatusWithDetails {
    let blockers = services.iter().filter_map(|(name, plan)| Some((name, plan.blocker.as_ref()?)));
    // Missing data comes first, because it also holds back the services that must share its node.
    let reason = blockers
        .min_by_key(|(_, blocker)| !matches!(blocker, CreateBlocker::DataMissing(_)))
        .map(|(name, blocker)| blocker_details(name, blocker))
        .or_else(|| {
            pre_deploy.failure().map(|(job, message)| {
                details([("reason", ErrorCode::JobFailed.as_str()), ("service", job.as_str()), ("message", &message)])
            })
        })
        .or_else(|| first_replica(services, failure_code))
        .or_else(|| first_replica(services, pending_code))
        .or_else(|| services.iter().find_map(|(name, plan)| waiting_details(name, plan)))
        .or_else(|| Some(details([("reason", WAITING), ("waiting_on", pre_deploy.awaited.first()?.as_str())])));
    match reason {
        None => (DeploymentStatus::Active, BTreeMap::new()),
        Some(details) => (DeploymentStatus::Pending, details),
    }
}

/// Returns a pending status with this reason.
pub(crate) fn pending(reason: &str) -> StatusWithDetails {
    (DeploymentStatus::Pending, details([("reason", reason)]))
}

fn details<'t>(fields: impl IntoIterator<Item = (&'t str, &'t str)>) -> BTreeMap<String, String> {
    fields.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn is_running(replica: &PlannedReplica<'_>) -> bool {
    replica.is_final() && matches!(replica.state, Some(ReplicaState::Running | ReplicaState::Completed))
}

fn blocker_details(service: &ServiceName, blocker: &CreateBlocker) -> BTreeMap<String, String> {
    match blocker {
        CreateBlocker::Unplaceable(placement_failure) => {
            let mut fields = details([
                ("reason", placement_failure.code.as_str()),
                ("service", service.as_str()),
                ("requested", &placement_failure.requested),
                ("eligible", &placement_failure.eligible),
                ("missing", &placement_failure.missing),
                ("nodes", &placement_failure.nodes),
            ]);
            fields.extend(placement_failure.message.as_ref().map(|message| ("message".to_owned(), message.clone())));
            if let Some(shortfall) = &placement_failure.shortfall {
                let shortfall_details = [
                    ("resource", shortfall.resource.as_str()),
                    ("wanted", &shortfall.amount(shortfall.requested)),
                    ("largest", &shortfall.amount(shortfall.total)),
                ];
                fields.extend(details(shortfall_details));
            }
            fields
        }
        CreateBlocker::DataMissing(why) => {
            details([("reason", ErrorCode::DataMissing.as_str()), ("service", service.as_str()), ("message", why)])
        }
        CreateBlocker::NameTaken(id) => details([
            ("reason", ErrorCode::NameConflict.as_str()),
            ("service", service.as_str()),
            ("replica", id.as_str()),
        ]),
    }
}

/// Returns the status details for the first replica that has this kind of problem.
fn first_replica(
    services: &BTreeMap<&ServiceName, ServicePlan<'_>>,
    problem: impl Fn(&PlannedReplica<'_>) -> Option<&'static str>,
) -> Option<BTreeMap<String, String>> {
    services.iter().find_map(|(name, plan)| {
        plan.replicas.iter().find_map(|replica| {
            let fields =
                [("reason", problem(replica)?), ("service", name.as_str()), ("replica", replica.record.id.as_str())];
            Some(details(fields))
        })
    })
}

fn failure_code(replica: &PlannedReplica<'_>) -> Option<&'static str> {
    if replica.node_lost {
        return Some(ErrorCode::NodeDown.as_str());
    }
    if !replica.is_fresh {
        return None;
    }
    match replica.state? {
        state @ (ReplicaState::Failed | ReplicaState::Degraded) => {
            Some(replica.code.map_or(state.as_str(), ErrorCode::as_str))
        }
        ReplicaState::Pending
        | ReplicaState::Pulling
        | ReplicaState::Running
        | ReplicaState::Updating
        | ReplicaState::Stopped
        | ReplicaState::Completed => None,
    }
}

/// Returns the error code of a replica that is not running yet.
fn pending_code(replica: &PlannedReplica<'_>) -> Option<&'static str> {
    if is_running(replica) { None } else { replica.code.map(ErrorCode::as_str) }
}

fn waiting_details(service: &ServiceName, plan: &ServicePlan<'_>) -> Option<BTreeMap<String, String>> {
    let not_running = plan.replicas.iter().find(|replica| !is_running(replica));
    if not_running.is_none() && plan.blocked_by.is_empty() && !plan.has_leftovers && !plan.has_open_rollout() {
        return None;
    }
    let mut fields = details([("reason", WAITING), ("service", service.as_str())]);
    let waiting_on = not_running
        .map(|replica| &replica.record.waiting_on)
        .filter(|names| !names.is_empty())
        .unwrap_or(&plan.blocked_by);
    if !waiting_on.is_empty() {
        let names: Vec<&str> = waiting_on.iter().map(ServiceName::as_str).collect();
        fields.insert("waiting_on".to_owned(), names.join(","));
    }
    Some(fields)
}
