//! Handles an apply: authorizes it, runs the queries that `jaco-admission` needs for its decision, pins the image
//! digests, and commits the revision.

use std::io::BufReader;

use jaco_admission::{
    Admission, Admitted, ManifestLimits, NodeResponses, Queries, QueryResults, SeedConflict, shared_name_remark,
};
use jaco_controlplane::{Applied, ApplyCommand, Deployments, PinMode, authorize_unpinned_images};
use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{
    BlobId, Deployment, DeploymentName, DeploymentRevision, DeploymentSpec, Node, ReplicatedVolume, ReplicationPhase,
    UserError,
};

use crate::caller::Identity;
use crate::request_id::request_id;
use crate::{Api, diff, render};

/// Archives of project files above this size count as changed without being compared, because the comparison would
/// delay the apply.
const MAX_COMPARED_BYTES: u64 = 256 << 20;

impl Api {
    pub(crate) async fn apply_manifest(
        &self,
        caller: &Identity,
        request: v1::ApplyRequest,
    ) -> Result<v1::ApplyResponse, UserError> {
        let view = self.linearizable_view().await?;
        let (admission, queries) = {
            let (view, caller) = (view.clone(), caller.clone());
            self.offload(move |api| api.authorize_apply(&view, &caller, request)).await?
        };
        let results = self.run_queries(&view, &admission.spec().name, queries).await?;
        let mut admitted = admission.decide(results)?;

        let pinning = if admitted.request.pull { PinMode::Pull } else { PinMode::Apply };
        let pinned = self.pin_images(&view, &mut admitted.spec, pinning, &admitted.running_images).await?;
        authorize_unpinned_images(&view, &admitted.spec, &caller.requester(), &pinned.lookups)?;
        admitted.remarks.extend(pinned.remarks);

        self.commit_apply(&view, caller, admitted).await
    }

    pub(crate) fn manifest_limits(&self) -> ManifestLimits {
        let parts = self.parts();
        ManifestLimits {
            max_bytes: parts.limits.manifest_bytes,
            max_replicas: parts.limits.deployment_replicas,
            reserved_ports: parts.reserved_ports.iter().copied().collect(),
        }
    }

    /// Runs the steps that need no I/O. They parse and decrypt, which blocks.
    fn authorize_apply(
        &self,
        view: &View,
        caller: &Identity,
        request: v1::ApplyRequest,
    ) -> Result<(Admission, Queries), UserError> {
        let mut admission = Admission::authorize(view.clone(), caller.requester(), request, &self.manifest_limits())?;
        self.check_blobs(view, caller, &admission.uploaded_blobs()?)?;
        let active = view.get::<Deployment>(admission.spec().name.as_str()).and_then(|deployment| {
            view.get::<DeploymentRevision>(&DeploymentRevision::key_of(&deployment.name, deployment.active_revision))
        });
        let decrypt =
            |active| Ok(DeploymentSpec::clone(&self.parts().deployments.decrypt_revision(view, active)?.spec));
        let queries = admission.prepare(|| active.map(decrypt).transpose())?;
        Ok((admission, queries))
    }

    async fn run_queries(
        &self,
        view: &View,
        name: &DeploymentName,
        queries: Queries,
    ) -> Result<QueryResults, UserError> {
        let mut results = QueryResults::default();
        for (path, conflict) in queries.seeds {
            results.changed_files.insert(path, self.changed_files(&conflict).await);
        }
        if let Some(query) = queries.compose_volumes {
            let nodes = if queries.expects_compose_data {
                view.list().collect()
            } else {
                view.possible_compose_hosts().collect()
            };
            let responses = self.call_nodes(view, nodes, query.clone()).await;
            results.compose_volumes = Some((query, with_owned_nodes(responses)));
        }
        for (service, ticket) in queries.builds {
            results.builds.insert(service, self.build_result(name, &ticket).await?);
        }
        if queries.lists_volumes {
            results.volumes = with_owned_nodes(self.call_all_nodes(view, v1::ListRequest {}).await);
        }
        Ok(results)
    }

    /// Returns `None` if the archives cannot be compared. A deleted deployment's archive is removed after a day.
    async fn changed_files(&self, conflict: &SeedConflict) -> Option<Vec<String>> {
        let open = async |blob: &BlobId| {
            if blob.bytes() > MAX_COMPARED_BYTES {
                return None;
            }
            self.parts().blobs().ok()?.open(blob).await.ok().map(BufReader::new)
        };
        let old = match &conflict.old {
            Some(old) => Some(open(old).await?),
            None => None,
        };
        let new = open(&conflict.new).await?;
        tokio::task::spawn_blocking(move || jaco_file_copy::changed_paths(old, new)).await.ok()?.ok()
    }

