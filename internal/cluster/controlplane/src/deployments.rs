//! Applies, changes, rolls back and deletes deployments.
//!
//! The decisions are made by the scheduler's pure [`intent`] functions. Each call computes a transaction from a view of
//! the cluster state, proposes it, and retries if the state changed in the meantime. Calls with a request ID are
//! idempotent: a retry returns the original result, even if the deployment has been deleted by then.

use std::borrow::Cow;
use std::sync::Arc;

use jaco_scheduler::DryRunPlan;
pub use jaco_scheduler::intent::ServiceChange;
use jaco_scheduler::intent::{self, ApplyRequest};
use jaco_state::{Clock, Commit, RequestId, Store, Transaction, View, Write};
use jaco_types::{
    Deployment, DeploymentName, DeploymentRevision, DeploymentSpec, Entity, Requester, RevisionKind, UserError,
};
use serde::{Deserialize, Serialize};

use crate::encryption::Encryption;
use crate::error::{DeploymentError, Step, decrypt_error};
use crate::feature_level::SERVICE_CHANGES_LEVEL;
use crate::scheduler_command::commit_once;
use crate::secrets::{specs_using_secret, update_versions};

/// Commands that change deployments. Cheap to clone.
#[derive(Clone)]
pub struct Deployments {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    /// `None` until the node belongs to a cluster.
    encryption: Option<Encryption>,
}

/// A validated manifest to apply.
#[derive(Debug, Clone)]
pub struct ApplyCommand {
    /// The resolved spec.
    pub spec: DeploymentSpec,
    /// `jaco.yaml` as submitted.
    pub jaco_yaml: String,
    /// The compose file as submitted.
    pub compose_yaml: String,
    /// The identity that requests the apply.
    pub requester: Requester,
    /// The client's request ID.
    pub request_id: Option<RequestId>,
    /// See [`ApplyRequest::nodes_without_data`].
    pub nodes_without_data: std::collections::BTreeSet<jaco_types::NodeId>,
    /// See [`ApplyRequest::replication_support`].
    pub replication_support: jaco_scheduler::replication::Support,
}

/// A change to deployed services.
#[derive(Debug, Clone)]
pub struct ServicesCommand {
    /// The deployment's name.
    pub deployment: String,
    /// The change.
    pub change: ServiceChange,
    /// Maximum number of replicas that the deployment may have.
    pub max_replicas: u64,
    /// For a restart: the digests that the registries report for the services' image tags.
    pub lookups: intent::Lookups,
    /// The configurations of the old and new images of a restart that changes images.
    pub configs: intent::ImageConfigs,
    /// The identity that makes the change.
    pub requester: Requester,
    /// The client's request ID.
    pub request_id: Option<RequestId>,
}

/// The result of an apply, a change or a rollback, or of its dry run.
#[derive(Debug, Clone)]
pub struct Applied {
    /// The previously active spec.
    pub before: Option<Arc<DeploymentSpec>>,
    /// The compose file of the previous spec, or empty if there was none.
    pub compose_before: String,
    /// The newly active spec.
    pub after: Arc<DeploymentSpec>,
    /// The compose file of the new spec.
    pub compose_after: String,
    /// The new spec's revision.
    pub revision: u64,
    /// The previously active revision.
    pub previous_revision: Option<u64>,
    /// The deployment's attempt number, which every apply and rollback increments.
    pub attempt: u64,
    /// Log index of the commit; 0 for a dry run.
    pub index: u64,
    /// For a dry run: the replicas that would be placed and replaced.
    pub dry_run: Option<DryRunPlan>,
}

/// The result stored with the commit, so that a retried request gets the same response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Reply {
    revision: u64,
    previous_revision: Option<u64>,
    attempt: u64,
}

/// A transaction and the result to store with its commit.
struct Prepared {
    transaction: Transaction,
    reply: Reply,
}

impl Deployments {
    /// Creates the command interface for this store. The clock timestamps revisions.
    pub fn new(store: Arc<dyn Store>, clock: Arc<dyn Clock>) -> Self {
        Deployments { store, clock, encryption: None }
    }

    /// Returns this node's wall time.
    pub fn now_ms(&self) -> u64 {
        self.clock.now_ms()
    }

