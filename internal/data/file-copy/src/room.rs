//! Measures the room that a directory takes, and the room that is left beside it.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::entry::walk;
use crate::sparse::STAT_BLOCK;

/// Amounts of a disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Room {
    /// What the directory takes. Holes do not count, and a file with several names counts once.
    pub used_bytes: u64,
    /// What programs without privileges may still write to its file system.
    pub free_bytes: u64,
    /// Whether the directory has no entry.
    pub is_empty: bool,
}

impl Room {
    /// The free room that a copy of this size asks for. It is a tenth more, as data grows meanwhile and file systems differ, and a full
    /// disk would make the other services of its node fail.
    pub fn needed_for(used_bytes: u64) -> u64 {
        used_bytes.saturating_add(used_bytes / 10)
    }
}

pub(crate) fn measure(root: &Path) -> io::Result<Room> {
    let mut used_bytes = 0;
    let mut linked = HashSet::new();
    walk(root, |_, metadata| {
        if metadata.is_dir() || metadata.nlink() == 1 || linked.insert((metadata.dev(), metadata.ino())) {
            used_bytes += metadata.blocks() * STAT_BLOCK;
        }
        Ok(true)
    })?;
    let is_empty = std::fs::read_dir(root)?.next().is_none();
    Ok(Room { used_bytes, free_bytes: jaco_fs::disk_space(root)?.0, is_empty })
}
