//! Decides whether an apply is admitted, and completes its spec. Pure: the API does all I/O between the three steps.
//!
//! 1. [`Admission::authorize`] checks the caller's permissions. It comes first, because any later step could reveal something about the
//!    volumes, networks and images that the spec names.
//! 2. [`Admission::prepare`] runs the checks that need only the cluster state, and returns the [`Queries`] for everything else.
//! 3. [`Admission::decide`] takes the resulting [`QueryResults`], and returns the spec to commit.
//!
//! Image tags are resolved afterwards, because only the final spec shows which services get new containers.

mod builders;
mod builds;
mod compose_data;
mod low_ports;
mod manifest;
mod other_deployments;
mod previews;
mod project_files;
mod seeds;
mod shared_networks;
#[cfg(test)]
mod tests;
mod volume_names;

use std::collections::{BTreeMap, BTreeSet};

use jaco_controlplane::{
    adjust_role_constraints, authorize_image_names, authorize_scope, check_split_database, confine_preview,
    drop_unsupported_restarts, protect_used_paths,
};
use jaco_proto::remark_to_wire;
use jaco_proto::v1::{self, remark::Severity};
use jaco_state::View;
use jaco_types::{BlobId, ClusterMeta, DeploymentSpec, ErrorCode, Node, NodeId, Requester, UserError};

pub use builders::{builders, granted_credentials, is_builder};
pub use builds::{architecture, check_feature_level, check_names, find_image};
pub use compose_data::RunningImages;
pub use manifest::{ManifestLimits, Resolved, resolve};
pub use seeds::SeedConflict;
pub use volume_names::{check_volume_names, shared_name_remark};

/// An authorized apply that is not decided yet.
pub struct Admission {
    view: View,
    requester: Requester,
    request: v1::ApplyRequest,
    spec: DeploymentSpec,
    remarks: Vec<v1::Remark>,
}

/// The queries that the API must run before an apply can be decided.
#[derive(Debug, Default)]
pub struct Queries {
    /// The seeded volumes (volumes initialized from project files) whose old and new files must be compared, by path in
    /// the project.
    pub seeds: BTreeMap<String, SeedConflict>,
    /// The request for Docker Compose's volumes, to be sent to the nodes that may have any.
    pub compose_volumes: Option<v1::ComposeVolumesRequest>,
    /// Whether the user expects such volumes, so that a worker's outdated report must not hide them.
    pub expects_compose_data: bool,
    /// The build results to fetch, by service.
    pub builds: BTreeMap<String, v1::BuildTicket>,
    /// Whether all nodes must list their volumes.
    pub lists_volumes: bool,
}

/// Each node's response to a query, or the reason why it is missing.
pub type NodeResponses<T> = Vec<(Node, Result<T, UserError>)>;

/// The results of [`Queries`].
#[derive(Debug, Default)]
pub struct QueryResults {
    /// The files that differ, by project path. `None` if the archives cannot be compared.
    pub changed_files: BTreeMap<String, Option<Vec<String>>>,
    /// The query for Docker Compose's volumes, and the responses.
    pub compose_volumes: Option<(v1::ComposeVolumesRequest, NodeResponses<v1::ComposeVolumesResponse>)>,
    /// The build results, by service.
    pub builds: BTreeMap<String, v1::BuiltImageResponse>,
    /// The volumes on each node.
    pub volumes: NodeResponses<v1::ListVolumesResponse>,
}

/// An admitted apply.
pub struct Admitted {
    /// The apply request.
    pub request: v1::ApplyRequest,
    /// The complete spec, except for the digests of images from registries.
    pub spec: DeploymentSpec,
    /// Notes and warnings for the user.
    pub remarks: Vec<v1::Remark>,
    /// For a dry run: the builds that the client must run first, in order.
    pub needed_builds: Vec<v1::NeededBuild>,
    /// For a dry run: the Docker Compose volumes that the client must copy first.
    pub compose_volumes: Vec<v1::ComposeVolume>,
    /// For a dry run: the cluster state after those copies, so that the plan places services where they will start.
    pub view_after_copies: Option<View>,
    /// The images that Docker Compose runs, which a migrating project keeps.
    pub running_images: RunningImages,
    /// For a new preview: the nodes that have no volume under its name.
    pub nodes_without_data: BTreeSet<NodeId>,
}

