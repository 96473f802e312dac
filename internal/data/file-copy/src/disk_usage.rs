//! Measures a directory's disk usage, and the free space on its file system.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::entry::walk;
use crate::sparse::STAT_BLOCK;

/// The disk usage of a directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    /// The bytes that the directory occupies. Holes do not count, and a hard-linked file counts once.
    pub used_bytes: u64,
    /// The bytes available to unprivileged processes on the directory's file system.
    pub free_bytes: u64,
    /// Whether the directory is empty.
    pub is_empty: bool,
}

impl DiskUsage {
    /// Returns the free space required for a copy of this size. Adds one tenth, because data grows during the copy,
    /// file systems differ, and a full disk would break the node's other services.
    pub fn needed_for(used_bytes: u64) -> u64 {
        used_bytes.saturating_add(used_bytes / 10)
    }
}

pub(crate) fn measure(root: &Path) -> io::Result<DiskUsage> {
    let mut used_bytes = 0;
    let mut linked = HashSet::new();
    walk(root, |_, metadata| {
        if metadata.is_dir() || metadata.nlink() == 1 || linked.insert((metadata.dev(), metadata.ino())) {
            used_bytes += metadata.blocks() * STAT_BLOCK;
        }
        Ok(true)
    })?;
    let is_empty = std::fs::read_dir(root)?.next().is_none();
    Ok(DiskUsage { used_bytes, free_bytes: jaco_fs::disk_space(root)?.0, is_empty })
}
