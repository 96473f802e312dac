//! Resolves a user-supplied target to a container. Does no I/O.

use std::collections::BTreeSet;

use jaco_state::View;
use jaco_types::{Deployment, ErrorCode, ReplicaObserved, ReplicaState, ServiceName, UserError};

use crate::read::{check_service, find_deployment};

/// Finds a replica and its Docker container ID. The target is a replica ID, `deployment/service`, or a deployment with
/// a single service. If there are several replicas, a `running` one is preferred.
///
/// Errors: `replica_not_found`, `deployment_not_found`, `unknown_service`; `validation_failed` for a deployment with
/// several services; `conflict` if nothing is running.
pub(crate) fn find<'a>(view: &'a View, target: &str) -> Result<(&'a ReplicaObserved, &'a str), UserError> {
    if let Some(replica) = view.get::<ReplicaObserved>(target) {
        return running(replica).ok_or_else(|| {
            let state = replica.state.as_str();
            let text = format!(
                "replica {target} is not running (state: {state}); run `jaco get replica {target}` for details"
            );
            UserError::new(ErrorCode::Conflict, text).with("replica_id", target).with("state", state)
        });
    }
    let (name, service) = match target.split_once('/') {
        Some((name, service)) => (name, Some(service)),
        None => (target, None),
    };
    if service.is_none() && view.get::<Deployment>(name).is_none() {
        let advice = match view.list::<ReplicaObserved>().find(|replica| replica.service.as_str() == target) {
            Some(replica) => format!("to select a service, include its deployment: {}/{target}", replica.deployment),
            None => "run `jaco status` to list deployments and replicas".to_owned(),
        };
        let text = format!("no replica or deployment named {target}; {advice}");
        return Err(UserError::new(ErrorCode::ReplicaNotFound, text).with("replica_id", target));
    }
    let deployment = find_deployment(view, name)?;
    if let Some(service) = service {
        check_service(view, deployment, service)?;
    }
    let replicas = view.list::<ReplicaObserved>().filter(|replica| {
        replica.deployment == deployment.name && service.is_none_or(|service| replica.service.as_str() == service)
    });
    let found: Vec<_> = replicas.filter_map(running).collect();
    let services: BTreeSet<&ServiceName> = found.iter().map(|(replica, _)| &replica.service).collect();
    if services.len() > 1 {
        let names: Vec<String> = services.iter().map(|service| format!("{name}/{service}")).collect();
        let text = format!("deployment {name} has several services; specify one of: {}", names.join(", "));
        return Err(UserError::new(ErrorCode::ValidationFailed, text).with("field", "target"));
    }
    let is_not_running = |(replica, _): &(&ReplicaObserved, &str)| replica.state != ReplicaState::Running;
    found.into_iter().min_by_key(is_not_running).ok_or_else(|| {
        let text = format!("no replica of {target} is running; run `jaco status {target}` for details");
        UserError::new(ErrorCode::Conflict, text).with("deployment", name)
    })
}

/// Returns the replica with its current container, or with the container that is being replaced until the new one
/// exists. A replica that is still waiting for its health check counts, because that is when users want to look inside.
fn running(replica: &ReplicaObserved) -> Option<(&ReplicaObserved, &str)> {
    let may_run = match replica.state {
        ReplicaState::Running
        | ReplicaState::Degraded
        | ReplicaState::Updating
        | ReplicaState::Pending
        | ReplicaState::Pulling => true,
        ReplicaState::Failed | ReplicaState::Stopped | ReplicaState::Completed => false,
    };
    if !may_run {
        return None;
    }
    let outgoing = replica.outgoing.as_ref().map(|outgoing| outgoing.container_id.as_str());
    let container = replica.container_id.as_deref().or(outgoing)?;
    Some((replica, container))
}
