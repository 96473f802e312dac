//! Finds the node of a session, checks the requester's rights, and describes the session for the audit log. Pure.

use jaco_controlplane::{AllowedBinds, check_projects_level, judge_exec, judge_host_access, one_off_node};
use jaco_proto::v1::exec_start::Action;
use jaco_proto::{from_status, v1};
use jaco_state::{Transaction, View};
use jaco_types::{DeploymentRevision, ErrorCode, ReplicaObserved, Requester, UserError};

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
    let known = view.limited_to(&by.deployments);
    let named = start.target.split('/').next().and_then(|name| name.parse().ok());
    if let Some(name) = named.filter(|name| known.is_asleep(name)) {
        let text = format!("the preview {name} sleeps; `jaco start {name} --wait` wakes it");
        return Err(UserError::new(ErrorCode::Conflict, text));
    }
    let (node, subject) = match &start.action {
        None | Some(Action::CopyFrom(_) | Action::CopyTo(_) | Action::ForwardPort(_)) => {
            let (replica, container_id) = target::find(&known, &start.target)?;
            judge_exec(view, (replica, container_id), by)?;
            start.target = replica.id.to_string();
            (replica.node, Subject::Container(container_id.to_owned()))
        }
        Some(Action::Run(_)) => one_off(view, by, &start.target)?,
        Some(Action::Volume(_)) => {
            return Err(UserError::internal("the session cannot be served", "a volume has no container"));
        }
    };
    Ok(ExecSession { node, subject, identity: by.identity.clone(), start })
}

fn one_off(view: &View, by: &Requester, target: &str) -> Result<(jaco_types::NodeId, Subject), UserError> {
    let (name, service) = target.split_once('/').unwrap_or((target, ""));
    by.deployments.check(&by.identity, name)?;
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

/// The audit event. It has no arguments and no variables, as they may hold passwords. Some users quote a whole command line as the program,
/// so the program's name ends at the first space.
pub(super) fn audit(view: &View, session: &ExecSession, host: &str) -> Transaction {
    let program = |command: &[String]| {
        command.first().and_then(|program| program.split_whitespace().next()).unwrap_or_default().to_owned()
    };
    let target = &session.start.target;
    let (subject, detail) = match &session.start.action {
        None | Some(Action::Volume(_)) => ("replica_id", ("program", program(&session.start.command))),
        Some(Action::Run(run)) => ("one_off", ("program", program(&run.command))),
        Some(Action::CopyFrom(path)) => ("replica_id", ("copy_from", path.clone())),
        Some(Action::CopyTo(path)) => ("replica_id", ("copy_to", path.clone())),
        Some(Action::ForwardPort(port)) => ("replica_id", ("port", port.to_string())),
    };
    let deployment = match &session.subject {
        Subject::Service { deployment, .. } => Some(deployment),
        Subject::Container(_) => view.get::<ReplicaObserved>(target).map(|replica| &replica.deployment),
    };
    let deployment = deployment.map(|name| ("deployment", name.to_string()));
    let facts = [(subject, target.clone()), ("host", host.to_owned()), (detail.0, format!("{:.LETTERS$}", detail.1))];
    let mut transaction = Transaction::new(&*session.identity);
    transaction.audit("exec", facts.into_iter().chain(deployment).filter(|(_, value)| !value.is_empty()));
    transaction
}
