//! Tells of the projects that may be this one under another name, as `docker compose -p` gives it. Pure.
//!
//! Containers from the same folder show that the files are the same. Equal keys show little, as many projects have a `data`.
//! Neither shows that the data is meant, since one folder may serve several sites. So nothing is copied without its name.

use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_state::View;
use jaco_types::DeploymentSpec;

use super::missed::{counterpart, is_settled, placed, with_host};
use super::objection::{how_to_name, with_projects};
use super::search::Findings;

impl Findings {
    /// Asks which project is meant if compose has run the folder under another name. `own` is what the apply would copy.
    pub(super) fn question(
        &self,
        view: &View,
        spec: &DeploymentSpec,
        request: &v1::ApplyRequest,
        own: &[ComposeVolume],
    ) -> Option<String> {
        let mut others = placed(spec, self.from_folder.clone());
        match request.compose_data() {
            ComposeData::Leave => return None,
            ComposeData::Copy => {}
            ComposeData::Unspecified => others.retain(|volume| !is_settled(view, spec, volume)),
        }
        let is_answered =
            request.is_compose_project_chosen && own.iter().any(|volume| volume.project == request.compose_project);
        if others.is_empty() || is_answered {
            return None;
        }
        const EMPTY: &str = "To start empty, apply with `--empty-compose-data`";
        if self.is_limited {
            return Some(format!(
                "docker compose has run this project under another name than {}, and has data. Only an identity \
                 without a limit can take that along. {EMPTY}",
                spec.name
            ));
        }
        let mut all = [own, &others].concat();
        all.sort_by_key(|volume| (volume.name.clone(), volume.host().to_owned()));
        all.dedup_by_key(|volume| (volume.name.clone(), volume.host().to_owned()));
        Some(format!(
            "docker compose has run this folder under another name. It has {}. To take a project's data along, stop its \
             containers, {}, and add `--copy-compose-data`. {EMPTY}",
            with_projects(&all),
            how_to_name(request)
        ))
    }

    /// Names the volumes of other projects that have the keys of the spec, or that are from its folder and fit nothing in it.
    pub(super) fn alike(&self, spec: &DeploymentSpec) -> Option<String> {
        if self.is_limited {
            return None;
        }
        let mut volumes = placed(spec, self.with_key.clone());
        let unfit = self.from_folder.iter().filter(|(_, volume)| counterpart(spec, volume).is_none());
        volumes.extend(unfit.cloned().map(with_host));
        (!volumes.is_empty()).then(|| with_projects(&volumes))
    }
}

/// The warning of an apply that starts empty beside volumes which are [alike](Findings::alike).
pub(super) fn about_alike(volumes: &str, request: &v1::ApplyRequest) -> String {
    format!(
        "docker compose has no data under this project's name, but {volumes}. If that is this project, {}, and add \
         `--copy-compose-data`",
        how_to_name(request)
    )
}
