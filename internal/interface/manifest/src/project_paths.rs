//! Completes a spec with the content of the project files and directories that its services mount. Performs no I/O.
//!
//! The compose file does not show whether a path is a file or a directory. The client inspects each of the
//! [`used_paths`], and the daemon then calls [`bind`].
//!
//! A writable directory becomes a *seeded volume*: a volume that is initialized from the directory's content, its
//! *seed*. A directory with *live data*, such as a database's files, is uploaded only with `--copy-data`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

pub use jaco_types::SeedChoice;
use jaco_types::{
    BlobId, ContainerSpec, DeploymentSpec, ErrorCode, Mount, ProjectContent, ProjectMount, ProjectVolume, UserError,
    VolumeName, VolumeSpec, store_key,
};

/// Maximum number of distinct mounted paths per project.
pub const MAX_PATHS: usize = 256;

/// The content that the client found at a mounted project path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathContent {
    /// A file, or a directory that no service writes to.
    Files(ProjectContent),
    /// A writable directory and its content, which seeds a volume.
    Seed(BlobId),
    /// A writable directory whose seeded volume already exists in the cluster.
    Reseed(Reseed),
    /// A writable directory that is missing or empty.
    Empty,
    /// Live data, with the reason for that classification. It is not uploaded, so its volume must already exist in the
    /// cluster.
    LiveData(String),
    /// Live data with `--copy-data`.
    CopiedData(BlobId),
    /// Live data with `--empty-data`.
    EmptiedData,
}

/// The seed settings that a revision stores for an existing seeded volume.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reseed {
    /// The volume's entry in [`ContainerSpec::seeds`].
    pub seed: Option<BlobId>,
    /// The volume's entry in [`ContainerSpec::seed_choices`].
    pub choice: Option<SeedChoice>,
    /// The last uploaded files that were not merged into the volume; see [`ProjectVolume::declined_seed`].
    pub declined: Option<BlobId>,
}

/// Returns the project paths that services mount, each with its mounts.
pub fn used_paths(spec: &DeploymentSpec) -> BTreeMap<&str, Vec<&ProjectMount>> {
    let mut paths: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for mount in spec.services.values().flat_map(|service| service.container.project_mounts()) {
        paths.entry(&mount.source).or_default().push(mount);
    }
    paths
}

/// Normalizes a path to the form used in specs: `.`, `./a`, `../a` or `~/a`.
pub fn normalize(path: &str) -> String {
    match path.strip_prefix('~') {
        Some(home_relative) => format!("~{}", home_relative.trim_end_matches('/')),
        None => crate::source::rebased("", path),
    }
}

/// Returns `path` relative to `parent`, or `None` if it is not inside `parent`.
pub fn relative_to<'a>(path: &'a str, parent: &str) -> Option<&'a str> {
    path.strip_prefix(parent)?.strip_prefix('/').filter(|rest| !rest.split('/').any(|part| part == ".."))
}

/// Returns the key (the name under `volumes:`) of the volume for a path, such as `data-3f9a1c`. The key identifies
/// existing data, so it must never change.
pub fn volume_key(path: &str) -> Result<VolumeName, UserError> {
    let words: Vec<&str> = path.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    let name = if words.is_empty() { "project".to_owned() } else { words.join("-") };
    VolumeName::new(format!("{name:.40}-{:.6}", store_key(path)))
        .map_err(|problem| path_error(ErrorCode::ValidationFailed, path, &problem.to_string()))
}

fn path_error(code: ErrorCode, path: &str, text: &str) -> UserError {
    UserError::new(code, format!("{path}: {text}")).with("path", path)
}

/// The deployment's existing volumes in the cluster.
#[derive(Debug, Default)]
pub struct ExistingVolumes<'a> {
    /// The volumes of all stored revisions by path, each as defined in the newest revision that has it.
    pub volumes: BTreeMap<&'a str, &'a ProjectVolume>,
    /// The paths whose volume a container has already used.
    pub started: BTreeSet<&'a str>,
}

/// Returns an error if a project mounts too many distinct paths.
pub fn check_count(paths: usize) -> Result<(), UserError> {
    if paths <= MAX_PATHS {
        return Ok(());
    }
    let text = format!(
        "the project mounts {paths} paths, but the limit is {MAX_PATHS}; mount their parent directories instead"
    );
    Err(UserError::new(ErrorCode::RequestTooLarge, text).with("limit", MAX_PATHS))
}

