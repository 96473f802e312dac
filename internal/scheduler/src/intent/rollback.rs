//! Rolls a deployment back: makes a stored revision the active one again.

use jaco_state::{Transaction, View};
use jaco_types::{Deployment, DeploymentName, DeploymentRevision, ErrorCode, Requester, RevisionKind, UserError};

use super::{
    AllowedBinds, claims, find_deployment, growth, host_access, judge_host_access, networks, pending_deployment, routes,
};

/// A rollback that can be proposed. The caller may set its request id and reply.
#[derive(Debug, Clone)]
pub struct RolledBack {
    /// Every write of the rollback.
    pub transaction: Transaction,
    /// The revision that is active again.
    pub revision: u64,
    /// The revision that was active until now.
    pub previous_revision: u64,
}

/// Makes a stored revision the active one again, with its routes, ports and names: revision `to`, or without it the
/// previous one. The record of the revision gets the requester's name and `now_ms`. The identity that first applied it
/// is in the audit log.
///
/// Errors: `deployment_not_found`, `no_previous_revision`, `revision_not_found`; `privilege_denied` for settings that
/// the requester may not use, even if another identity applied them before; and the conflicts of an apply, when another
/// deployment has taken a route, port or name of the revision since.
pub fn rollback(
    view: &View,
    name: &DeploymentName,
    to: Option<u64>,
    by: &Requester,
    now_ms: u64,
) -> Result<RolledBack, UserError> {
    let deployment = find_deployment(view, name)?;
    let target = to.or(deployment.previous_revision).ok_or_else(|| {
        UserError::new(
            ErrorCode::NoPreviousRevision,
            format!("deployment {name:?} has no revision before {}; nothing was changed", deployment.active_revision),
        )
        .with("deployment", name)
    })?;
    let key = DeploymentRevision::key_of(name, target);
    let revision = view.get::<DeploymentRevision>(&key).ok_or_else(|| {
        UserError::new(
            ErrorCode::RevisionNotFound,
            format!("deployment {name:?} has no stored revision {target}; `jaco history {name}` lists those there are"),
        )
        .with("deployment", name)
        .with("revision", target)
    })?;
    let admitted = judge_host_access(&revision.spec, by, &AllowedBinds::of(view))?;

    let active = deployment.active_revision;
    // A rollback to the active revision is only a new attempt, so the previous revision stays.
    let previous = if target == active { deployment.previous_revision } else { Some(active) };
    let mut transaction = Transaction::new(by.identity.as_str());
    transaction.within_quota(growth::of_rollback(view, deployment, &revision.spec));
    transaction.check_unchanged::<Deployment>(name.as_str(), view.version::<Deployment>(name.as_str()));
    transaction.check_unchanged::<DeploymentRevision>(key.as_str(), view.version::<DeploymentRevision>(&key));
    claims::check_container_names(view, &revision.spec)?;
    super::projects::check(&mut transaction, view, &revision.spec)?;
    networks::check(&mut transaction, view, &revision.spec)?;
    claims::exchange(&mut transaction, view, name, &claims::wanted(&revision.spec))?;
    routes::replace(&mut transaction, view, name, Some(&revision.spec));
    let limited_binds = !by.rights.may_reach_host();
    transaction.put(DeploymentRevision {
        identity: by.identity.clone(),
        applied_at_ms: now_ms,
        kind: RevisionKind::Rollback,
        limited_binds,
        ..revision.clone()
    });
    transaction.put(pending_deployment(name.clone(), target, previous, deployment.attempt + 1));
    transaction.audit("rollback", [("deployment", name.to_string()), ("revision", target.to_string())]);
    host_access::audit(&mut transaction, name, by, admitted);
    Ok(RolledBack { transaction, revision: target, previous_revision: active })
}
