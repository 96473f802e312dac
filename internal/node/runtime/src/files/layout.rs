//! Defines the directories in which a node stores project files and secrets, and their mounts. Does no I/O.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use jaco_file_copy::SINGLE_FILE;
use jaco_types::{
    ContainerSpec, DataOwner, DeploymentName, ProjectContent, ProjectMount, ReplicaDesired, SECRETS_DIRECTORY,
    SecretMount, ServiceName, store_key,
};

use crate::engine::{MountSource, NewMount};

/// The subdirectory of a replica's secrets directory that is mounted as `/run/secrets`.
const SECRETS_SUBDIR: &str = "secrets";

/// The two root directories in which a node stores files for containers. Only the daemon's user can access them.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    /// The directory on disk, for project files and state files.
    pub files: PathBuf,
    /// The directory on tmpfs, for secrets and configs.
    pub secrets: PathBuf,
}

/// A directory or volume that a helper writes to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Location {
    Directory(PathBuf),
    /// A volume, by its Docker name.
    Volume(String),
}

impl Location {
    /// Returns the mount source, which is also the location's lock key.
    pub(crate) fn source(&self) -> String {
        match self {
            Location::Directory(path) => path.display().to_string(),
            Location::Volume(name) => name.clone(),
        }
    }
}

pub(crate) fn bind(source: &Path, target: &str, read_only: bool) -> NewMount {
    NewMount {
        source: MountSource::Bind { path: source.display().to_string(), propagation: None },
        target: target.to_owned(),
        read_only: Some(read_only),
    }
}

/// Returns the name of a directory that belongs to one replica and the container that it is replacing.
fn replica_dir_name(replica: &ReplicaDesired, subject: &str) -> String {
    directory_name(&replica.deployment, &replica.service, &replica.index, subject)
}

fn directory_name(deployment: &DeploymentName, service: &ServiceName, index: &dyn Display, subject: &str) -> String {
    format!("{deployment}@{service}@{}", store_key(&format!("{index} {subject}")))
}

/// Returns the path of a secret within its replica's directory.
pub(super) fn secret_file(mount: &SecretMount) -> PathBuf {
    Path::new(&mount.target)
        .strip_prefix(SECRETS_DIRECTORY)
        .map_or_else(|_| store_key(&mount.target).into(), |name| Path::new(SECRETS_SUBDIR).join(name))
}

/// Whether each replica has a private copy of this mount.
pub(super) fn is_copied(mount: &ProjectMount) -> bool {
    !mount.read_only && matches!(mount.content, Some(ProjectContent::File(_)))
}

impl Layout {
    pub(super) fn project_directory(&self, replica: &ReplicaDesired, mount: &ProjectMount) -> PathBuf {
        self.files.join(match &mount.content {
            Some(shared) if !is_copied(mount) => format!("{}@{}", replica.deployment, shared.blob()),
            Some(_) | None => replica_dir_name(replica, &mount.source),
        })
    }

    /// Returns the [`Layout::project_directory`] of the replica that owns a file.
    pub(super) fn owned_file(&self, deployment: &DeploymentName, owner: &DataOwner) -> PathBuf {
        self.files.join(directory_name(deployment, &owner.service, &owner.index, owner.data.path()))
    }

    /// Returns the directory of a modified project file that no replica currently mounts.
    pub(crate) fn parked_file(&self, name: &str) -> PathBuf {
        self.files.join(name)
    }

    pub(super) fn secrets_directory(&self, replica: &ReplicaDesired) -> PathBuf {
        self.secrets.join(replica_dir_name(replica, replica.spec_hash.as_str()))
    }

    pub(super) fn state_file(&self, location: &Location) -> PathBuf {
        match location {
            Location::Directory(path) => path.with_added_extension("json"),
            Location::Volume(name) => self.files.join(format!("{name}.volume")),
        }
    }

    /// Returns the location that a mount source belongs to, or `None` for any other host path.
    pub(super) fn location_of(&self, source: &str) -> Option<Location> {
        let top_level_dir = |root: &PathBuf| Some(root.join(Path::new(source).strip_prefix(root).ok()?.iter().next()?));
        match (self.files.is_absolute(), source.starts_with('/')) {
            (false, _) => None,
            (true, true) => {
                top_level_dir(&self.secrets).or_else(|| top_level_dir(&self.files)).map(Location::Directory)
            }
            (true, false) => Some(Location::Volume(source.to_owned())),
        }
    }

    /// Returns the mounts for a container's project files and secrets.
    pub(crate) fn mounts(&self, replica: &ReplicaDesired, spec: &ContainerSpec) -> Vec<NewMount> {
        let project = |mount: &ProjectMount| match (self.project_directory(replica, mount), &mount.content) {
            (directory, Some(ProjectContent::File(_))) => {
                bind(&directory.join(SINGLE_FILE), &mount.target, mount.read_only)
            }
            (directory, Some(ProjectContent::Directory(_)) | None) => bind(&directory, &mount.target, true),
        };
        let directory = self.secrets_directory(replica);
        let (grouped, separate): (Vec<_>, Vec<_>) =
            spec.secrets.iter().partition(|mount| secret_file(mount).starts_with(SECRETS_SUBDIR));
        let grouped = grouped.first().map(|_| bind(&directory.join(SECRETS_SUBDIR), SECRETS_DIRECTORY, true));
        let separate = separate.into_iter().map(|mount| bind(&directory.join(secret_file(mount)), &mount.target, true));
        spec.project_mounts().map(project).chain(grouped).chain(separate).collect()
    }
}
