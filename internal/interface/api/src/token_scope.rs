//! Provides the helpers with which handlers restrict a scoped token to the deployments that it was issued for.
//!
//! The table in [`crate::access::calls`] specifies which helper each handler uses: [`Identity::check_deployment`] for a
//! deployment that the request names, or [`Api::view_for`] for a list or a search.

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{BlobId, ClaimKind, DeploymentRevision, ErrorCode, Token, UserError};

use crate::Api;
use crate::caller::Identity;

impl Identity {
    /// Checks that a deployment is within the caller's scope.
    ///
    /// Errors: `permission_denied` if it is not, whether or not the deployment exists.
    pub(crate) fn check_deployment(&self, name: &str) -> Result<(), UserError> {
        self.deployments.check(&self.name, name)
    }

    /// Like `check_deployment`, for a filter in which an empty name means all deployments.
    pub(crate) fn check_filter(&self, name: &str) -> Result<(), UserError> {
        if name.is_empty() { Ok(()) } else { self.check_deployment(name) }
    }

    /// Returns the earliest time from which the caller may read this deployment's logs, or 0 if there is no limit.
    ///
    /// A token for previews must not expose the logs of a regular deployment that had the same name before the token
    /// was issued.
    pub(crate) fn logs_start_ms(&self, view: &View, deployment: &str) -> u64 {
        let is_named = self.deployments.names().any(|name| name.as_str() == deployment);
        if is_named || self.deployments.original_of(deployment).is_none() {
            return 0;
        }
        let revisions = view.list::<DeploymentRevision>().filter(|stored| stored.deployment.as_str() == deployment);
        let issued_at_ms = view.get::<Token>(&self.name).map(|token| token.issued_at_ms);
        revisions.map(|revision| revision.applied_at_ms).chain(issued_at_ms).min().unwrap_or(u64::MAX)
    }

    /// Removes node details for a scoped token, because they may name the replicas and ports of any deployment.
    pub(crate) fn hide_details(&self, nodes: &mut [v1::NodeInfo]) {
        if self.deployments.is_limited() {
            nodes.iter_mut().for_each(|node| node.status_details.clear());
        }
    }

    /// Removes the owner's name from a conflict error if the owner is outside the caller's scope.
    pub(crate) fn redact_owner(&self, mut error: UserError) -> UserError {
        let Some(owner) = error.details.get("owner") else { return error };
        if self.deployments.allows(owner) {
            return error;
        }
        error.details.retain(|key, _| ["kind", "key", "domain", "name"].contains(&key.as_str()));
        let subject = ["key", "domain", "name"].iter().find_map(|key| error.details.get(*key));
        let subject = subject.map_or("a resource in this request", String::as_str);
        let is_port = error.details.get("kind").is_some_and(|kind| kind == ClaimKind::Port.as_str());
        let subject = if is_port { ClaimKind::Port.display_key(subject) } else { subject.to_owned() };
        error.message = format!("{subject} is already used by another deployment");
        error
    }
}

impl Api {
    /// Returns [`Api::view`] without the deployments that are outside the caller's scope.
    pub(crate) fn view_for(&self, caller: &Identity) -> Result<View, UserError> {
        Ok(self.view()?.scoped_to(&caller.deployments))
    }

    /// Returns whether the caller may use a blob (an uploaded archive of project files). A scoped caller may use it
    /// only if a revision of a deployment in its scope refers to the blob, or if a caller with the same scope uploaded
    /// the blob to this node.
    pub(crate) fn may_use_blob(&self, view: &View, caller: &Identity, blob: &BlobId) -> bool {
        let scope = &caller.deployments;
        if !scope.is_limited() {
            return true;
        }
        let has_uploaded = self.parts().blobs().is_ok_and(|blobs| blobs.was_sent_by(&scope.to_string(), blob));
        if has_uploaded {
            return true;
        }
        let mut scoped_revisions =
            view.list::<DeploymentRevision>().filter(|revision| scope.allows(&revision.deployment));
        scoped_revisions.any(|revision| revision.spec.blobs().contains(blob))
    }

    /// Checks that the caller may use all these blobs.
    ///
    /// Errors: `blob_missing` for a blob that the caller may not use, whether or not the cluster has it.
    pub(crate) fn check_blobs(&self, view: &View, caller: &Identity, blobs: &[BlobId]) -> Result<(), UserError> {
        let Some(blob) = blobs.iter().find(|blob| !self.may_use_blob(view, caller, blob)) else { return Ok(()) };
        let text = format!("{} has not uploaded the project files to this node; run `jaco apply` again", caller.name);
        Err(UserError::new(ErrorCode::BlobMissing, text).with("blob", blob))
    }
}
