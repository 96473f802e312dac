//! Deletes a deployment and everything that belongs to it, except its volumes.

use jaco_state::{Transaction, View};
use jaco_types::{
    Deployment, DeploymentName, DeploymentRevision, Job, Preview, ReplicaDesired, Rollout, Stored, UserError,
};

use super::{claims, find_deployment, routes};

/// Maximum number of desired replicas that are deleted together with their deployment. The scheduler deletes the rest.
const MAX_REPLICAS_PER_TRANSACTION: usize = 1_000;

/// A deletion that is ready to be proposed. The caller may set its request id and reply.
#[derive(Debug, Clone)]
pub struct Deleted {
    /// All writes of the deletion.
    pub transaction: Transaction,
    /// The revision that was active.
    pub revision: u64,
}

/// Deletes a deployment with its revisions, replicas, routes, ports and claims. Volumes are kept unless the deployment
/// is a preview. The revision counter is kept for a month, so that a deployment that is recreated within that time
/// continues the numbering.
///
/// Errors: `deployment_not_found`.
pub fn delete(view: &View, name: &DeploymentName, identity: &str) -> Result<Deleted, UserError> {
    let deployment = find_deployment(view, name)?;
    let mut transaction = Transaction::new(identity);
    transaction.check_unchanged::<Deployment>(name.as_str(), view.version::<Deployment>(name.as_str()));
    claims::reconcile(&mut transaction, view, name, &claims::DesiredClaims::new())?;
    routes::replace(&mut transaction, view, name, None);
    let prefix = format!("{name}/");
    for revision in view.list_prefix::<DeploymentRevision>(&prefix) {
        transaction.delete::<DeploymentRevision>(DeploymentRevision::key_of(name, revision.revision));
    }
    for rollout in view.of_deployment::<Rollout>(name) {
        transaction.delete::<Rollout>(rollout.key());
    }
    for job in view.of_deployment::<Job>(name) {
        transaction.delete::<Job>(job.key());
    }
    for pin in view.of_deployment::<jaco_types::LatePin>(name) {
        transaction.delete::<jaco_types::LatePin>(pin.key());
    }
    let replicas = view.list::<ReplicaDesired>().filter(|replica| replica.deployment == *name);
    for replica in replicas.take(MAX_REPLICAS_PER_TRANSACTION) {
        transaction.delete::<ReplicaDesired>(replica.id.as_str());
    }
    transaction.delete::<Deployment>(name.as_str());
    if let Some(preview) = view.preview(name) {
        transaction.check_unchanged::<Preview>(preview.key(), view.version::<Preview>(&preview.key()));
        transaction.put(Preview { has_ended: true, ..preview.clone() });
    }
    let revision = deployment.active_revision;
    transaction.audit("delete", [("deployment", name.to_string()), ("revision", revision.to_string())]);
    Ok(Deleted { transaction, revision })
}
