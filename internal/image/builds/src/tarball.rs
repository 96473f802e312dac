//! Writes a build context as a tar archive. This is blocking.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use jaco_types::{ContextContent, ContextEntry};
use tar::{EntryType, Header};

use crate::cache::file_name;
use crate::error::ContextError;

/// `dir` contains the files, named by digest.
///
/// A file's modification time is when its content arrived on the node. With a fixed time, `make` in a cache mount and a
/// web server's ETag would miss changes.
pub(crate) fn write(dir: &Path, entries: &[ContextEntry], output: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(BufWriter::with_capacity(64 * 1024, output));
    let last_change = dir.metadata()?.mtime();
    for ContextEntry { path, mode, content } in entries {
        let mut header = Header::new_gnu();
        header.set_mode(*mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(0);
        header.set_mtime(last_change.unsigned_abs());
        match content {
            ContextContent::Directory => {
                header.set_entry_type(EntryType::Directory);
                archive.append_data(&mut header, path, io::empty())?;
            }
            ContextContent::Link(target) => {
                header.set_entry_type(EntryType::Symlink);
                archive.append_link(&mut header, path, target)?;
            }
            ContextContent::File { bytes: 0, .. } => archive.append_data(&mut header, path, io::empty())?,
            ContextContent::File { bytes, digest } => {
                let file = File::open(dir.join(file_name(digest)))?;
                let metadata = file.metadata()?;
                // Otherwise the rest of the file would be parsed as further entries.
                if metadata.len() != *bytes {
                    return Err(damaged(path));
                }
                header.set_size(*bytes);
                header.set_mtime(metadata.mtime().unsigned_abs());
                archive.append_data(&mut header, path, file)?;
            }
        }
    }
    archive.into_inner()?.flush()
}

fn damaged(path: &str) -> io::Error {
    io::Error::other(ContextError::Damaged(path.to_owned()))
}
