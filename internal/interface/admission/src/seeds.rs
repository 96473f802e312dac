//! Prevents an apply from overwriting seeded volumes (volumes initialized from project files, the *seed*) that
//! containers have written to.
//!
//! The rule: **once a container has mounted a seeded volume read-write, an apply changes nothing in it unless the user
//! asks for it.** A merge works file by file, but a database's files are only valid together, so replacing even an
//! unmodified one may corrupt it.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use jaco_manifest::project_paths::{ExistingVolumes, PathContent, Reseed, SeedChoice, volume_key};
use jaco_proto::v1::{self, project_path::Found as Sent};
use jaco_state::View;
use jaco_types::{BlobId, DeploymentName, ErrorCode, UserError, VolumeSpec, volume_name};

/// The maximum number of files that an error lists for each path.
const MAX_LISTED_FILES: usize = 5;

/// The state of a seeded volume, according to the cluster state.
#[derive(Debug, Default)]
struct SeededVolume {
    /// The seed settings in the active revision.
    active: Reseed,
    /// The last archive that a node extracted into the volume. This record outlives the revisions.
    unpacked: Option<BlobId>,
    /// Whether a container has mounted the volume.
    is_written: bool,
}

impl SeededVolume {
    /// Returns `None` if the volume for this path has not been created yet.
    fn of(
        view: &View,
        deployment: &DeploymentName,
        existing: &ExistingVolumes<'_>,
        path: &str,
    ) -> Result<Option<Self>, UserError> {
        let key = volume_key(path)?;
        let copies = view.copies_of(&volume_name(deployment, &key, &VolumeSpec::default()));
        // Prefer a current copy of the volume. Use an outdated copy if it is the only one with data, because
        // `jaco volume use` can reactivate it.
        let newest = copies.filter(|copy| copy.is_written).max_by_key(|copy| (!copy.is_superseded(), copy.generation));
        let services = view.active_spec(deployment).into_iter().flat_map(|spec| spec.services.values());
        let seeded = services.map(|service| &service.container).find(|container| container.seeds.contains_key(&key));
        let active = Reseed {
            seed: seeded.and_then(|container| container.seeds.get(&key)).cloned(),
            choice: seeded.and_then(|container| container.seed_choices.get(&key)).copied(),
            declined: existing.volumes.get(path).and_then(|volume_state| volume_state.declined_seed.clone()),
        };
        let is_written = newest.is_some() || existing.started.contains(path);
        if !is_written && seeded.is_none() {
            return Ok(None);
        }
        Ok(Some(SeededVolume { active, unpacked: newest.and_then(|copy| copy.seed.clone()), is_written }))
    }

    /// Returns the archive that the volume contains, or will receive at the next start.
    fn last_sent(&self) -> Option<&BlobId> {
        if self.active.choice == Some(SeedChoice::Merge) {
            return self.active.seed.as_ref();
        }
        self.unpacked.as_ref().or(self.active.seed.as_ref())
    }

    /// Decides what to do with the files that a client uploaded. Returns `None` if the user must choose.
    fn decide(&self, sent: &BlobId, choice: Option<SeedChoice>) -> Option<Reseed> {
        let choice = if self.is_written { choice } else { Some(SeedChoice::Merge) };
        let seed = Some(sent.clone());
        match choice {
            Some(SeedChoice::Keep) if self.may_still_merge() => Some(Reseed { choice, ..self.unchanged(sent) }),
            _ if self.last_sent() == Some(sent) => {
                let is_active_seed = self.active.seed == seed;
                let choice = if is_active_seed { self.active.choice } else { None };
                Some(Reseed { seed, choice, declined: self.active.declined.clone() })
            }
            Some(SeedChoice::Merge) => Some(Reseed { seed, choice, declined: None }),
            Some(SeedChoice::Keep) => Some(self.unchanged(sent)),
            None => (self.active.declined == seed).then(|| self.unchanged(sent)),
        }
    }

    /// Returns whether the volume has not received the active seed yet, so its node may merge it at the next start.
    fn may_still_merge(&self) -> bool {
        self.active.seed.as_ref().zip(self.unpacked.as_ref()).is_some_and(|(new, old)| new != old)
    }

    /// Keeps the active seed in the spec, so that no container is replaced. If there is none, the uploaded files still
    /// seed new volumes.
    fn unchanged(&self, sent: &BlobId) -> Reseed {
        let declined = Some(sent.clone());
        if self.active.seed.is_some() {
            Reseed { declined, ..self.active.clone() }
        } else {
            Reseed { seed: Some(sent.clone()), choice: Some(SeedChoice::Keep), declined }
        }
    }
}

/// Converts the seed settings for a cluster below feature level 7, whose nodes do not know `--merge-files` and
/// `--keep-files`. They merge any seed that they receive, and would compute a different hash for a spec that records
/// the choice.
fn without_choice(reseed: Reseed) -> Reseed {
    let seed = if reseed.choice == Some(SeedChoice::Keep) { None } else { reseed.seed };
    Reseed { seed, choice: None, declined: reseed.declined }
}

