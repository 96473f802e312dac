//! Reports Compose projects that may be this project under another name, as set by `docker compose -p`. Does no I/O.
//!
//! Containers started from the same directory show that the files are the same. Matching volume keys (the names under
//! `volumes:`) are weak evidence, because many projects have a `data` volume. Neither proves that the user wants this
//! data, since one directory may serve several sites. Nothing is copied until the user names the project.

use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_state::View;
use jaco_types::DeploymentSpec;

use super::conflicts::{describe_by_project, project_name_hint};
use super::matching::{counterpart, is_choice_valid, with_destinations, with_host};
use super::search::Findings;

impl Findings {
    /// Asks for the project name if Compose ran this directory under another name. `to_copy` lists the volumes that the
    /// apply would copy.
    pub(super) fn ambiguous_project_message(
        &self,
        view: &View,
        spec: &DeploymentSpec,
        request: &v1::ApplyRequest,
        to_copy: &[ComposeVolume],
    ) -> Option<String> {
        let mut other_projects = with_destinations(spec, self.from_directory.clone());
        match request.compose_data() {
            ComposeData::Leave => return None,
            ComposeData::Copy => {}
            ComposeData::Unspecified => other_projects.retain(|volume| !is_choice_valid(view, spec, volume)),
        }
        let is_decided =
            request.is_compose_project_chosen && to_copy.iter().any(|volume| volume.project == request.compose_project);
        if other_projects.is_empty() || is_decided {
            return None;
        }
        const EMPTY_HINT: &str = "To start with empty volumes, apply with `--empty-compose-data`";
        if self.is_scoped {
            return Some(format!(
                "this project has Docker Compose data under a project name other than {}. A scoped token cannot \
                 migrate that data; use an unscoped identity. {EMPTY_HINT}",
                spec.name
            ));
        }
        let mut all = [to_copy, &other_projects].concat();
        all.sort_by_key(|volume| (volume.name.clone(), volume.host().to_owned()));
        all.dedup_by_key(|volume| (volume.name.clone(), volume.host().to_owned()));
        Some(format!(
            "Docker Compose ran this directory under another project name. Found {}. To migrate a project's data, \
             stop its containers, {}, and add `--copy-compose-data`. {EMPTY_HINT}",
            describe_by_project(&all),
            project_name_hint(request)
        ))
    }

    /// Lists the volumes of other projects that have the same keys as the spec, or that come from its directory and
    /// match nothing in it.
    pub(super) fn similar_volumes(&self, spec: &DeploymentSpec) -> Option<String> {
        if self.is_scoped {
            return None;
        }
        let mut volumes = with_destinations(spec, self.with_same_key.clone());
        let unmatched = self.from_directory.iter().filter(|(_, volume)| counterpart(spec, volume).is_none());
        volumes.extend(unmatched.cloned().map(with_host));
        (!volumes.is_empty()).then(|| describe_by_project(&volumes))
    }
}

/// Returns the warning for an apply that starts empty although [similar](Findings::similar_volumes) volumes exist.
pub(super) fn similar_volumes_warning(volumes: &str, request: &v1::ApplyRequest) -> String {
    format!(
        "found no Docker Compose data under this project's name, but found {volumes}. If that data belongs to this \
         project, {}, and add `--copy-compose-data`",
        project_name_hint(request)
    )
}
