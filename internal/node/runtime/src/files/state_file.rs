//! Tracks the content of a directory or volume in a separate state file that containers cannot see.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use jaco_file_copy::{SINGLE_FILE, Seeded, at_path};
use jaco_fs::{Durability, create_private_directory, write_atomic};
use jaco_types::{BlobId, UserError};
use serde::{Deserialize, Serialize};

use super::layout::{Layout, Location};
use crate::error::FileError;

/// The maximum length of a preserved file's path in a replica's status report, in characters.
const MAX_PATH_CHARS: usize = 200;

/// The number of earlier archives that a state file tracks. A deployment retains fewer revisions than this.
const MAX_EARLIER_BLOBS: usize = 32;

/// The lifecycle phase of a location.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// No container has used it, so its content may be replaced.
    New,
    /// It may contain data. This is assumed for a volume without a state file.
    #[default]
    InUse,

    /// It holds part of a volume that is being moved here, or restored to replace a missing one. No container may start
    /// on it.
    Receiving,
    /// It is the source or destination of a move. The cluster state determines which of them is current.
    Moved,
}

impl Phase {
    pub(crate) fn has_content(self) -> bool {
        matches!(self, Phase::InUse | Phase::Moved)
    }
}

/// The state of one location: a volume, a directory of project files, or a replica's secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StateFile {
    pub(crate) phase: Phase,
    /// Whether a restore has started and may have been interrupted.
    pub(crate) restore_pending: bool,
    /// Whether this is a copy of a Docker Compose volume that no container has used yet. A newer copy may replace it.
    pub(crate) is_from_compose: bool,
    /// The ID of a replication record whose phase this node may have changed, without having replaced the Docker volume
    /// accordingly. No container may use the volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) converting: Option<u64>,
    /// The path in the project, for messages.
    pub(crate) path: String,
    /// The archive that was unpacked last.
    pub(crate) blob: Option<BlobId>,
    /// The previously unpacked archives, newest first. A rollback may merge them again.
    pub(crate) earlier_blobs: Vec<BlobId>,
    pub(crate) seeded: Seeded,
    /// For a replica's copy of a file: its [`stamp`] when it was written.
    pub(crate) copy_stamp: Option<[i64; 3]>,
    /// For a copy of a file that a container has modified: the name of its record in the cluster state.
    pub(crate) name: Option<String>,
    /// For an anonymous volume or content saved before a restore: the last measurement. Starting a container
    /// invalidates it.
    pub(crate) look: Option<Measurement>,
    /// For content that a restore replaced: the hours of daemon uptime that have elapsed since.
    pub(crate) hours_aside: u32,
    /// For secrets: the versions that the files contain.
    pub(crate) versions: Vec<u64>,
    /// For secrets: whether the running container has yet to be signaled about these versions.
    pub(crate) signal_pending: bool,
}

/// A measurement of a volume's content, taken while no container was running on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Measurement {
    pub(crate) is_empty: bool,
    /// The size, or `None` if there are too many files to count.
    pub(crate) bytes: Option<u64>,
}

/// Returns the size and modification time (seconds, nanoseconds) of the single file in a directory, or `None` if it is
/// not a regular file.
pub(super) fn stamp(directory: &Path) -> Option<[i64; 3]> {
    let file = directory.join(SINGLE_FILE).symlink_metadata().ok().filter(fs::Metadata::is_file)?;
    Some([file.len().cast_signed(), file.mtime(), file.mtime_nsec()])
}

pub(crate) fn create_private_dir(directory: &Path) -> io::Result<()> {
    create_private_directory(directory).map_err(at_path(directory))
}

impl StateFile {
    pub(crate) fn in_phase(phase: Phase) -> Self {
        StateFile { phase, ..StateFile::default() }
    }

    /// Returns the state after this archive has been unpacked.
    pub(super) fn with_blob(mut self, blob: &BlobId) -> Self {
        self.earlier_blobs.retain(|earlier| earlier != blob);
        self.earlier_blobs.splice(..0, self.blob.replace(blob.clone()));
        self.earlier_blobs.truncate(MAX_EARLIER_BLOBS);
        self
    }

    pub(crate) async fn read(layout: &Layout, location: &Location) -> Result<Option<Self>, UserError> {
        let path = layout.state_file(location);
        if !path.try_exists().map_err(at_path(&path)).map_err(FileError::Io)? {
            return Ok(None);
        }
        let read =
            move || fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).map_err(at_path(&path));
        Ok(tokio::task::spawn_blocking(read).await.map_err(FileError::Task)?.map_err(FileError::Io)?)
    }

    /// Writes the state file atomically, and returns once it is synced to disk.
    pub(crate) async fn write(self, layout: &Layout, location: &Location) -> Result<(), UserError> {
        let path = layout.state_file(location);
        let write = move || {
            create_private_dir(&path.with_file_name(""))?;
            write_atomic(&path, &serde_json::to_vec(&self)?, 0o666, Durability::Full)
        };
        let written = tokio::task::spawn_blocking(write).await.map_err(FileError::Task)?;
        Ok(written.map_err(at_path(layout.state_file(location))).map_err(FileError::Io)?)
    }

    pub(crate) fn remove(layout: &Layout, location: &Location) -> Result<(), UserError> {
        let path = layout.state_file(location);
        if path.exists() {
            fs::remove_file(path).map_err(FileError::Io)?;
        }
        Ok(())
    }

    /// Whether a directory holds a copy of a project file that a container has modified, and so must not be deleted.
    pub(super) fn is_changed_copy(&self, directory: &Path) -> bool {
        if self.phase == Phase::Receiving {
            return false;
        }
        let is_recorded_as_data = self.name.is_some();
        let is_copy = self.copy_stamp.is_some();
        let has_changed = || self.copy_stamp != stamp(directory) || !self.seeded.kept.is_empty();
        is_recorded_as_data || (is_copy && has_changed())
    }

    /// Returns the project paths of the files that the last update kept because a container had modified them.
    pub(crate) fn kept_paths(&self) -> impl Iterator<Item = String> {
        let full_path =
            |name| if self.copy_stamp.is_some() { self.path.clone() } else { format!("{}/{name}", self.path) };
        self.seeded.kept.iter().map(full_path).map(|path| format!("{path:.MAX_PATH_CHARS$}"))
    }
}
