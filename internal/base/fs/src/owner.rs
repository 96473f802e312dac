//! Assigns files to the owner of the data directory, so that the daemon can read files written by a command that ran as
//! root.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{MetadataExt, fchown, lchown};
use std::path::Path;

/// A user ID and a group ID. Only root can change a file's owner; for other users, the change is silently skipped.
#[derive(Debug, Clone, Copy)]
pub struct Owner(u32, u32);

impl Owner {
    /// Returns the owner of a file or directory.
    pub fn of(path: &Path) -> io::Result<Owner> {
        fs::metadata(path).map(|metadata| Owner(metadata.uid(), metadata.gid()))
    }

    /// Sets the owner of an open file.
    pub fn apply_to(self, file: &File) -> io::Result<()> {
        self.apply(&file.metadata()?, || fchown(file, Some(self.0), Some(self.1)))
    }

    /// Sets the owner of a path, without following a symbolic link.
    pub fn apply_to_path(self, path: &Path) -> io::Result<()> {
        self.apply(&fs::symlink_metadata(path)?, || lchown(path, Some(self.0), Some(self.1)))
    }

    fn apply(self, current: &Metadata, chown: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        if (current.uid(), current.gid()) == (self.0, self.1) {
            return Ok(());
        }
        chown().or_else(|error| if error.kind() == io::ErrorKind::PermissionDenied { Ok(()) } else { Err(error) })
    }
}