impl Admission {
    /// Parses the manifests, applies the restrictions for a preview (a temporary copy of a deployment), and checks that
    /// the caller may use everything that the spec names.
    pub fn authorize(
        view: View,
        requester: Requester,
        mut request: v1::ApplyRequest,
        limits: &ManifestLimits,
    ) -> Result<Self, UserError> {
        if request.pull && !view.cluster().is_some_and(ClusterMeta::pins_images) {
            let text = "some nodes do not support --pull; upgrade all nodes first, or use `jaco restart`";
            return Err(UserError::new(ErrorCode::VersionIncompatible, text));
        }
        let Resolved { mut spec, mut remarks } = manifest::resolve_in_active_mode(&view, &mut request, limits)?;
        remarks.extend(shared_networks::join(&view, &mut spec));
        remarks.extend(low_ports::drop_denied(&view, &mut spec, requester.permissions));
        if request.is_preview {
            requester.deployments.check(&requester.identity, spec.name.as_str())?;
            let note =
                |restriction| UserError::new(ErrorCode::ValidationFailed, format!("in this preview, {restriction}"));
            let restrictions = confine_preview(&view, &mut spec, request.ttl_ms)?;
            remarks
                .extend(restrictions.into_iter().map(|restriction| remark_to_wire(Severity::Note, note(restriction))));
        }
        remarks.extend(compose_data::apply_volume_renames(&view, &mut spec, &requester.deployments));
        authorize_scope(&view, &spec, &requester)?;
        authorize_image_names(&view, &spec, &requester)?;
        Ok(Admission { view, requester, request, spec, remarks })
    }

    /// Returns the spec in its current, possibly incomplete state.
    pub fn spec(&self) -> &DeploymentSpec {
        &self.spec
    }

    /// Returns the blobs (uploaded archives of project files) that the apply will read. The API must check that the
    /// caller may use them.
    pub fn uploaded_blobs(&self) -> Result<Vec<BlobId>, UserError> {
        project_files::uploaded_blobs(&self.spec, &self.request)
    }

    /// Adds the project files and secrets to the spec, and runs the checks that need only the cluster state.
    ///
    /// `decrypt_active` returns the active revision's spec with its secrets in plaintext. It is called only if that is needed.
    pub fn prepare(
        &mut self,
        decrypt_active: impl FnOnce() -> Result<Option<DeploymentSpec>, UserError>,
    ) -> Result<Queries, UserError> {
        let Admission { view, requester, request, spec, remarks } = self;
        let seeds = project_files::add_to_spec(view, spec, request, decrypt_active)?;
        remarks.extend(seeds.remarks);
        protect_used_paths(view, spec);
        let warnings = [drop_unsupported_restarts(view, spec), adjust_role_constraints(view, spec)];
        remarks.extend(warnings.into_iter().flatten().map(|warning| remark_to_wire(Severity::Warning, warning)));
        if request.is_second {
            other_deployments::reject_shared_data(view, spec)?;
        } else if request.compose_data() == v1::ComposeData::Unspecified && !request.is_preview {
            remarks.extend(other_deployments::rename_remarks(&view.scoped_to(&requester.deployments), spec));
        }
        Ok(Queries {
            seeds: seeds.conflicts,
            compose_volumes: compose_data::query(view, spec, request)?,
            expects_compose_data: request.compose_data() == v1::ComposeData::Copy,
            builds: builds::tickets(spec, request),
            lists_volumes: previews::is_new(view, spec),
        })
    }

    /// Admits or rejects the apply.
    pub fn decide(self, results: QueryResults) -> Result<Admitted, UserError> {
        let Admission { view, requester, request, mut spec, mut remarks } = self;
        seeds::reject_changed(&results.changed_files)?;
        let findings = results.compose_volumes.map(|(query, responses)| compose_data::Findings::new(query, responses));
        let compose = compose_data::admit(&view, &requester, &mut spec, &request, findings)?;
        remarks.extend(compose.remarks);
        // Check the volume names only here: `compose_data::admit` renames a volume that has the name of a Docker
        // Compose volume.
        check_volume_names(&view, &spec)?;
        if !request.split_data {
            check_split_database(&view, &spec)?;
        }
        Ok(Admitted {
            needed_builds: builds::assign_built_images(&view, &mut spec, &request, &results.builds)?,
            nodes_without_data: previews::nodes_without_data(&view, &spec, results.volumes)?,
            compose_volumes: compose.volumes,
            view_after_copies: compose.after_copies,
            running_images: compose.images,
            request,
            spec,
            remarks,
        })
    }
}
