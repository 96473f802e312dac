//! Stores snapshots as named files. A simulation can replace the storage.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use jaco_fs::{create_directory, if_present, sync_directory};

use crate::data_dir::{remove_temporary_files, replace_file};

/// Snapshot storage: named files, both complete ones and those that are still being received.
///
/// All calls come from one process. An error of kind [`io::ErrorKind::NotFound`] means that there is no file with this
/// name.
pub trait SnapshotStorage: Send + Sync + 'static {
    /// Returns the names of all files, in arbitrary order.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens a file for reading.
    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>>;

    /// Returns a file's size in bytes, or `None` if it does not exist.
    fn size(&self, name: &str) -> io::Result<Option<u64>>;

    /// Reads up to `length` bytes of a file, starting at `offset`. Returns fewer only at the end of the file.
    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>>;

    /// Replaces a file with the bytes that `fill` writes. On success the new file is complete and durable; after an error the old file is
    /// unchanged.
    fn write(&self, name: &str, fill: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>) -> io::Result<()>;

    /// Appends to a file, and creates it if it does not exist. Durable only after [`SnapshotStorage::sync`].
    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Makes what was appended durable.
    fn sync(&self, name: &str) -> io::Result<()>;

    /// Renames a file, replacing any file with the new name. Durable on return.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Returns the path of a file, for use in messages.
    fn location(&self, name: &str) -> PathBuf;

    /// Returns whether the calls block, and therefore must not run on the async runtime's threads.
    fn blocks(&self) -> bool {
        true
    }
}

/// Snapshot files in a directory.
#[derive(Debug)]
pub(crate) struct FileSnapshots {
    directory: PathBuf,
}

impl FileSnapshots {
    /// Opens the directory, or creates it (mode 0700). Removes incomplete snapshots left by a crash.
    pub(crate) fn open(directory: PathBuf) -> io::Result<Self> {
        create_directory(&directory, 0o700)?;
        remove_temporary_files(&directory)?;
        Ok(FileSnapshots { directory })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(Path::new(name))
    }
}

impl SnapshotStorage for FileSnapshots {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for file in fs::read_dir(&self.directory)? {
            // A name that is not UTF-8 cannot belong to a snapshot.
            names.extend(file?.file_name().into_string().ok());
        }
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(File::open(self.path(name))?))
    }

    fn size(&self, name: &str) -> io::Result<Option<u64>> {
        Ok(if_present(fs::metadata(self.path(name)))?.map(|metadata| metadata.len()))
    }

    fn read_at(&self, name: &str, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        let file = File::open(self.path(name))?;
        let mut bytes = vec![0; length];
        let mut read = 0;
        while let Some(rest) = bytes.get_mut(read..).filter(|rest| !rest.is_empty()) {
            match file.read_at(rest, offset + read as u64) {
                Ok(0) => break,
                Ok(more) => read += more,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        bytes.truncate(read);
        Ok(bytes)
    }

    fn write(&self, name: &str, fill: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
        replace_file(&self.path(name), |mut file| fill(&mut file))
    }

    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(self.path(name))?;
        file.write_all(bytes)
    }

    fn sync(&self, name: &str) -> io::Result<()> {
        File::open(self.path(name))?.sync_all()?;
        sync_directory(&self.directory)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))?;
        sync_directory(&self.directory)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn location(&self, name: &str) -> PathBuf {
        self.path(name)
    }
}