fn requested_choice(path: &v1::ProjectPath) -> Option<SeedChoice> {
    if matches!(path.found, Some(Sent::KeptSeed(_))) {
        Some(SeedChoice::Keep)
    } else {
        path.may_merge.then_some(SeedChoice::Merge)
    }
}

/// Returns the message that asks the user to choose. `changed` is `None` if the changed files are unknown.
fn choice_message(path: &str, changed: Option<&[String]>) -> String {
    let files = match changed.map(|paths| paths.split_at(paths.len().min(MAX_LISTED_FILES))) {
        None => String::new(),
        Some((listed, [])) => format!(" Changed files in {path}: {}.", listed.join(", ")),
        Some((listed, unlisted)) => {
            format!(" Changed files in {path}: {} and {} more.", listed.join(", "), unlisted.len())
        }
    };
    format!(
        "{path}: your local files have changed since the last upload, but containers also write to this \
         volume.{files} Apply with `--merge-files {path}` to update the files in the volume, or with `--keep-files \
         {path}` to leave the volume unchanged, as a database requires. To make the choice permanent, set `seeds: \
         {{{path}: merge}}` or `keep` in jaco.yaml"
    )
}

fn warning(path: &str, text: String) -> v1::Remark {
    let error = UserError::new(ErrorCode::DataChoiceNeeded, text).with("path", path);
    jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error)
}

/// A seeded volume that containers write to, and for which the client has sent a different archive without choosing
/// whether to merge it (`--merge-files`, `--keep-files`, or `seeds` in `jaco.yaml`).
#[derive(Debug)]
pub struct SeedConflict {
    /// The archive that was sent last.
    pub old: Option<BlobId>,
    /// The archive of this apply.
    pub new: BlobId,
}

#[derive(Default)]
pub(crate) struct Seeds {
    pub(crate) remarks: Vec<v1::Remark>,
    /// By project path. These volumes are left unchanged, and [`reject_changed`] decides whether the apply may continue.
    pub(crate) conflicts: BTreeMap<String, SeedConflict>,
}

/// Records in `found` which seeds may be written to their volumes. A dry run has uploaded no files, so each conflict is
/// only a warning.
pub(crate) fn check_seeds(
    view: &View,
    deployment: &DeploymentName,
    request: &v1::ApplyRequest,
    existing: &ExistingVolumes<'_>,
    found: &mut BTreeMap<String, PathContent>,
) -> Result<Seeds, UserError> {
    let configured = jaco_manifest::seed_choices(&request.jaco_yaml);
    let unknown = configured.keys().filter(|path| !found.contains_key(*path));
    let mut remarks =
        Vec::from_iter(unknown.map(|path| warning(path, format!("`seeds` lists {path}, but no service mounts it"))));
    let mut conflicts = BTreeMap::new();
    for (path, found) in found {
        let PathContent::Seed(sent) = found.clone() else { continue };
        let choice = request.paths.get(path).and_then(requested_choice).or(configured.get(path).copied());
        if existing.volumes.get(path.as_str()).is_some_and(|volume| volume.is_live_data) {
            if choice == Some(SeedChoice::Merge) {
                let text =
                    format!("{path} was initialized with --copy-data or --empty-data, so no files are merged into it");
                remarks.push(warning(path, text));
            }
            continue;
        }
        let Some(volume_state) = SeededVolume::of(view, deployment, existing, path)? else { continue };
        let reseed = match volume_state.decide(&sent, choice) {
            Some(reseed) => reseed,
            None if request.dry_run => {
                remarks.push(warning(path, choice_message(path, None)));
                continue;
            }
            None => {
                conflicts
                    .insert(path.clone(), SeedConflict { old: volume_state.last_sent().cloned(), new: sent.clone() });
                volume_state.unchanged(&sent)
            }
        };
        *found = PathContent::Reseed(if view.records_volumes() { reseed } else { without_choice(reseed) });
    }
    Ok(Seeds { remarks, conflicts })
}

/// Rejects the conflicts whose archives contain different files, or cannot be compared.
///
/// Errors: `data_choice_needed`, for all paths at once.
pub(crate) fn reject_changed(changed_files: &BTreeMap<String, Option<Vec<String>>>) -> Result<(), UserError> {
    let changed = Vec::from_iter(changed_files.iter().filter(|(_, files)| !files.as_ref().is_some_and(Vec::is_empty)));
    let Some((first, _)) = changed.first() else { return Ok(()) };
    let text = Vec::from_iter(changed.iter().map(|(path, files)| choice_message(path, files.as_deref()))).join(". ");
    Err(UserError::new(ErrorCode::DataChoiceNeeded, text).with("path", first))
}