    /// Enables encryption of new revisions and decryption of stored ones.
    #[must_use]
    pub fn with_encryption(self, encryption: Option<Encryption>) -> Self {
        Deployments { encryption, ..self }
    }

    /// Decrypts a stored revision.
    ///
    /// Errors: `internal` if this node cannot decrypt it.
    pub fn decrypt_revision<'a>(
        &self,
        view: &View,
        revision: &'a DeploymentRevision,
    ) -> Result<Cow<'a, DeploymentRevision>, UserError> {
        match &self.encryption {
            Some(encryption) => encryption.decrypt_revision(view, revision),
            None if revision.sealed.is_none() => Ok(Cow::Borrowed(revision)),
            None => Err(decrypt_error("this node has no data key").into()),
        }
    }

    /// Decrypts a registry password. Errors: same as [`Self::decrypt_revision`].
    pub fn decrypt_password(
        &self,
        view: &View,
        credentials: &jaco_types::RegistryCredential,
    ) -> Result<jaco_types::secret::SecretText, UserError> {
        let encryption = self.encryption.as_ref().ok_or_else(|| decrypt_error("this node has no data key"))?;
        Ok(encryption.keyring(view)?.decrypt_text(credentials, &credentials.password).map_err(decrypt_error)?)
    }

    /// Returns the result that an apply would have on this view, without writing anything.
    pub fn dry_run_apply(&self, view: &View, command: &ApplyCommand) -> Result<Applied, UserError> {
        let prepared = prepare_apply(view, &self.apply_request(command))?;
        let before = self.load_revision(view, &command.spec.name, prepared.reply.previous_revision)?;
        let after = (Arc::new(command.spec.clone()), command.compose_yaml.clone());
        with_dry_run(view, prepared.transaction, applied(prepared.reply, before, after, 0))
    }

    /// Applies the spec as the next revision of its deployment.
    ///
    /// Errors: those of [`intent::apply`], and write errors. Dropping the future does not undo a commit.
    pub async fn apply(&self, command: ApplyCommand) -> Result<Applied, UserError> {
        let apply_request = self.apply_request(&command);
        let name = apply_request.spec.name.clone();
        let (commit, reply) = self.commit(command.request_id, |view| prepare_apply(view, &apply_request)).await?;
        let view = self.store.view();
        let before = self.load_revision(&view, &name, reply.previous_revision)?;
        Ok(applied(reply, before, (apply_request.spec, apply_request.compose_yaml), commit.index))
    }

    /// Returns the result that a rollback would have on this view, without writing anything.
    pub fn dry_run_rollback(
        &self,
        view: &View,
        deployment: &str,
        to: Option<u64>,
        requester: &Requester,
    ) -> Result<Applied, UserError> {
        let name = deployment_name(deployment)?;
        let prepared = prepare_rollback(view, &name, to, requester, self.clock.now_ms())?;
        with_dry_run(view, prepared.transaction, self.stored_revision_result(view, &name, prepared.reply, 0)?)
    }

    /// Reactivates a stored revision: `to`, or the previously active one.
    ///
    /// Errors: those of [`intent::rollback`], and write errors.
    pub async fn rollback(
        &self,
        deployment: &str,
        to: Option<u64>,
        requester: &Requester,
        request_id: Option<RequestId>,
    ) -> Result<Applied, UserError> {
        let name = deployment_name(deployment)?;
        let (commit, reply) =
            self.commit(request_id, |view| prepare_rollback(view, &name, to, requester, self.clock.now_ms())).await?;
        self.stored_revision_result(&self.store.view(), &name, reply, commit.index)
    }

    /// Scales, restarts, stops or starts services, by creating a new revision from the active one.
    ///
    /// Errors: those of [`ServiceChange::check_data`], [`ServiceChange::apply_to`] and [`intent::apply`],
    /// `version_incompatible` during an upgrade, and write errors.
    pub async fn change_services(&self, command: &ServicesCommand) -> Result<Applied, UserError> {
        let name = deployment_name(&command.deployment)?;
        let prepare = |view: &View| prepare_apply(view, &self.service_change_request(view, &name, command)?);
        let (commit, reply) = self.commit(command.request_id, prepare).await?;
        self.stored_revision_result(&self.store.view(), &name, reply, commit.index)
    }

    /// Rolls out the services that restart when this secret changes, and returns their deployments. After a partial
    /// failure, another call rolls out the remaining services.
    pub async fn restart_for_secret(
        &self,
        secret: &jaco_types::SecretName,
        requester: &Requester,
    ) -> Result<Vec<String>, UserError> {
        let view = self.store.view();
        let active = specs_using_secret(&view, secret).filter_map(|spec| view.active_spec(&spec.name));
        let mut outdated: Vec<String> = active
            .filter(|spec| update_versions(&view, &mut DeploymentSpec::clone(spec)))
            .map(|spec| spec.name.to_string())
            .collect();
        outdated.dedup();
        for name in &outdated {
            let command = ServicesCommand {
                deployment: name.clone(),
                change: ServiceChange::NewSecrets,
                max_replicas: u64::MAX,
                lookups: intent::Lookups::new(),
                configs: intent::ImageConfigs::new(),
                requester: requester.clone(),
                request_id: None,
            };
            self.change_services(&command)
                .await
                .map_err(|cause| DeploymentError::NotRestarted { name: name.clone(), cause })?;
        }
        Ok(outdated)
    }

    /// Builds the apply request for the active revision with the change applied.
    fn service_change_request(
        &self,
        view: &View,
        name: &DeploymentName,
        command: &ServicesCommand,
    ) -> Result<ApplyRequest, UserError> {
        if view.cluster().is_some_and(|cluster| cluster.feature_level < SERVICE_CHANGES_LEVEL) {
            return Err(DeploymentError::CannotChangeServices.into());
        }
        let deployment: &Deployment = intent::find_deployment(view, name)?;
        let active = self.load_revision(view, name, Some(deployment.active_revision))?;
        let active = active.ok_or_else(|| missing_revision(name, deployment.active_revision))?;
        command.change.check_data(view, name)?;
        let mut spec = command.change.apply_to(&active.spec, &deployment.outcomes.skipped, command.max_replicas)?;
        if command.change == ServiceChange::NewSecrets {
            update_versions(view, &mut spec);
        }
        intent::PinMode::Restart.pin(view, &mut spec, &command.lookups, &command.configs)?;
        Ok(ApplyRequest {
            spec: Arc::new(spec),
            jaco_yaml: active.jaco_yaml,
            compose_yaml: active.compose_yaml,
            requester: command.requester.clone(),
            now_ms: self.clock.now_ms(),
            kind: command.change.kind(),
            nodes_without_data: Default::default(),
            replication_support: Default::default(),
        })
    }

    /// Deletes a deployment with its revisions, routes, ports and replicas. Returns the log index of the commit.
    ///
    /// Errors: `deployment_not_found`, and write errors.
    pub async fn delete(
        &self,
        deployment: &str,
        identity: &str,
        request_id: Option<RequestId>,
    ) -> Result<u64, UserError> {
        let name = deployment_name(deployment)?;
        let prepare = |view: &View| {
            let deleted = intent::delete(view, &name, identity)?;
            let reply = Reply { revision: deleted.revision, previous_revision: None, attempt: 0 };
            Ok(Prepared { transaction: deleted.transaction, reply })
        };
        self.commit(request_id, prepare).await.map(|(commit, _)| commit.index)
    }

    fn apply_request(&self, command: &ApplyCommand) -> ApplyRequest {
        ApplyRequest {
            spec: Arc::new(command.spec.clone()),
            jaco_yaml: command.jaco_yaml.clone(),
            compose_yaml: command.compose_yaml.clone(),
            requester: command.requester.clone(),
            now_ms: self.clock.now_ms(),
            kind: RevisionKind::Apply,
            nodes_without_data: command.nodes_without_data.clone(),
            replication_support: command.replication_support.clone(),
        }
    }

    /// Proposes the transaction that `prepare` computes, retrying until it is committed or permanently rejected.
    async fn commit(
        &self,
        request_id: Option<RequestId>,
        prepare: impl Fn(&View) -> Result<Prepared, UserError>,
    ) -> Result<(Commit, Reply), UserError> {
        let plan = |view: &View| {
            let Prepared { mut transaction, reply } = prepare(view)?;
            if let Some(encryption) = &self.encryption {
                encryption.encrypt_revisions(view, &mut transaction)?;
            }
            let bytes = serde_json::to_vec(&reply).map_err(|error| Step::EncodeReply.failed(error))?;
            transaction.reply(bytes);
            if let Some(id) = request_id {
                transaction.request_id(id);
            }
            Ok(Some(transaction))
        };
        let commit = commit_once(&*self.store, request_id, plan).await?;
        let reply = serde_json::from_slice(&commit.reply).map_err(|error| Step::DecodeReply.failed(error))?;
        Ok((commit, reply))
    }

    /// Returns the decrypted revision, if it is still stored.
    fn load_revision(
        &self,
        view: &View,
        name: &DeploymentName,
        revision: Option<u64>,
    ) -> Result<Option<DeploymentRevision>, UserError> {
        let key = revision.map(|revision| DeploymentRevision::key_of(name, revision));
        let found = key.and_then(|key| view.get::<DeploymentRevision>(&key));
        found.map(|found| self.decrypt_revision(view, found).map(Cow::into_owned)).transpose()
    }

    /// Returns the result of a change that activated a stored revision.
    fn stored_revision_result(
        &self,
        view: &View,
        name: &DeploymentName,
        reply: Reply,
        index: u64,
    ) -> Result<Applied, UserError> {
        let before = self.load_revision(view, name, reply.previous_revision)?;
        let after = self
            .load_revision(view, name, Some(reply.revision))?
            .ok_or_else(|| missing_revision(name, reply.revision))?;
        Ok(applied(reply, before, (after.spec, after.compose_yaml), index))
    }
}

