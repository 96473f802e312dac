//! Finds the node for an exec session, checks the requester's permissions, and builds the audit event. Does no I/O.

use jaco_controlplane::{AllowedBinds, authorize_exec, authorize_host_access, check_projects_level, one_off_node};
use jaco_proto::v1;
use jaco_proto::v1::exec_start::Action;
use jaco_state::{Transaction, View};
use jaco_types::{
    DeploymentRevision, DeploymentSpec, ErrorCode, NodeId, ReplicaObserved, Requester, ServiceName, ServiceSpec,
    UserError,
};

use super::target;
use crate::daemon::{AuthorizedExec, Subject};
use crate::read::find_deployment;

/// The maximum length of an executable name or path in the audit log, in characters.
const MAX_AUDIT_DETAIL_CHARS: usize = 200;

pub(super) fn prepare(
    view: &View,
    requester: &Requester,
    mut start: v1::ExecStart,
) -> Result<AuthorizedExec, UserError> {
    if start.action.is_some() {
        check_projects_level(view)?;
    } else if start.command.first().is_none_or(String::is_empty) {
        return Err(UserError::new(ErrorCode::ValidationFailed, "the command is empty").with("field", "command"));
    }
    let visible = view.scoped_to(&requester.deployments);
    check_preview_awake(&visible, &start.target)?;
    let Location { node, subject } = match &start.action {
        None | Some(Action::CopyFrom(_) | Action::CopyTo(_) | Action::ForwardPort(_)) => {
            let (replica, container_id) = target::find(&visible, &start.target)?;
            authorize_exec(view, (replica, container_id), requester)?;
            start.target = replica.id.to_string();
            Location { node: replica.node, subject: Subject::Container(container_id.to_owned()) }
        }
        Some(Action::Run(_)) => locate_one_off(view, requester, &start.target)?,
        Some(Action::Volume(_)) => {
            return Err(UserError::internal("cannot start the exec session", "a volume action has no container"));
        }
    };
    Ok(AuthorizedExec { node, subject, identity: requester.identity.clone(), start })
}

fn check_preview_awake(view: &View, target: &str) -> Result<(), UserError> {
    let deployment = target.split_once('/').map_or(target, |(deployment, _)| deployment);
    if let Ok(name) = deployment.parse()
        && view.is_asleep(&name)
    {
        let text = format!("preview {name} is asleep; run `jaco start {name} --wait` to wake it");
        return Err(UserError::new(ErrorCode::Conflict, text));
    }
    Ok(())
}

/// Where an exec session runs.
struct Location {
    node: NodeId,
    subject: Subject,
}

/// Selects the node for a one-off container. The requester needs the same host access permissions as for applying the
/// deployment.
fn locate_one_off(view: &View, requester: &Requester, target: &str) -> Result<Location, UserError> {
    let (name, service) = target.split_once('/').unwrap_or((target, ""));
    requester.deployments.check(&requester.identity, name)?;
    let deployment = find_deployment(view, name)?;
    let active = view
        .get::<DeploymentRevision>(&DeploymentRevision::key_of(&deployment.name, deployment.active_revision))
        .ok_or_else(|| UserError::new(ErrorCode::RevisionNotFound, "cannot read the active revision"))?;
    let (service, settings) = find_service(&active.spec, name, service)?;
    let allowed_binds = if active.limited_binds { AllowedBinds::of(view) } else { AllowedBinds::default() };
    authorize_host_access(&active.spec, requester, &allowed_binds)?;
    let node = one_off_node(view, &active.spec, service, settings)?;
    let subject =
        Subject::Service { deployment: deployment.name.clone(), revision: active.revision, service: service.clone() };
    Ok(Location { node, subject })
}

/// Finds the service with this name. The name may be empty if the deployment has only one service.
fn find_service<'a>(
    spec: &'a DeploymentSpec,
    deployment: &str,
    service: &str,
) -> Result<(&'a ServiceName, &'a ServiceSpec), UserError> {
    let services = &spec.services;
    let uses_default_service = service.is_empty() && services.len() == 1;
    let found = if uses_default_service { services.first_key_value() } else { services.get_key_value(service) };
    found.ok_or_else(|| {
        let visible: Vec<String> = services.keys().take(20).map(|service| format!("{deployment}/{service}")).collect();
        let visible = visible.join(", ");
        let text = format!(
            "specify one of these services: {visible}; to use a service in a profile, first apply with that profile"
        );
        UserError::new(ErrorCode::UnknownService, text)
    })
}

/// Builds the audit event. Arguments and environment variables are omitted, because they may contain passwords. Some
/// users quote a whole command line as the executable, so its name is truncated at the first space.
pub(super) fn audit(view: &View, exec: &AuthorizedExec, host: &str) -> Transaction {
    let executable = |command: &[String]| {
        command.first().and_then(|executable| executable.split_whitespace().next()).unwrap_or_default().to_owned()
    };
    let target = &exec.start.target;
    let is_one_off = matches!(exec.start.action, Some(Action::Run(_)));
    let target_key = if is_one_off { "one_off" } else { "replica_id" };
    let (detail_key, detail) = match &exec.start.action {
        None | Some(Action::Volume(_)) => ("program", executable(&exec.start.command)),
        Some(Action::Run(run)) => ("program", executable(&run.command)),
        Some(Action::CopyFrom(path)) => ("copy_from", path.clone()),
        Some(Action::CopyTo(path)) => ("copy_to", path.clone()),
        Some(Action::ForwardPort(port)) => ("port", port.to_string()),
    };
    let deployment = match &exec.subject {
        Subject::Service { deployment, .. } => Some(deployment),
        Subject::Container(_) => view.get::<ReplicaObserved>(target).map(|replica| &replica.deployment),
    };
    let deployment = deployment.map(|name| ("deployment", name.to_string()));
    let fields = [
        (target_key, target.clone()),
        ("host", host.to_owned()),
        (detail_key, format!("{detail:.MAX_AUDIT_DETAIL_CHARS$}")),
    ];
    let mut transaction = Transaction::new(&*exec.identity);
    transaction.audit("exec", fields.into_iter().chain(deployment).filter(|(_, value)| !value.is_empty()));
    transaction
}
