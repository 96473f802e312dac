//! Authorizes the settings of a spec that grant host access, which means access to the container's node.
//!
//! Host access requires the `admin` role or the `allows_privileged` permission. Full privileges, as with
//! `privileged: true`, require that permission regardless of the role, and also a label with which the manifest's
//! author confirms them.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    DeploymentName, DeploymentSpec, HostAccess, Hostname, Node, Placement, Requester, ServiceName, ServiceSpec,
    SettingsByKey, UserError, host_access,
};

use crate::error::{DeniedService, HostAccessError};

/// A service with host access settings, all of which the requester may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmittedService {
    /// The service.
    pub service: ServiceName,
    /// The keys of its settings that grant host access.
    pub fields: BTreeSet<&'static str>,
}

/// The host paths that each node allows all deployments to mount, according to the node records in a view.
#[derive(Debug, Clone, Default)]
pub struct AllowedBinds(Vec<(Hostname, BTreeSet<String>)>);

impl AllowedBinds {
    /// Collects the allowlists of all nodes.
    pub fn of(view: &View) -> Self {
        AllowedBinds(view.list::<Node>().map(|node| (node.hostname.clone(), node.allowed_binds.clone())).collect())
    }

    /// Returns the paths that are allowed on every node that the service may run on.
    fn for_service(&self, service: &ServiceSpec) -> BTreeSet<String> {
        let may_run = |host: &Hostname| match &service.placement {
            Placement::Hosts(hosts) => hosts.contains(host),
            Placement::Spread | Placement::Pack | Placement::Global => true,
        };
        let mut lists = self.0.iter().filter(|(host, _)| may_run(host)).map(|(_, paths)| paths);
        let Some(first) = lists.next() else { return BTreeSet::new() };
        lists.fold(first.clone(), |common, paths| &common & paths)
    }
}

/// Returns the services with host access settings, if the requester may use all of these settings.
///
/// Errors: `privilege_denied` with the service and every field; `validation_failed` for a privileged service without
/// the label.
pub fn authorize_host_access(
    spec: &DeploymentSpec,
    requester: &Requester,
    allowed: &AllowedBinds,
) -> Result<Vec<AdmittedService>, UserError> {
    Ok(admit_services(spec, requester, allowed)?)
}

/// Like [`authorize_host_access`], but returns a structured error.
pub(super) fn admit_services(
    spec: &DeploymentSpec,
    requester: &Requester,
    allowed: &AllowedBinds,
) -> Result<Vec<AdmittedService>, HostAccessError> {
    let mut admitted = Vec::new();
    let mut rejected = Vec::new();
    for (name, access) in host_access(spec, |service| allowed.for_service(service)) {
        if spec.services.get(name).is_some_and(|service| service.container.lacks_privileged_label()) {
            return Err(HostAccessError::MissingLabel(name.clone()));
        }
        let denied = denied(&access, requester);
        if denied.is_empty() {
            admitted.push(AdmittedService { service: name.clone(), fields: access.fields() });
        } else {
            rejected.push(DeniedService { name: name.clone(), settings: denied });
        }
    }
    let mut rejected = rejected.into_iter();
    let Some(first) = rejected.next() else { return Ok(admitted) };
    Err(HostAccessError::Denied {
        identity: requester.identity.clone(),
        first: Box::new(first),
        others: rejected.collect(),
    })
}

/// Whether the requester could apply this service of the spec.
pub(super) fn could_apply(view: &View, spec: &DeploymentSpec, service: &ServiceSpec, requester: &Requester) -> bool {
    let access = HostAccess::of(service, spec, &AllowedBinds::of(view).for_service(service));
    requester.deployments.allows(&spec.name) && denied(&access, requester).is_empty()
}

/// Writes an audit event for each admitted service.
pub(super) fn audit(
    transaction: &mut Transaction,
    deployment: &DeploymentName,
    requester: &Requester,
    admitted: Vec<AdmittedService>,
) {
    for AdmittedService { service, fields } in admitted {
        transaction.audit(
            "privileged_workload_admitted",
            [
                ("deployment", deployment.to_string()),
                ("service", service.to_string()),
                ("identity", requester.identity.clone()),
                ("fields", Vec::from_iter(fields).join(",")),
            ],
        );
    }
}

/// Returns the settings of a service that the requester may not use.
fn denied(access: &HostAccess, requester: &Requester) -> HostAccess {
    HostAccess {
        host: if requester.permissions.has_host_access() { SettingsByKey::new() } else { access.host.clone() },
        privileged: if requester.permissions.allows_privileged {
            SettingsByKey::new()
        } else {
            access.privileged.clone()
        },
    }
}