fn with_dry_run(view: &View, mut transaction: Transaction, applied: Applied) -> Result<Applied, UserError> {
    // Drop the manifests and other texts. A real apply compresses them; uncompressed, they might exceed the transaction
    // size limit.
    for write in &mut transaction.writes {
        if let Write::Put(Entity::DeploymentRevision(revision)) = write {
            revision.take_texts();
        }
    }
    let after = view.with(transaction).map_err(|error| error.user_error())?;
    Ok(Applied { dry_run: jaco_scheduler::plan_dry_run(&after, &applied.after.name), ..applied })
}

fn missing_revision(name: &DeploymentName, revision: u64) -> DeploymentError {
    DeploymentError::MissingRevision { name: name.clone(), revision }
}

fn deployment_name(text: &str) -> Result<DeploymentName, DeploymentError> {
    DeploymentName::new(text)
        .map_err(|problem| DeploymentError::InvalidDeploymentName { input: text.to_owned(), problem })
}

fn prepare_apply(view: &View, apply_request: &ApplyRequest) -> Result<Prepared, UserError> {
    let planned = intent::apply(view, apply_request)?;
    let attempt = attempt_of(&planned.transaction);
    let reply = Reply { revision: planned.revision, previous_revision: planned.previous_revision, attempt };
    Ok(Prepared { transaction: planned.transaction, reply })
}

