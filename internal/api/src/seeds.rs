//! Keeps an apply away from the seeded volumes that containers have written to.
//!
//! The rule: **once a container has had a seeded volume for writing, an apply changes nothing in it unasked.** A merge goes file by file,
//! but the files of a database are valid only together, and one that no container has touched may be its main file.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::BufReader;

use jaco_manifest::project_paths::{Existing, Found, SeedChoice, volume_key};
use jaco_proto::v1::{self, project_path::Found as Sent};
use jaco_state::View;
use jaco_types::{BlobId, DeploymentName, ErrorCode, UserError, VolumeSpec, volume_name};

use crate::Api;

/// Maximum number of files that a refusal names for each path.
const NAMED_FILES: usize = 5;
/// Larger archives are not compared, since the apply waits meanwhile. They count as different.
const COMPARED_BYTES: u64 = 256 << 20;

/// What the cluster knows of a seeded volume that is written.
#[derive(Debug, Default)]
struct Written {
    /// The seed of the active revision.
    active: Option<BlobId>,
    /// The last archive that a node has unpacked there. It outlives the revisions.
    unpacked: Option<BlobId>,
    declined: Option<BlobId>,
}

/// What becomes of the files that a client has sent for a written volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Seed,
    Keep,
    /// Keep, and take back the active seed too, which the node would merge at the next start.
    CancelMerge,
    /// Ask, unless the two archives have the same files.
    Ask,
}

impl Written {
    /// `None` when a seed cannot harm the volume of this path: it is not written, or never gets one.
    fn of(
        view: &View,
        deployment: &DeploymentName,
        existing: &Existing<'_>,
        path: &str,
    ) -> Result<Option<Self>, UserError> {
        let (key, known) = (volume_key(path)?, existing.volumes.get(path));
        let copies = view.copies_of(&volume_name(deployment, &key, &VolumeSpec::default()));
        // An older copy counts if it is the only one with data, since `volume use` can bring it back.
        let newest = copies.filter(|copy| copy.is_written).max_by_key(|copy| (!copy.is_older, copy.generation));
        if known.is_some_and(|known| known.is_live_data) || (newest.is_none() && !existing.started.contains(path)) {
            return Ok(None);
        }
        let mut services = view.active_spec(deployment).into_iter().flat_map(|spec| spec.services.values());
        Ok(Some(Written {
            active: services.find_map(|service| service.container.seeds.get(&key)).cloned(),
            unpacked: newest.and_then(|copy| copy.seed.clone()),
            declined: known.and_then(|known| known.declined_seed.clone()),
        }))
    }

    fn last_sent(&self) -> Option<&BlobId> {
        self.active.as_ref().or(self.unpacked.as_ref())
    }

    fn judge(&self, sent: &BlobId, choice: Option<SeedChoice>) -> Verdict {
        let is_merge_due = self.active.as_ref().zip(self.unpacked.as_ref()).is_some_and(|(new, old)| new != old);
        match choice {
            Some(SeedChoice::Keep) if is_merge_due => Verdict::CancelMerge,
            _ if self.last_sent() == Some(sent) => Verdict::Seed,
            Some(SeedChoice::Merge) => Verdict::Seed,
            Some(SeedChoice::Keep) => Verdict::Keep,
            None if self.declined.as_ref() == Some(sent) => Verdict::Keep,
            None => Verdict::Ask,
        }
    }
}

fn flag(path: &v1::ProjectPath) -> Option<SeedChoice> {
    if matches!(path.found, Some(Sent::KeptSeed(_))) {
        Some(SeedChoice::Keep)
    } else {
        path.may_merge.then_some(SeedChoice::Merge)
    }
}

/// `changed` is `None` when the files are not known.
fn question(path: &str, changed: Option<&[String]>) -> String {
    let files = match changed.map(|paths| paths.split_at(paths.len().min(NAMED_FILES))) {
        None => String::new(),
        Some((named, [])) => format!(" ({})", named.join(", ")),
        Some((named, others)) => format!(" ({} and {} more)", named.join(", "), others.len()),
    };
    format!(
        "{path}: containers write to its volume, and your files differ from those that were sent last{files}; apply with \
         `--merge-files {path}` to update them there, or with `--keep-files {path}` to leave the volume alone, as a database needs. \
         `seeds: {{{path}: merge}}` or `keep` in jaco.yaml says so for good"
    )
}

fn warning(path: &str, text: String) -> v1::Remark {
    let error = UserError::new(ErrorCode::DataChoiceNeeded, text).with("path", path);
    jaco_proto::remark_to_wire(v1::remark::Severity::Warning, error)
}

impl Api {
    /// Takes the seeds out of `found` that must not reach their volumes. A dry run has sent no file, and gets a warning for each question.
    ///
    /// Errors: `data_choice_needed`, for all paths at once.
    pub(crate) async fn guard_seeds(
        &self,
        view: &View,
        deployment: &DeploymentName,
        request: &v1::ApplyRequest,
        existing: &Existing<'_>,
        found: &mut BTreeMap<String, Found>,
    ) -> Result<Vec<v1::Remark>, UserError> {
        let for_good = jaco_manifest::seed_choices(&request.jaco_yaml);
        let unknown = for_good.keys().filter(|path| !found.contains_key(*path));
        let mut remarks =
            Vec::from_iter(unknown.map(|path| warning(path, format!("`seeds` names {path}, which no service mounts"))));
        let mut questions = Vec::new();
        for (path, found) in found {
            let Found::Seed(sent) = found.clone() else { continue };
            let Some(mut written) = Written::of(view, deployment, existing, path)? else { continue };
            match written.judge(&sent, request.paths.get(path).and_then(flag).or(for_good.get(path).copied())) {
                Verdict::Seed => continue,
                Verdict::Keep => {}
                Verdict::CancelMerge => written.active = None,
                Verdict::Ask if request.dry_run => {
                    remarks.push(warning(path, question(path, None)));
                    continue;
                }
                Verdict::Ask => {
                    let changed = self.changed_files(written.last_sent(), &sent).await;
                    if changed.as_ref().is_none_or(|changed| !changed.is_empty()) {
                        questions.push((path, question(path, changed.as_deref())));
                    }
                }
            }
            *found = Found::KeptSeed { active: written.active, declined: sent };
        }
        let Some((first, _)) = questions.first() else { return Ok(remarks) };
        let text = Vec::from_iter(questions.iter().map(|(_, question)| question.as_str())).join(". ");
        Err(UserError::new(ErrorCode::DataChoiceNeeded, text).with("path", first))
    }

    /// `None` when the archives cannot be compared: that of a deleted deployment is gone after a day.
    async fn changed_files(&self, old: Option<&BlobId>, new: &BlobId) -> Option<Vec<String>> {
        let open = async |blob: &BlobId| {
            let blobs = self.parts().blobs().ok().filter(|_| blob.bytes() <= COMPARED_BYTES)?;
            blobs.open(blob).await.ok().map(BufReader::new)
        };
        let old = match old {
            Some(old) => Some(open(old).await?),
            None => None,
        };
        let new = open(new).await?;
        tokio::task::spawn_blocking(move || jaco_archive::changed_paths(old, new)).await.ok()?.ok()
    }
}
