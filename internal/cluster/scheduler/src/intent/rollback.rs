//! Rolls back a deployment by reactivating a stored revision.

use jaco_state::{Transaction, View};
use jaco_types::{Deployment, DeploymentName, DeploymentRevision, DeploymentSpec, Requester, RevisionKind, UserError};

use super::pending::{keep_replica_counts, pending_deployment};
use super::{
    AllowedBinds, authorize_host_access, authorize_scope, claims, find_deployment, growth, host_access, networks,
    routes,
};
use crate::error::DeploymentError;

/// A rollback that is ready to be proposed. The caller may set its request id and reply.
#[derive(Debug, Clone)]
pub struct RolledBack {
    /// All writes of the rollback.
    pub transaction: Transaction,
    /// The revision that is active again.
    pub revision: u64,
    /// The revision that was active before the rollback.
    pub previous_revision: u64,
}

/// Reactivates a stored revision with its routes, published ports, and container, network and volume names. The target
/// is revision `to`. By default, it is the latest revision, other than the active one, in which every replica ran.
///
/// The revision's record is updated with the requester's name and `now_ms`. The identity that first applied it remains
/// in the audit log.
///
/// Errors: `deployment_not_found`, `no_previous_revision`, `revision_not_found`; `privilege_denied` for settings that
/// the requester may not use, even if another identity applied them before; and the same conflicts as an apply, if
/// another deployment has since taken one of the revision's routes, ports, or container, network or volume names.
pub fn rollback(
    view: &View,
    name: &DeploymentName,
    to: Option<u64>,
    requester: &Requester,
    now_ms: u64,
) -> Result<RolledBack, UserError> {
    let deployment = find_deployment(view, name)?;
    let records_outcomes = view.cluster().is_some_and(|cluster| cluster.has_rollouts());
    let default_target =
        if records_outcomes { deployment.previous_working_revision() } else { deployment.previous_revision };
    let active = deployment.active_revision;
    let Some(target) = to.or(default_target) else {
        return Err(DeploymentError::NoEarlierRevision { name: name.clone(), active }.into());
    };
    let key = DeploymentRevision::key_of(name, target);
    let Some(revision) = view.get::<DeploymentRevision>(&key) else {
        return Err(DeploymentError::NoSuchRevision { name: name.clone(), revision: target }.into());
    };
    authorize_scope(view, &revision.spec, requester)?;
    let admitted = authorize_host_access(&revision.spec, requester, &AllowedBinds::of(view))?;

    let mut transaction = Transaction::new(requester.identity.as_str());
    transaction.within_quota(growth::of_rollback(view, deployment, &revision.spec));
    transaction.check_unchanged::<Deployment>(name.as_str(), view.version::<Deployment>(name.as_str()));
    transaction.check_unchanged::<DeploymentRevision>(key.as_str(), view.version::<DeploymentRevision>(&key));
    reactivate(&mut transaction, view, &revision.spec)?;
    let limited_binds = !requester.permissions.has_host_access();
    transaction.put(DeploymentRevision {
        identity: requester.identity.clone(),
        applied_at_ms: now_ms,
        kind: RevisionKind::Rollback,
        limited_binds,
        ..revision.clone()
    });
    let rolled_back = pending_deployment(view, Some(deployment), &revision.spec, target, RevisionKind::Rollback);
    transaction.put(keep_replica_counts(view, rolled_back, &revision.spec));
    transaction.audit("rollback", [("deployment", name.to_string()), ("revision", target.to_string())]);
    host_access::audit(&mut transaction, name, requester, admitted);
    Ok(RolledBack { transaction, revision: target, previous_revision: active })
}

/// Restores the routes of a stored spec, and reserves its published ports and its container, network and volume names.
pub(super) fn reactivate(transaction: &mut Transaction, view: &View, spec: &DeploymentSpec) -> Result<(), UserError> {
    claims::check_container_names(view, spec)?;
    super::projects::check(transaction, view, spec)?;
    networks::check(transaction, view, spec)?;
    super::sandboxes::check(transaction, view, spec)?;
    claims::reconcile(transaction, view, &spec.name, &claims::desired_claims(view, spec))?;
    routes::replace(transaction, view, &spec.name, Some(spec));
    Ok(())
}