fn prepare_rollback(
    view: &View,
    name: &DeploymentName,
    to: Option<u64>,
    requester: &Requester,
    now_ms: u64,
) -> Result<Prepared, UserError> {
    let planned = intent::rollback(view, name, to, requester, now_ms)?;
    let attempt = attempt_of(&planned.transaction);
    let reply = Reply { revision: planned.revision, previous_revision: Some(planned.previous_revision), attempt };
    Ok(Prepared { transaction: planned.transaction, reply })
}

/// Returns the attempt number that a transaction assigns to its deployment.
fn attempt_of(transaction: &Transaction) -> u64 {
    transaction
        .writes
        .iter()
        .find_map(|write| match write {
            Write::Put(Entity::Deployment(deployment)) => Some(deployment.attempt),
            Write::Put(_) | Write::Delete { .. } => None,
        })
        .unwrap_or_default()
}

fn applied(
    reply: Reply,
    before: Option<DeploymentRevision>,
    (after, compose_after): (Arc<DeploymentSpec>, String),
    index: u64,
) -> Applied {
    let (before, compose_before) = before.map(|before| (before.spec, before.compose_yaml)).unzip();
    Applied {
        before,
        compose_before: compose_before.unwrap_or_default(),
        after,
        compose_after,
        revision: reply.revision,
        previous_revision: reply.previous_revision,
        attempt: reply.attempt,
        dry_run: None,
        index,
    }
}

#[cfg(test)]
mod tests;
