//! Changes a spec for `jaco scale`, `restart`, `stop` and `start`. Does no I/O.
//!
//! The result is applied as the next revision, so it has the same checks, history and rollback as an apply.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    DeploymentName, DeploymentSpec, Placement, ReplicaDesired, ReplicaObserved, RevisionKind, ServiceName, ServiceSpec,
    SpecHash, StoppedService, UserError,
};

use crate::error::ServiceError;

/// A change to existing services. An empty set of names selects all services.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceChange {
    /// Scales the services to these replica counts.
    Scale(BTreeMap<ServiceName, u32>),
    /// Replaces the containers one after another, with the same settings.
    Restart(BTreeSet<ServiceName>),
    /// Removes the services' replicas until the next start or apply.
    Stop(BTreeSet<ServiceName>),
    /// Restores the replicas of stopped services.
    Start(BTreeSet<ServiceName>),
    /// Replaces the containers of services that restart on secret changes, if one of their secrets has changed.
    NewSecrets,
}

impl ServiceChange {
    /// Returns the kind of the new revision.
    pub fn kind(&self) -> RevisionKind {
        match self {
            ServiceChange::Scale(_) => RevisionKind::Scale,
            ServiceChange::Restart(_) | ServiceChange::NewSecrets => RevisionKind::Restart,
            ServiceChange::Stop(_) => RevisionKind::Stop,
            ServiceChange::Start(_) => RevisionKind::Start,
        }
    }

    /// Rejects a stop that would delete data. Below feature level 7, anonymous volumes are deleted with their replica,
    /// but users expect them to survive a stop and start.
    ///
    /// # Errors
    /// `validation_failed`, with the service.
    pub fn check_data(&self, view: &View, deployment: &DeploymentName) -> Result<(), UserError> {
        let ServiceChange::Stop(names) = self else { return Ok(()) };
        if view.records_volumes() {
            return Ok(());
        }
        let with_data = view
            .list::<ReplicaObserved>()
            .filter(|replica| replica.has_anonymous_volumes)
            .filter_map(|replica| view.get::<ReplicaDesired>(replica.id.as_str()))
            .filter(|record| !record.is_run())
            .find(|record| record.deployment == *deployment && (names.is_empty() || names.contains(&record.service)));
        let Some(ReplicaDesired { service, .. }) = with_data else { return Ok(()) };
        Err(ServiceError::StopDeletesData { deployment: deployment.clone(), service: service.clone() }.into())
    }

    /// Returns the spec after the change. `skipped` lists the one-shot services (those that run to completion) that a
    /// rollback skipped. A restart runs them only if they are named explicitly. `max_replicas` limits the total across
    /// all services.
    ///
    /// # Errors
    /// `unknown_service`; `validation_failed` and `replicas_exceed_pinned_hosts` for a replica count that a service
    /// cannot have; `request_too_large`.
    pub fn apply_to(
        &self,
        spec: &DeploymentSpec,
        skipped: &BTreeMap<ServiceName, SpecHash>,
        max_replicas: u64,
    ) -> Result<DeploymentSpec, UserError> {
        let mut changed = spec.clone();
        match self {
            ServiceChange::Scale(_) if spec.preview.is_some() => {
                return Err(ServiceError::ScalesPreview(spec.name.clone()).into());
            }
            ServiceChange::Scale(counts) => {
                let names = counts.keys().cloned().collect();
                for ((name, service), replicas) in
                    select_services(&mut changed, &names)?.into_iter().zip(counts.values())
                {
                    scale(name, service, *replicas)?;
                }
                check_total(&changed, max_replicas)?;
            }
            // The caller updates the secret versions, because it has to read them from the cluster state.
            ServiceChange::NewSecrets => {}
            ServiceChange::Restart(names) => {
                for (name, service) in select_services(&mut changed, names)? {
                    start(service);
                    if names.contains(name) || !skipped.contains_key(name) {
                        service.restarts = service.restarts.saturating_add(1);
                    }
                }
            }
            ServiceChange::Stop(names) => {
                select_services(&mut changed, names)?.into_iter().for_each(|(_, service)| stop(service))
            }
            ServiceChange::Start(names) => {
                select_services(&mut changed, names)?.into_iter().for_each(|(_, service)| start(service));
            }
        }
        Ok(changed)
    }
}

/// Returns the named services, or all services if `names` is empty, sorted by name.
fn select_services<'a>(
    spec: &'a mut DeploymentSpec,
    names: &BTreeSet<ServiceName>,
) -> Result<Vec<(&'a ServiceName, &'a mut ServiceSpec)>, ServiceError> {
    if let Some(missing) = names.iter().find(|name| !spec.services.contains_key(*name)) {
        let known = spec.services.keys().cloned().collect();
        return Err(ServiceError::Unknown { deployment: spec.name.clone(), service: missing.clone(), known });
    }
    Ok(spec.services.iter_mut().filter(|(name, _)| names.is_empty() || names.contains(*name)).collect())
}

fn stop(service: &mut ServiceSpec) {
    if service.stopped.is_some() {
        return;
    }
    let placement = service.placement.clone();
    // A global service has no replica count that could be set to 0.
    if placement == Placement::Global {
        service.placement = Placement::default();
    }
    service.stopped = Some(StoppedService { replicas: service.replicas, placement });
    service.replicas = 0;
}

fn start(service: &mut ServiceSpec) {
    if let Some(stopped) = service.stopped.take() {
        (service.replicas, service.placement) = (stopped.replicas, stopped.placement);
    }
}

fn scale(name: &ServiceName, service: &mut ServiceSpec, replicas: u32) -> Result<(), ServiceError> {
    if service.job.is_some() {
        return Err(ServiceError::ScalesJob(name.clone()));
    }
    if service.sandbox.is_some() {
        return Err(ServiceError::ScalesTemplate(name.clone()));
    }
    if service.autoscale.is_some() {
        return Err(ServiceError::ScalesAutoscaled(name.clone()));
    }
    start(service);
    match &service.placement {
        Placement::Global => return Err(ServiceError::ScalesGlobal(name.clone())),
        Placement::Hosts(hosts) if usize::try_from(replicas).is_ok_and(|replicas| replicas > hosts.len()) => {
            return Err(ServiceError::TooFewHosts { service: name.clone(), replicas, hosts: hosts.len() });
        }
        Placement::Hosts(_) | Placement::Spread | Placement::Pack => service.replicas = replicas,
    }
    Ok(())
}

fn check_total(spec: &DeploymentSpec, limit: u64) -> Result<(), ServiceError> {
    let total: u64 = spec.services.values().map(|service| u64::from(service.replicas)).sum();
    if total <= limit { Ok(()) } else { Err(ServiceError::TooManyReplicas { total, limit }) }
}

#[cfg(test)]
mod tests;
