//! Writes files atomically, and stores blobs by their digest. All functions block.

mod atomic;
mod content_store;
mod hashing;
mod owner;
#[cfg(test)]
mod tests;

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

pub use atomic::{AtomicFile, Durability, write_atomic};
pub use content_store::{ContentStore, StoredBlob};
pub use hashing::{Hashing, sha256};
pub use owner::Owner;

/// Syncs a directory, so that new and renamed entries survive a power failure. An empty path is the working directory.
pub fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(if path.as_os_str().is_empty() { Path::new(".") } else { path })?.sync_all()
}

/// Creates a missing directory durably. Missing parents are created with the default mode.
pub fn create_directory(path: &Path, mode: u32) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else { return Ok(()) };
    std::fs::create_dir_all(parent)?;
    match DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => sync_directory(parent),
    }
}

/// Creates a directory and its missing parents with mode 0700. Existing directories keep their mode.
pub fn create_private_directory(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Returns the bytes available to unprivileged processes on the file system of `path`, and its total size.
pub fn disk_space(path: &Path) -> io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(path)?;
    Ok((disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_blocks.saturating_mul(disk.f_frsize)))
}

/// Converts a `NotFound` error to `None`.
pub fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