    /// Replicates the project files and images to a quorum, and then commits the revision. A dry run only plans it.
    async fn commit_apply(
        &self,
        view: &View,
        caller: &Identity,
        admitted: Admitted,
    ) -> Result<v1::ApplyResponse, UserError> {
        let Admitted { request, spec, mut remarks, .. } = admitted;
        remarks.extend(remarks_on_spec(view, &view.scoped_to(&caller.deployments), &spec));
        let command = ApplyCommand {
            replication_support: self.replication_support(view, &spec).await,
            spec,
            jaco_yaml: request.jaco_yaml,
            compose_yaml: request.compose_yaml,
            requester: caller.requester(),
            request_id: request_id(request.request_id)?,
            nodes_without_data: admitted.nodes_without_data,
        };
        let (applied, diff) = if request.dry_run {
            let planned = admitted.view_after_copies.unwrap_or_else(|| view.clone());
            self.dry_run(view, move |deployments| deployments.dry_run_apply(&planned, &command)).await?
        } else {
            let blobs = Vec::from_iter(command.spec.blobs().into_iter().cloned());
            if !blobs.is_empty() {
                self.parts().blobs()?.replicate(&blobs).await?;
            }
            self.replicate_images(view, &command.spec).await?;
            self.commit_revision(view, async move |deployments| deployments.apply(command).await).await?
        };
        remarks.extend(render::downtime_remarks(view, &applied.after));
        Ok(v1::ApplyResponse {
            compose_volumes: admitted.compose_volumes,
            converting_volumes: converting_volumes(view, &self.parts().store.view(), &applied.after.name),
            needed_builds: admitted.needed_builds,
            preview: render::preview(&self.parts().store.view(), &applied.after, self.now_ms()),
            ..apply_response(&applied, diff, remarks)
        })
    }

    /// Commits a change, and computes its diff on the same thread, so that the call cannot time out waiting for another
    /// thread after the change was committed.
    pub(crate) async fn commit_revision(
        &self,
        view: &View,
        change: impl AsyncFnOnce(&Deployments) -> Result<Applied, UserError> + Send + 'static,
    ) -> Result<(Applied, v1::Diff), UserError> {
        let view = view.clone();
        self.offload_change(async move |deployments| Ok(with_diff(&view, change(deployments).await?))).await
    }

    pub(crate) async fn dry_run(
        &self,
        view: &View,
        plan: impl FnOnce(&Deployments) -> Result<Applied, UserError> + Send + 'static,
    ) -> Result<(Applied, v1::Diff), UserError> {
        let view = view.clone();
        self.offload(move |api| Ok(with_diff(&view, plan(&api.parts().deployments)?))).await
    }
}

/// Returns the warnings and notes for a final spec. Those that may name other deployments are built from `scoped_view`, the
/// view restricted to the caller's scope.
fn remarks_on_spec(view: &View, scoped_view: &View, spec: &DeploymentSpec) -> Vec<v1::Remark> {
    let mut remarks = Vec::new();
    remarks.extend(render::pool_remark(view));
    remarks.extend(render::certificate_remarks(view, spec));
    remarks.extend(render::host_port_remarks(spec));
    remarks.extend(render::left_data_remarks(scoped_view, spec));
    remarks.extend(render::unmounted_data_remarks(scoped_view, spec));
    remarks.extend(render::shared_data_remarks(scoped_view, spec));
    remarks.extend(render::scaling_remarks(scoped_view, spec));
    remarks.extend(render::replication_remarks(scoped_view, spec));
    remarks.extend(render::port_remarks(view, spec));
    remarks.extend(shared_name_remark(view, scoped_view, spec));
    remarks
}

/// Returns the deployment's volumes that are being converted, or whose copies this apply has created.
fn converting_volumes(before: &View, after: &View, name: &DeploymentName) -> Vec<String> {
    let is_converting = |record: &&ReplicatedVolume| match record.phase {
        ReplicationPhase::Enabling | ReplicationPhase::Disabling => true,
        ReplicationPhase::Active => before.replicated(&record.volume).is_none(),
        ReplicationPhase::Removed => false,
    };
    let own = after.list::<ReplicatedVolume>().filter(|record| record.deployment == *name);
    own.filter(is_converting).map(|record| record.volume.clone()).collect()
}

fn with_diff(view: &View, applied: Applied) -> (Applied, v1::Diff) {
    let diff = diff::diff(view, &applied);
    (applied, diff)
}

pub(crate) fn apply_response(applied: &Applied, diff: v1::Diff, remarks: Vec<v1::Remark>) -> v1::ApplyResponse {
    v1::ApplyResponse {
        deployment: applied.after.name.to_string(),
        applied_revision: applied.revision,
        previous_revision: applied.previous_revision,
        changed: diff::has_changes(&diff),
        diff: Some(diff),
        remarks,
        index: applied.index,
        attempt: applied.attempt,
        compose_volumes: Vec::new(),
        converting_volumes: Vec::new(),
        knows_compose_data: true,
        needed_builds: Vec::new(),
        knows_builds: true,
        preview: None,
    }
}

fn with_owned_nodes<T>(responses: Vec<(&Node, Result<T, UserError>)>) -> NodeResponses<T> {
    responses.into_iter().map(|(node, response)| (node.clone(), response)).collect()
}
