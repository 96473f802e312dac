//! Judges whether a requester may use the settings of a spec that reach the host.
//!
//! Settings that reach the host need the role `admin` or the permission `allows_privileged`. Full privileges need that
//! permission whatever the role is, and a label by which the author of the manifest confirms them.

use std::collections::BTreeSet;

use jaco_state::{Transaction, View};
use jaco_types::{
    DeploymentName, DeploymentSpec, ErrorCode, HostAccess, HostSettings, Hostname, Node, Placement, Requester,
    ServiceName, ServiceSpec, UserError, host_access, label,
};

/// Maximum number of values of one setting that a refusal shows.
const SHOWN_VALUES: usize = 4;
/// Maximum number of services that a refusal names.
const SHOWN_SERVICES: usize = 20;

/// A service with settings that reach the host, all of which the requester may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Admitted {
    /// The service.
    pub service: ServiceName,
    /// The keys of its settings that reach the host.
    pub fields: BTreeSet<&'static str>,
}

/// The paths that nodes allow to every deployment, by their records in a view.
#[derive(Debug, Clone, Default)]
pub struct AllowedBinds(Vec<(Hostname, BTreeSet<String>)>);

impl AllowedBinds {
    /// The lists of all nodes.
    pub fn of(view: &View) -> Self {
        AllowedBinds(view.list::<Node>().map(|node| (node.hostname.clone(), node.allowed_binds.clone())).collect())
    }

    /// The paths that are allowed on every node that the service may run on.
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

/// Returns the services with settings that reach the host, if the requester may use all of these settings.
///
/// Errors: `privilege_denied` with the service and every field; `validation_failed` for a privileged service without
/// the label.
pub fn judge_host_access(
    spec: &DeploymentSpec,
    by: &Requester,
    allowed: &AllowedBinds,
) -> Result<Vec<Admitted>, UserError> {
    let mut admitted = Vec::new();
    let mut refused = Vec::new();
    for (name, access) in host_access(spec, |service| allowed.for_service(service)) {
        if spec.services.get(name).is_some_and(|service| service.container.lacks_privileged_label()) {
            return Err(missing_label(name));
        }
        let denied = denied(&access, by);
        if denied.is_empty() {
            admitted.push(Admitted { service: name.clone(), fields: access.fields() });
        } else {
            refused.push((name, denied));
        }
    }
    match refusal(&refused, by) {
        Some(error) => Err(error),
        None => Ok(admitted),
    }
}

/// Whether the requester could apply this service of the spec.
pub(super) fn could_apply(view: &View, spec: &DeploymentSpec, service: &ServiceSpec, by: &Requester) -> bool {
    let access = HostAccess::of(service, spec, &AllowedBinds::of(view).for_service(service));
    by.deployments.allows(&spec.name) && denied(&access, by).is_empty()
}

/// Writes an audit event for each admitted service.
pub(super) fn audit(
    transaction: &mut Transaction,
    deployment: &DeploymentName,
    by: &Requester,
    admitted: Vec<Admitted>,
) {
    for Admitted { service, fields } in admitted {
        transaction.audit(
            "privileged_workload_admitted",
            [
                ("deployment", deployment.to_string()),
                ("service", service.to_string()),
                ("identity", by.identity.clone()),
                ("fields", joined(&fields)),
            ],
        );
    }
}

/// The settings of a service that the requester may not use.
fn denied(access: &HostAccess, by: &Requester) -> HostAccess {
    HostAccess {
        host: if by.rights.may_reach_host() { HostSettings::new() } else { access.host.clone() },
        privileged: if by.rights.allows_privileged { HostSettings::new() } else { access.privileged.clone() },
    }
}

fn missing_label(service: &ServiceName) -> UserError {
    let label = label::ALLOW_PRIVILEGED;
    UserError::new(
        ErrorCode::ValidationFailed,
        format!("service {service:?} is privileged: it needs the label `{label}` with the text \"true\""),
    )
    .with("service", service)
    .with("field", format!("services.{service}.labels"))
}

/// One error for all refused services. Its message describes the first, and `details.problems` describes all when there
/// are several.
fn refusal(refused: &[(&ServiceName, HostAccess)], by: &Requester) -> Option<UserError> {
    let ((service, denied), others) = refused.split_first()?;
    let needed = if refused.iter().all(|(_, denied)| denied.privileged.is_empty()) {
        "the role admin, or a token issued with --allow-privileged"
    } else {
        "a token issued with --allow-privileged"
    };
    let more = if others.is_empty() { String::new() } else { format!(" (and {} more services)", others.len()) };
    let message = format!(
        "{}{more}, and {:?} may not use that: remove these settings, or apply with {needed}, or by the control socket of a node",
        described(service, denied),
        by.identity,
    );
    let mut error = UserError::new(ErrorCode::PrivilegeDenied, message)
        .with("service", service)
        .with("fields", joined(&denied.fields()))
        .with("identity", &by.identity);
    if !others.is_empty() {
        let problems = refused.iter().take(SHOWN_SERVICES).map(|(service, denied)| described(service, denied));
        error = error.with("problems", problems.collect::<Vec<_>>().join("\n"));
    }
    Some(error)
}

/// `service "web" reaches the host by cap_add (ALL), volumes (/)`.
fn described(service: &ServiceName, denied: &HostAccess) -> String {
    let settings: Vec<String> = denied
        .host
        .iter()
        .chain(&denied.privileged)
        .map(|(field, values)| {
            let more = if values.len() > SHOWN_VALUES { ", …" } else { "" };
            let shown: Vec<String> = values.iter().take(SHOWN_VALUES).map(|value| shortened(value)).collect();
            format!("{field} ({}{more})", shown.join(", "))
        })
        .collect();
    format!("service {service:?} reaches the host by {}", settings.join(", "))
}

fn shortened(value: &str) -> String {
    if value.chars().count() <= 60 { value.to_owned() } else { value.chars().take(59).chain(['…']).collect() }
}

fn joined(fields: &BTreeSet<&'static str>) -> String {
    fields.iter().copied().collect::<Vec<_>>().join(",")
}
