//! Adds the project files (bind mounts with relative paths) and secrets that the client has sent to the spec of an
//! apply.

use std::collections::BTreeMap;

use jaco_controlplane::{check_projects_level, data_nodes, fill_secrets};
use jaco_manifest::project_paths::{ExistingVolumes, PathContent, bind};
use jaco_proto::v1::{self, project_path::Found as Sent};
use jaco_state::View;
use jaco_types::{
    BlobId, DeploymentName, DeploymentRevision, DeploymentSpec, ProjectContent, ReplicaDesired, ReplicaObserved,
    UserError,
};

use crate::seeds::{Seeds, check_seeds};

/// Returns the blobs (uploaded archives of project files) that the apply will read. A dry run precedes the upload and
/// reads none.
pub(crate) fn uploaded_blobs(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> Result<Vec<BlobId>, UserError> {
    if request.dry_run || !spec.needs_projects_level() {
        return Ok(Vec::new());
    }
    Ok(paths(request)?.values().filter_map(sent_blob).cloned().collect())
}

pub(crate) fn add_to_spec(
    view: &View,
    spec: &mut DeploymentSpec,
    request: &v1::ApplyRequest,
    decrypt_active: impl FnOnce() -> Result<Option<DeploymentSpec>, UserError>,
) -> Result<Seeds, UserError> {
    if !spec.needs_projects_level() {
        return Ok(Seeds::default());
    }
    check_projects_level(view)?;
    let mut found = paths(request)?;
    let existing = existing(view, &spec.name);
    let seeds = check_seeds(view, &spec.name, request, &existing, &mut found)?;
    bind(spec, &found, &existing)?;
    fill_secrets(view, spec, &request.secrets.clone().unwrap_or_default().values, decrypt_active()?.as_ref())?;
    Ok(seeds)
}

fn paths(request: &v1::ApplyRequest) -> Result<BTreeMap<String, PathContent>, UserError> {
    let sent = request.paths.iter().filter_map(|(path, sent)| Some((path, sent.found.clone()?)));
    sent.map(|(path, sent)| Ok((path.clone(), found(sent)?))).collect()
}

fn found(sent: Sent) -> Result<PathContent, UserError> {
    Ok(match sent {
        Sent::File(blob) => PathContent::Files(ProjectContent::File(BlobId::new(blob)?)),
        Sent::Directory(blob) => PathContent::Files(ProjectContent::Directory(BlobId::new(blob)?)),
        Sent::Seed(blob) | Sent::KeptSeed(blob) => PathContent::Seed(BlobId::new(blob)?),
        Sent::Nothing(_) => PathContent::Empty,
        Sent::LiveData(reason) => PathContent::LiveData(reason),
        Sent::CopiedData(blob) => PathContent::CopiedData(BlobId::new(blob)?),
        Sent::EmptiedData(_) => PathContent::EmptiedData,
    })
}

fn sent_blob(found: &PathContent) -> Option<&BlobId> {
    match found {
        PathContent::Files(content) => Some(content.blob()),
        PathContent::Seed(blob) | PathContent::CopiedData(blob) => Some(blob),
        PathContent::Reseed(reseed) => reseed.seed.as_ref(),
        PathContent::Empty | PathContent::LiveData(_) | PathContent::EmptiedData => None,
    }
}

fn existing<'a>(view: &'a View, deployment: &DeploymentName) -> ExistingVolumes<'a> {
    let mut existing = ExistingVolumes::default();
    let has_started = |desired: &&ReplicaDesired| {
        let observed = view
            .get::<ReplicaObserved>(desired.id.as_str())
            .filter(|observed| observed.generation == desired.generation);
        desired.deployment == *deployment && observed.is_some_and(|observed| observed.started_at_ms.is_some())
    };
    let started: std::collections::BTreeSet<_> = view
        .list_prefix(deployment.as_str())
        .filter(has_started)
        .map(|replica| (replica.revision, &replica.service))
        .collect();
    for stored in view.list::<DeploymentRevision>().filter(|stored| stored.deployment == *deployment) {
        for (name, service) in &stored.spec.services {
            for (key, project) in service
                .container
                .volumes()
                .filter_map(|key| Some((key, stored.spec.volumes.get(key)?.project.as_ref()?)))
            {
                existing.volumes.insert(&project.path, project);
                let is_stopped_on_data = service.stopped.is_some()
                    && project.copied_data.is_none()
                    && !data_nodes(view, &stored.spec, name, key).is_empty();
                if is_stopped_on_data || started.contains(&(stored.revision, name)) {
                    existing.started.insert(&project.path);
                }
            }
        }
    }
    existing
}