/// Attaches the content to each project mount, and converts writable directories to volumes.
pub fn bind(
    spec: &mut DeploymentSpec,
    found: &BTreeMap<String, PathContent>,
    existing: &ExistingVolumes<'_>,
) -> Result<(), UserError> {
    let paths: Vec<String> = used_paths(spec).into_keys().map(str::to_owned).collect();
    check_count(paths.len())?;
    let mut volumes = BTreeMap::new();
    for path in paths {
        let found = found.get(&path).ok_or_else(|| {
            path_error(ErrorCode::ProjectFileInvalid, &path, "the client did not upload this path; upgrade `jaco`")
        })?;
        let Some(project) = project_volume(&path, found, existing)? else { continue };
        let (seed, choice) = match found {
            _ if project.is_live_data => (None, None),
            PathContent::Seed(seed) => (Some(seed), None),
            PathContent::Reseed(Reseed { seed, choice, .. }) => (seed.as_ref(), *choice),
            PathContent::Files(_)
            | PathContent::Empty
            | PathContent::LiveData(_)
            | PathContent::CopiedData(_)
            | PathContent::EmptiedData => (None, None),
        };
        let key = volume_key(&path)?;
        if spec.volumes.insert(key.clone(), VolumeSpec { project: Some(project), ..VolumeSpec::default() }).is_some() {
            return Err(path_error(
                ErrorCode::NameConflict,
                &path,
                &format!("another volume is already named {key}; rename that volume"),
            ));
        }
        volumes.insert(path, (key, seed, choice));
    }
    let is_file = |path: &str| matches!(found.get(path), Some(PathContent::Files(ProjectContent::File(_))));
    for service in spec.services.values_mut() {
        add_nested_volumes(&mut service.container, volumes.keys());
        for mount in &mut service.container.mounts {
            let Mount::Project(project) = mount else { continue };
            if let Some((key, seed, choice)) = volumes.get(&project.source) {
                service.container.seeds.extend(seed.map(|seed| (key.clone(), seed.clone())));
                service.container.seed_choices.extend(choice.map(|choice| (key.clone(), choice)));
                // Use `nocopy`, because a bind mount would also hide the image's files.
                *mount = Mount::Volume {
                    source: key.clone(),
                    target: project.target.clone(),
                    read_only: project.read_only,
                    nocopy: true,
                    subpath: None,
                };
            } else if let Some(PathContent::Files(content)) = found.get(&project.source) {
                project.read_only |= !is_file(&project.source);
                project.content = Some(content.clone());
            }
        }
    }
    Ok(())
}

/// Adds mounts for nested volumes. A container that mounts `./data` must also see what another container writes to
/// `./data/uploads`, which is a separate volume.
fn add_nested_volumes<'a>(container: &mut ContainerSpec, volumes: impl Iterator<Item = &'a String>) {
    let outer: Vec<ProjectMount> = container.project_mounts().cloned().collect();
    for (path, outer) in volumes.flat_map(|path| outer.iter().map(move |outer| (path, outer))) {
        let Some(target) = relative_to(path, &outer.source).map(|rest| format!("{}/{rest}", outer.target)) else {
            continue;
        };
        if container.mounts.iter().all(|mount| mount.target() != target) {
            container.mounts.push(Mount::Project(ProjectMount { source: path.clone(), target, ..outer.clone() }));
        }
    }
}

/// Returns the volume for a path, or `None` if the path is mounted as plain project files.
fn project_volume(
    path: &str,
    found: &PathContent,
    existing: &ExistingVolumes<'_>,
) -> Result<Option<ProjectVolume>, UserError> {
    let has_started = existing.started.contains(path);
    let declined_seed = if let PathContent::Reseed(reseed) = found {
        reseed.declined.clone()
    } else {
        existing.volumes.get(path).and_then(|existing_volume| existing_volume.declined_seed.clone())
    };
    let new_volume = |is_live_data, copied_data| {
        Ok(Some(ProjectVolume { path: path.to_owned(), is_live_data, copied_data, declined_seed }))
    };
    let choice_required = |reason: &str| {
        let text = format!(
            "{reason}; apply once with `--copy-data {path}` to upload the local content, or with `--empty-data {path}` \
             to start with an empty volume"
        );
        Err(path_error(ErrorCode::DataChoiceNeeded, path, &text))
    };
    match (found, existing.volumes.get(path)) {
        (PathContent::Files(_), _) => Ok(None),
        (PathContent::CopiedData(_), _) if has_started => Err(path_error(
            ErrorCode::Conflict,
            path,
            "the volume is already in use; apply without --copy-data, or replace the data with `jaco volume restore`",
        )),
        (PathContent::CopiedData(blob), _) => new_volume(true, Some(blob.clone())),
        (PathContent::EmptiedData, _) => new_volume(true, None),
        (
            PathContent::Seed(_) | PathContent::Reseed(_) | PathContent::Empty | PathContent::LiveData(_),
            Some(existing_volume),
        ) => {
            let pending_copy = if has_started { None } else { existing_volume.copied_data.clone() };
            new_volume(existing_volume.is_live_data, pending_copy)
        }
        (PathContent::Reseed(_), None) => new_volume(false, None),
        (PathContent::LiveData(reason), None) => choice_required(reason),
        (PathContent::Seed(_) | PathContent::Empty, None) => {
            match existing.started.iter().find(|outer| relative_to(path, outer).is_some()) {
                Some(outer) => choice_required(&format!(
                    "this directory would become a separate volume and hide the data that is already stored at this \
                     path in the volume for {outer}"
                )),
                None => new_volume(false, None),
            }
        }
    }
}
