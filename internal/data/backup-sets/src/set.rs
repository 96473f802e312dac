//! Defines the directory layout of a backup set, and resolves a path to a backup.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use jaco_file_copy::at_path;
use jaco_types::UserError;
use serde::{Deserialize, Serialize};

use crate::error::FindError;
use crate::names::PREFIX;
pub use crate::names::{IMAGES, INDEX, STATE};

/// A set's `index.json` file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Index {
    /// The ID of the cluster that was backed up.
    pub cluster_id: String,
    /// False if the volumes were deliberately excluded.
    pub has_volumes: bool,
    /// The volumes in the set.
    pub volumes: Vec<SavedVolume>,
    /// The images in the set.
    #[serde(default)]
    pub images: Vec<SavedImage>,
    /// The volumes, images and nodes that could not be read, each with the reason.
    pub missing: Vec<String>,
    /// Descriptions of data that no backup includes. Such data does not make the set partial.
    #[serde(default)]
    pub left_out: Vec<String>,
}

/// The archive of one volume copy.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedVolume {
    /// The volume name as `jaco volume list` shows it, such as `shop/uploads`.
    pub volume: String,
    /// The hostname of the volume's node.
    pub node: String,
    /// The archive's file name in the set's directory.
    pub file: String,
    /// The SHA-256 digest of the archive.
    pub sha256: String,
}

/// An image that an active revision uses and that is in no registry.
#[derive(Debug, Serialize, Deserialize)]
pub struct SavedImage {
    /// The image name.
    pub image: String,
    /// The manifest digest.
    pub digest: String,
    /// The names of the image's files in [`IMAGES`].
    pub blobs: Vec<String>,
}

impl Index {
    /// Reads the index of the set in this directory.
    pub fn read(set: &Path) -> io::Result<Index> {
        let path = set.join(INDEX);
        fs::read(&path).and_then(|text| Ok(serde_json::from_slice(&text)?)).map_err(at_path(&path))
    }
}

/// Returns the directory for a set that is created now.
pub fn new_set_dir(directory: &Path) -> PathBuf {
    let now = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
    directory.join(format!("{PREFIX}{}", now.replace(':', "")))
}

/// Returns the directory of the newest set. Sets dated in the future come from a wrong clock, and count only if there
/// are no others.
pub fn newest(directory: &Path) -> io::Result<Option<PathBuf>> {
    let set_dirs = set_dirs(directory)?;
    let now = new_set_dir(directory);
    Ok(set_dirs.iter().find(|dir| **dir <= now).or(set_dirs.first()).cloned())
}

/// Returns the set directories in a directory, newest first.
pub fn set_dirs(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let is_set = |entry: &fs::DirEntry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        // Skip a set that an operator renamed, so that it is kept indefinitely.
        let has_set_name = name
            .strip_prefix(PREFIX)
            .is_some_and(|time| time.len() == "2026-01-01T000000Z".len() && time.ends_with('Z'));
        has_set_name && entry.file_type().is_ok_and(|kind| kind.is_dir())
    };
    let entries = fs::read_dir(directory).map_err(at_path(directory))?.flatten().filter(is_set);
    let mut set_dirs: Vec<_> = entries.map(|entry| entry.path()).collect();
    set_dirs.sort_by(|a, b| b.cmp(a));
    Ok(set_dirs)
}

/// A backup that a user specified by path.
pub struct LocatedBackup {
    /// The backup file, or the set's directory.
    pub path: PathBuf,
    /// Whether the backup is a set.
    pub is_set: bool,
}

impl LocatedBackup {
    /// Resolves `path`, which is a backup file, a set, or a directory of sets. For a directory of sets, selects the
    /// newest.
    ///
    /// Errors: `validation_failed` if the directory contains no backup or cannot be read.
    pub fn at(path: &Path) -> Result<LocatedBackup, UserError> {
        if !path.is_dir() || path.join(STATE).exists() {
            return Ok(LocatedBackup { path: path.to_owned(), is_set: path.is_dir() });
        }
        let newest =
            newest(path).map_err(FindError::Unreadable)?.ok_or_else(|| FindError::NoBackup(path.to_owned()))?;
        Ok(LocatedBackup { path: newest, is_set: true })
    }

    /// Returns the path of the cluster state file.
    pub fn state(&self) -> PathBuf {
        if self.is_set { self.path.join(STATE) } else { self.path.clone() }
    }
}
