//! Applies the changes of a sync pass to a directory, or streams them to another node that applies them.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::directory::{Directory, remove, set_metadata};
use crate::entry::{Entry, invalid};
use crate::frames::{MAX_FRAME_BYTES, read_frame, read_json, write_frame, write_json};

#[derive(Serialize, Deserialize)]
pub(super) enum Change {
    /// Creates or recreates an entry. A file is created empty.
    Put(Entry),
    /// Only in a stream: the next frame contains data for this file.
    Write {
        path: OsString,
        offset: u64,
    },
    /// Sets the size and the metadata of a file.
    Complete(Entry),
    Remove(OsString),
}

pub(super) trait Receiver {
    fn apply(&mut self, change: Change) -> io::Result<()>;
    fn write(&mut self, path: &OsStr, offset: u64, block: &[u8]) -> io::Result<()>;
}

/// Encodes changes as input for [`receive`].
pub(super) struct Stream<W>(pub(super) W);

impl<W: Write> Receiver for Stream<W> {
    fn apply(&mut self, change: Change) -> io::Result<()> {
        write_json(&mut self.0, &change)
    }

    fn write(&mut self, path: &OsStr, offset: u64, block: &[u8]) -> io::Result<()> {
        self.apply(Change::Write { path: path.to_owned(), offset })?;
        write_frame(&mut self.0, block)
    }
}

impl Receiver for Directory<'_> {
    fn apply(&mut self, change: Change) -> io::Result<()> {
        match change {
            Change::Put(entry) => self.put(&entry, &mut io::empty()),
            Change::Write { .. } => Err(invalid("received a write request without data")),
            Change::Complete(entry) => {
                let path = self.locate(&entry.path)?;
                writable(&path)?.set_len(entry.size)?;
                set_metadata(&path, &entry)
            }
            // The path cannot be located if a file has replaced its directory, in which case it is already gone.
            Change::Remove(path) => self.locate(path).map_or(Ok(()), |path| remove(&path)),
        }
    }

    fn write(&mut self, path: &OsStr, offset: u64, block: &[u8]) -> io::Result<()> {
        writable(&self.locate(path)?)?.write_all_at(block, offset)
    }
}

fn writable(path: &Path) -> io::Result<File> {
    if !path.symlink_metadata()?.is_file() {
        return Err(invalid("cannot write to a path that is not a regular file"));
    }
    File::options().write(true).open(path)
}

/// Applies one sync pass, and syncs it to disk.
pub(crate) fn receive(root: &Path, mut input: impl Read) -> io::Result<()> {
    let mut directory = Directory::new(root);
    while let Some(change) = read_json(&mut input)? {
        match change {
            Change::Write { path, offset } => {
                directory.write(&path, offset, &read_frame(&mut input, MAX_FRAME_BYTES)?)?
            }
            Change::Put(_) | Change::Complete(_) | Change::Remove(_) => directory.apply(change)?,
        }
    }
    directory.finish()
}
