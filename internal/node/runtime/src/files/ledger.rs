//! Records what a directory or a volume holds, in a file beside it that no container sees.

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

/// Longest path of a kept file in an observation, characters.
const PATH_LETTERS: usize = 200;

/// Number of earlier archives that a ledger remembers. A deployment keeps fewer revisions.
const EARLIER_BLOBS: usize = 32;

/// Where a location is in its life.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// No container has run on it, so its content may be replaced.
    New,
    /// It may hold data. This is assumed of a volume without a ledger.
    #[default]
    InUse,

    /// It holds a part of a volume that moves here, or is restored in place of a missing one. No container may start on it.
    Receiving,
    /// It is the old or the new end of a move. The store says which of them counts.
    Moved,
}

impl Phase {
    pub(crate) fn has_content(self) -> bool {
        matches!(self, Phase::InUse | Phase::Moved)
    }
}

/// The state of one location: a volume, a directory of project files, or the secrets of a replica.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Ledger {
    pub(crate) phase: Phase,
    /// A restore has begun and may have been cut off.
    pub(crate) restore_pending: bool,
    /// It is the copy of a volume of docker compose, and no container has started on it. A newer copy may replace it.
    pub(crate) is_from_compose: bool,
    /// The project's path, for messages.
    pub(crate) path: String,
    /// The archive that was unpacked last.
    pub(crate) blob: Option<BlobId>,
    /// The archives before that one, the newest first. A rollback may merge them again.
    pub(crate) earlier_blobs: Vec<BlobId>,
    pub(crate) seeded: Seeded,
    /// For a replica's copy of a file: its [`stamp`] when it was written.
    pub(crate) copy_stamp: Option<[i64; 3]>,
    /// For such a copy that has become data: the name of its record.
    pub(crate) name: Option<String>,
    /// For a volume without a name of its own: what it held when it was last looked into. A start makes that void.
    pub(crate) look: Option<Look>,
    /// For content that a restore has replaced: how many hours of the daemon's running time have ended since.
    pub(crate) hours_aside: u32,
    /// For secrets: the versions in the files.
    pub(crate) versions: Vec<u64>,
    /// For secrets: the running container has not been told of these versions.
    pub(crate) signal_pending: bool,
}

/// What a volume holds while no container runs on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Look {
    pub(crate) is_empty: bool,
    /// `None` when it has too many files to count.
    pub(crate) bytes: Option<u64>,
}

/// Size and modification time (seconds, nanoseconds) of the single file in a directory; `None` if that is no regular file.
pub(super) fn stamp(directory: &Path) -> Option<[i64; 3]> {
    let file = directory.join(SINGLE_FILE).symlink_metadata().ok().filter(fs::Metadata::is_file)?;
    Some([file.len().cast_signed(), file.mtime(), file.mtime_nsec()])
}

pub(crate) fn make_private(directory: &Path) -> io::Result<()> {
    create_private_directory(directory).map_err(at_path(directory))
}

impl Ledger {
    pub(crate) fn in_phase(phase: Phase) -> Self {
        Ledger { phase, ..Ledger::default() }
    }

    /// The ledger after this archive has been unpacked.
    pub(super) fn with_blob(mut self, blob: &BlobId) -> Self {
        self.earlier_blobs.retain(|earlier| earlier != blob);
        self.earlier_blobs.splice(..0, self.blob.replace(blob.clone()));
        self.earlier_blobs.truncate(EARLIER_BLOBS);
        self
    }

    pub(crate) async fn read(layout: &Layout, location: &Location) -> Result<Option<Self>, UserError> {
        let path = layout.ledger(location);
        if !path.try_exists().map_err(at_path(&path)).map_err(FileError::Io)? {
            return Ok(None);
        }
        let read =
            move || fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).map_err(at_path(&path));
        Ok(tokio::task::spawn_blocking(read).await.map_err(FileError::Task)?.map_err(FileError::Io)?)
    }

    /// Returns when the ledger is on the disk.
    pub(crate) async fn write(self, layout: &Layout, location: &Location) -> Result<(), UserError> {
        let path = layout.ledger(location);
        let write = move || {
            make_private(&path.with_file_name(""))?;
            write_atomic(&path, &serde_json::to_vec(&self)?, 0o666, Durability::Full)
        };
        let written = tokio::task::spawn_blocking(write).await.map_err(FileError::Task)?;
        Ok(written.map_err(at_path(layout.ledger(location))).map_err(FileError::Io)?)
    }

    pub(crate) fn remove(layout: &Layout, location: &Location) -> Result<(), UserError> {
        let path = layout.ledger(location);
        if path.exists() {
            fs::remove_file(path).map_err(FileError::Io)?;
        }
        Ok(())
    }

    /// Whether a directory holds the copy of a project file that a container has changed, and so must not be deleted.
    pub(super) fn is_changed_copy(&self, directory: &Path) -> bool {
        if self.phase == Phase::Receiving {
            return false;
        }
        let is_recorded_as_data = self.name.is_some();
        let is_copy = self.copy_stamp.is_some();
        let has_changed = || self.copy_stamp != stamp(directory) || !self.seeded.kept.is_empty();
        is_recorded_as_data || (is_copy && has_changed())
    }

    /// The files that the last update left as a container had changed them, by their paths in the project.
    pub(crate) fn kept_paths(&self) -> impl Iterator<Item = String> {
        let whole = |name| if self.copy_stamp.is_some() { self.path.clone() } else { format!("{}/{name}", self.path) };
        self.seeded.kept.iter().map(whole).map(|path| format!("{path:.PATH_LETTERS$}"))
    }
}
