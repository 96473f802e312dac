//! Replaces a file by renaming a temporary file over it, so that readers never see partial content.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use tempfile::{NamedTempFile, TempPath};

use crate::{if_present, sync_directory};

/// What a commit syncs to disk, which determines the state of the file after a power failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    /// Nothing. The file may be empty or incomplete.
    Unsynced,
    /// The content, with `fdatasync`. The file contains either the old or the new content.
    Data,
    /// The content and the metadata, with `fsync`. The file is either the old or the new one.
    File,
    /// The file and its directory. The file is the new one.
    Full,
}

/// A temporary file that replaces its destination on commit. Dropping it without a commit deletes it.
#[derive(Debug)]
pub struct AtomicFile(NamedTempFile);

impl AtomicFile {
    /// Creates a temporary file at a fixed path, with `mode` minus the umask. Callers must serialize writes that use the same path.
    pub fn create(temporary: &Path, mode: u32) -> io::Result<Self> {
        // A file left by a crash is not reused, because its mode may be more permissive.
        if_present(fs::remove_file(temporary))?;
        AtomicFile::from_parts(create_new(temporary, mode)?, temporary)
    }

    /// Creates a temporary file with a random name and mode 0600, for concurrent writers. A crash leaves the file behind.
    pub fn unique_in(directory: &Path, prefix: &str) -> io::Result<Self> {
        tempfile::Builder::new().prefix(prefix).make_in(directory, |path| create_new(path, 0o600)).map(AtomicFile)
    }

    /// Takes ownership of a temporary file that is already open.
    pub fn from_parts(file: File, temporary: &Path) -> io::Result<Self> {
        Ok(AtomicFile(NamedTempFile::from_parts(file, TempPath::try_from_path(temporary)?)))
    }

    /// The open file, for example to set its owner or mode.
    pub fn as_file(&self) -> &File {
        self.0.as_file()
    }

    /// Renames the file to `path`, which must be on the same file system.
    pub fn commit(self, path: &Path, durability: Durability) -> io::Result<()> {
        match durability {
            Durability::Unsynced => {}
            Durability::Data => self.as_file().sync_data()?,
            Durability::File | Durability::Full => self.as_file().sync_all()?,
        }
        self.0.persist(path)?;
        path.parent().filter(|_| durability == Durability::Full).map_or(Ok(()), sync_directory)
    }

    /// Writes `content`, and then [commits](Self::commit) the file.
    pub fn commit_with(mut self, content: &[u8], path: &Path, durability: Durability) -> io::Result<()> {
        self.write_all(content)?;
        self.commit(path, durability)
    }
}

impl Write for AtomicFile {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.as_file().write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    File::options().read(true).write(true).create_new(true).mode(mode).open(path)
}

/// Replaces a file through the temporary file `<path>.new`. See [`AtomicFile::create`] for `mode` and for concurrent writes.
pub fn write_atomic(path: &Path, content: &[u8], mode: u32, durability: Durability) -> io::Result<()> {
    AtomicFile::create(&path.with_added_extension("new"), mode)?.commit_with(content, path, durability)
}
