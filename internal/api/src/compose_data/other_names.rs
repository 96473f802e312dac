//! Tells of the projects that may be this one under another name, as `docker compose -p` gives it. Pure.
//!
//! Containers from the same folder show that the files are the same. Equal keys show little, as many projects have a `data`.
//! Neither shows that the data is meant, since one folder may serve several sites. So nothing is copied without its name.

use jaco_proto::v1::{self, ComposeData, ComposeVolume};
use jaco_state::View;
use jaco_types::{DeploymentSpec, RevisionCounter};

use super::MOVE_IN_AGAIN;
use super::missed::placed;
use super::objection::{how_to_name, with_projects};

/// The volumes of other projects that the nodes have told of, each with its host.
#[derive(Debug, Default)]
pub(super) struct OtherNames {
    pub(super) from_folder: Vec<(String, ComposeVolume)>,
    pub(super) with_key: Vec<(String, ComposeVolume)>,
}

/// What an apply has to say about them.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// It must not go on.
    Question(String),
    Warning(String),
}

/// The folders and the keys that the nodes are to look for.
pub(super) fn clues(spec: &DeploymentSpec, request: &v1::ApplyRequest) -> (Vec<String>, Vec<String>) {
    // `-p` names the project, and is there to start another one from the same files.
    if request.is_second || request.compose_data() == ComposeData::Leave {
        return Default::default();
    }
    let keys = spec.volumes.keys().filter(|key| spec.holds_its_data(key)).map(ToString::to_string);
    (request.compose_folders.iter().take(2).cloned().collect(), keys.collect())
}

impl OtherNames {
    /// `has_own` says whether any volume was found under the project's own name.
    pub(super) fn doubt(
        self,
        view: &View,
        spec: &DeploymentSpec,
        request: &v1::ApplyRequest,
        has_own: bool,
    ) -> Option<Doubt> {
        let candidates = |found| {
            let mut volumes = placed(spec, found);
            // That project has moved in under its own name.
            volumes.retain(|volume| view.version::<RevisionCounter>(&volume.project).is_none());
            (!volumes.is_empty()).then(|| with_projects(&volumes))
        };
        let how = how_to_name(request);
        match (candidates(self.from_folder), has_own) {
            (Some(volumes), false) => Some(Doubt::Question(format!(
                "docker compose has run this folder under another name, and has {volumes}. To take that along, stop its \
                 containers, {how}, and add `--copy-compose-data`. To start empty, apply with `--empty-compose-data`"
            ))),
            (Some(volumes), true) => Some(Doubt::Warning(format!(
                "docker compose has also run this folder under another name, and has {volumes}. If you mean that data, \
                 {how}{}",
                if request.compose_data() == ComposeData::Copy { too_late(request) } else { String::new() }
            ))),
            (None, false) => candidates(self.with_key).map(|volumes| {
                Doubt::Warning(format!(
                    "docker compose has no data under this project's name, but {volumes}. If that is this project, {how}, \
                     and add `--copy-compose-data`{}",
                    too_late(request)
                ))
            }),
            (None, true) => None,
        }
    }
}

/// Only a dry run leaves the choice open.
fn too_late(request: &v1::ApplyRequest) -> String {
    if request.dry_run { String::new() } else { format!(". For that, {MOVE_IN_AGAIN}") }
}
