//! Authorizes running commands in a replica's container.
//!
//! A command can do whatever its container can, so the requester needs permission to apply the container's settings.

use std::collections::{BTreeMap, BTreeSet};

use jaco_state::View;
use jaco_types::{
    ContainerSpec, DeploymentRevision, DeploymentSpec, NetworkMode, Permissions, ReplicaDesired, ReplicaObserved,
    Requester, ServiceName, UserError,
};

use super::host_access::{AllowedBinds, admit_services};
use crate::error::ExecError;

/// Checks that the requester may run commands in this container of a replica.
///
/// Errors: `privilege_denied` with the keys that grant host access; `conflict` while the container is being replaced.
pub fn authorize_exec(
    view: &View,
    (replica, container_id): (&ReplicaObserved, &str),
    requester: &Requester,
) -> Result<(), UserError> {
    if requester.permissions == Permissions::ALL {
        return Ok(());
    }
    let Some(revision) = revision_of_container(view, replica, container_id) else {
        return Err(ExecError::BeingReplaced(replica.id.clone()).into());
    };
    // Honor `allowed_binds` only if the revision sets `limited_binds`, which makes each node check its own allowlist
    // before it creates a container. Otherwise, use an empty allowlist. The leader authorizes an apply in the same way.
    let allowed = if revision.limited_binds { AllowedBinds::of(view) } else { AllowedBinds::default() };
    let spec = with_providers(&revision.spec, &replica.service);
    match admit_services(&spec, requester, &allowed) {
        Ok(_) => Ok(()),
        Err(cause) => Err(ExecError::HostAccessDenied {
            replica: replica.id.clone(),
            identity: requester.identity.clone(),
            cause,
        }
        .into()),
    }
}

/// Returns the revision that defines a container's settings. The revision is known only for a container of the
/// replica's current generation (a number that increases with each new container). An older container may have host
/// access that the new one lacks.
fn revision_of_container<'v>(
    view: &'v View,
    replica: &ReplicaObserved,
    container_id: &str,
) -> Option<&'v DeploymentRevision> {
    let desired = view.get::<ReplicaDesired>(replica.id.as_str())?;
    let is_current_generation = desired.generation == replica.generation;
    let is_reported_container = replica.container_id.as_deref() == Some(container_id);
    if !is_current_generation || !is_reported_container {
        return None;
    }
    view.get(&DeploymentRevision::key_of(&desired.deployment, desired.revision))
}

/// Returns the spec reduced to this service and the services whose volumes or namespaces it uses, directly or
/// transitively.
fn with_providers(spec: &DeploymentSpec, service: &ServiceName) -> DeploymentSpec {
    let mut reachable = BTreeSet::new();
    let mut pending = vec![service.clone()];
    while let Some(name) = pending.pop() {
        if let Some(service_spec) = spec.services.get(&name)
            && reachable.insert(name)
        {
            pending.extend(providers(&service_spec.container));
        }
    }
    let services: BTreeMap<_, _> = spec
        .services
        .iter()
        .filter(|(name, _)| reachable.contains(*name))
        .map(|(name, spec)| (name.clone(), spec.clone()))
        .collect();
    DeploymentSpec { services, ..spec.clone() }
}

fn providers(container: &ContainerSpec) -> Vec<ServiceName> {
    let network = match &container.network_mode {
        NetworkMode::Service(name) => Some(name.clone()),
        NetworkMode::Networks | NetworkMode::None | NetworkMode::Host => None,
    };
    let namespaces = [&container.pid, &container.ipc].into_iter().flatten();
    let named = namespaces.filter_map(|mode| ServiceName::new(mode.strip_prefix("service:")?).ok());
    let volumes = container.volumes_from.iter().map(|from| from.service.clone());
    network.into_iter().chain(named).chain(volumes).collect()
}
