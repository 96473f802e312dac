//! Finds the node of a session, checks the requester's rights, and describes the session for the audit log. Pure.

use jaco_controlplane::{AllowedBinds, check_projects_level, find_node, judge_exec, judge_host_access, one_off_node};
use jaco_proto::v1::exec_start::Action;
use jaco_proto::v1::volume_action::Verb;
use jaco_proto::{from_status, v1};
use jaco_state::{Transaction, View};
use jaco_types::{Deployment, DeploymentRevision, ErrorCode, Hostname, ReplicaObserved, Requester, Role, UserError};

use super::target;
use crate::daemon::{ExecSession, Subject};
use crate::read::find_deployment;

/// Longest program name or path in the audit log, characters.
const LETTERS: usize = 200;

pub(super) fn prepare(view: &View, by: &Requester, mut start: v1::ExecStart) -> Result<ExecSession, UserError> {
    if start.action.is_some() {
        check_projects_level(view)?;
    } else if start.command.first().is_none_or(String::is_empty) {
        return Err(UserError::new(ErrorCode::ValidationFailed, "the command is empty").with("field", "command"));
    }
    let (node, subject) = match &start.action {
        None | Some(Action::CopyFrom(_) | Action::CopyTo(_) | Action::ForwardPort(_)) => {
            let (replica, container_id) = target::find(view, &start.target)?;
            judge_exec(view, (replica, container_id), by)?;
            start.target = replica.id.to_string();
            (replica.node, Subject::Container(container_id.to_owned()))
        }
        Some(Action::Run(_)) => one_off(view, by, &start.target)?,
        Some(Action::Volume(action)) => {
            judge_volume(view, by, &start.target)?;
            (find_node(view, &Hostname::new(&action.host)?)?.id, Subject::Volume(start.target.clone()))
        }
    };
    Ok(ExecSession { node, subject, identity: by.identity.clone(), start })
}

fn one_off(view: &View, by: &Requester, target: &str) -> Result<(jaco_types::NodeId, Subject), UserError> {
    let (name, service) = target.split_once('/').unwrap_or((target, ""));
    let deployment = find_deployment(view, name).map_err(|status| from_status(&status))?;
    let stored =
        view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&deployment.name, deployment.active_revision));
    let stored =
        stored.ok_or_else(|| UserError::new(ErrorCode::RevisionNotFound, "the active revision cannot be read"))?;
    let services = &stored.spec.services;
    let (service, settings) = services
        .get_key_value(service)
        .or(services.first_key_value().filter(|_| service.is_empty() && services.len() == 1))
        .ok_or_else(|| {
            let known: Vec<String> = services.keys().take(20).map(|service| format!("{name}/{service}")).collect();
            UserError::new(
                ErrorCode::UnknownService,
                format!(
                    "name one of {}; a service in a profile needs an apply with that profile first",
                    known.join(", ")
                ),
            )
        })?;
    judge_host_access(
        &stored.spec,
        by,
        &if stored.limited_binds { AllowedBinds::of(view) } else { AllowedBinds::default() },
    )?;
    Ok((
        one_off_node(view, &stored.spec, service, settings)?,
        Subject::Service { deployment: deployment.name.clone(), revision: stored.revision, service: service.clone() },
    ))
}

/// The content of a volume can make a container run any command. So an admin needs the rights of the deployments that mount it as well.
fn judge_volume(view: &View, by: &Requester, volume: &str) -> Result<(), UserError> {
    if !by.rights.role.allows(Role::Admin) {
        return Err(UserError::new(
            ErrorCode::PermissionDenied,
            format!("{} has the role {}, and this needs the role admin", by.identity, by.rights.role),
        ));
    }
    // The name becomes a part of paths. Volumes and containers have the same rule for names.
    jaco_types::ReplicaId::new(volume)?;
    let specs = view.list::<Deployment>().filter_map(|deployment| view.active_spec(&deployment.name));
    specs
        .filter(|spec| spec.volumes.keys().any(|key| spec.is_volume_of(key, volume)))
        .try_for_each(|spec| judge_host_access(spec, by, &AllowedBinds::default()).map(drop))
}

/// The audit event. It has no arguments and no variables, as they may hold passwords. Some users quote a whole command line as the program,
/// so the program's name ends at the first space.
pub(super) fn audit(view: &View, session: &ExecSession, host: &str) -> Result<Transaction, UserError> {
    let program = |command: &[String]| {
        command.first().and_then(|program| program.split_whitespace().next()).unwrap_or_default().to_owned()
    };
    let target = &session.start.target;
    let (event, subject, detail) = match &session.start.action {
        None => ("exec", "replica_id", ("program", program(&session.start.command))),
        Some(Action::Run(run)) => ("exec", "one_off", ("program", program(&run.command))),
        Some(Action::CopyFrom(path)) => ("exec", "replica_id", ("copy_from", path.clone())),
        Some(Action::CopyTo(path)) => ("exec", "replica_id", ("copy_to", path.clone())),
        Some(Action::ForwardPort(port)) => ("exec", "replica_id", ("port", port.to_string())),
        Some(Action::Volume(action)) => {
            let event = match action.verb() {
                Verb::Backup => "volume_backup",
                Verb::Restore => "volume_restore",
                Verb::Move => "volume_move",
                Verb::Remove => "volume_remove",
                Verb::Receive | Verb::Unspecified => {
                    return Err(UserError::new(ErrorCode::ValidationFailed, "clients cannot ask for that"));
                }
            };
            (event, "volume", ("to", action.to.clone()))
        }
    };
    let deployment = view.get::<ReplicaObserved>(target).map(|replica| ("deployment", replica.deployment.to_string()));
    let facts = [(subject, target.clone()), ("host", host.to_owned()), (detail.0, format!("{:.LETTERS$}", detail.1))];
    let mut transaction = Transaction::new(&*session.identity);
    transaction.audit(event, facts.into_iter().chain(deployment).filter(|(_, value)| !value.is_empty()));
    Ok(transaction)
}
