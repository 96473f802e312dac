//! Stores blobs in a directory, each in a file named after its digest.
//!
//! A blob appears under its name only when it is complete and synced. Its modification time records its last use.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::atomic::{AtomicFile, Durability};
use crate::if_present;

/// A directory of blobs. Its owner creates the directory, and defines how a name encodes a digest.
#[derive(Debug)]
pub struct ContentStore(pub PathBuf);

/// A file in a [`ContentStore`].
pub struct StoredBlob<Digest> {
    /// The digest in the file name.
    pub digest: Digest,
    /// The path of the file.
    pub path: PathBuf,
    /// The size in bytes.
    pub size: u64,
    /// The time of the last use.
    pub used_at: SystemTime,
}

impl ContentStore {
    /// The path of a blob, whether or not it exists.
    pub fn path(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Adds a blob durably. The caller must have verified that the content matches the name.
    pub fn insert(&self, name: &str, file: AtomicFile) -> io::Result<()> {
        file.commit(&self.path(name), Durability::Full)
    }

    /// Records a use of a blob.
    pub fn touch(&self, name: &str, now: SystemTime) -> io::Result<()> {
        File::open(self.path(name))?.set_modified(now)
    }

    /// Deletes a blob.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    /// Lists the files whose names `parse` accepts. Metadata is read lazily, so that a cleanup sees uses that happen while it runs.
    pub fn list<D>(
        &self,
        parse: fn(&Path) -> Option<D>,
    ) -> io::Result<impl Iterator<Item = io::Result<StoredBlob<D>>>> {
        let to_blob = move |entry: fs::DirEntry| {
            let (digest, file) = (parse(entry.file_name().as_ref())?, entry.metadata().ok()?);
            Some(StoredBlob { digest, path: entry.path(), size: file.len(), used_at: file.modified().ok()? })
        };
        let entries = if_present(fs::read_dir(&self.0))?.into_iter().flatten();
        Ok(entries.filter_map(move |entry| entry.map(to_blob).transpose()))
    }
}
