//! Describes the entries of a directory tree, and walks the tree.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

/// The types of entries that can be copied.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum EntryKind {
    /// A regular file.
    #[default]
    File,
    /// A directory.
    Directory,
    /// A symbolic link, with its target.
    Link(OsString),
    /// A hard link to the earlier entry with this path.
    HardLink(OsString),
    /// A named pipe.
    Fifo,
}

/// A file system entry, without its content.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Entry {
    /// The path relative to the root, or empty for the root itself.
    pub path: OsString,
    /// The entry type.
    pub kind: EntryKind,
    /// The size of a regular file, in bytes.
    pub size: u64,
    /// Permission bits.
    pub mode: u32,
    /// The owner's user ID.
    pub uid: u32,
    /// The group ID.
    pub gid: u32,
    /// The modification time in seconds and nanoseconds since the Unix epoch. `None` means the time of unpacking.
    pub modified: Option<(i64, i64)>,
    /// Extended attributes, including ACLs.
    pub attributes: Vec<(String, Vec<u8>)>,
}

/// Adds the path to an error.
pub fn at_path(path: impl AsRef<Path>) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.as_ref().display()))
}

pub(crate) fn invalid(text: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, text)
}

/// Maps a not-found error to `None`.
pub(crate) fn if_present<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

/// Opens a file for reading. If a link or a pipe has replaced the file, this neither follows the link nor blocks.
pub(crate) fn open(path: &Path) -> io::Result<File> {
    Ok(rustix::fs::open(path, OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC, Mode::empty())?.into())
}

/// Visits the root and everything under it, parents first and sorted by name. `visit` receives the relative path, and
/// returns whether to descend into a directory. Links are not followed, and entries that disappear during the walk are
/// skipped.
pub fn walk(root: &Path, mut visit: impl FnMut(&Path, &Metadata) -> io::Result<bool>) -> io::Result<()> {
    let mut pending = vec![PathBuf::new()];
    while let Some(path) = pending.pop() {
        let mut children = || {
            let Some(metadata) = if_present(root.join(&path).symlink_metadata())? else { return Ok(Vec::new()) };
            if !(visit(&path, &metadata)? && metadata.is_dir()) {
                return Ok(Vec::new());
            }
            if_present(fs::read_dir(root.join(&path)))?
                .into_iter()
                .flatten()
                .map(|child| Ok(path.join(child?.file_name())))
                .collect()
        };
        let mut children = children().map_err(at_path(Path::new(".").join(&path)))?;
        children.sort();
        pending.extend(children.into_iter().rev());
    }
    Ok(())
}

impl Entry {
    /// Describes a volume's file with all its metadata. Returns `None` for a socket, which its process recreates.
    /// `first_names` tracks hard-linked files by device and inode.
    pub fn read(
        root: &Path,
        path: &Path,
        metadata: &Metadata,
        first_names: &mut HashMap<(u64, u64), PathBuf>,
    ) -> io::Result<Option<Entry>> {
        let kind = match metadata.file_type() {
            kind if kind.is_file() && metadata.nlink() > 1 => {
                let first = first_names.entry((metadata.dev(), metadata.ino())).or_insert_with(|| path.into());
                if first == path { EntryKind::File } else { EntryKind::HardLink(first.clone().into()) }
            }
            kind if kind.is_file() => EntryKind::File,
            kind if kind.is_dir() => EntryKind::Directory,
            kind if kind.is_symlink() => EntryKind::Link(root.join(path).read_link()?.into()),
            kind if kind.is_fifo() => EntryKind::Fifo,
            kind if kind.is_socket() => return Ok(None),
            _ => return Err(invalid("cannot copy a device node")),
        };
        Ok(Some(Entry {
            mode: metadata.mode() & 0o7777,
            modified: Some((metadata.mtime(), metadata.mtime_nsec())),
            attributes: attributes(&root.join(path))?,
            ..Entry::for_project_file(path, kind, metadata)
        }))
    }

    /// Describes a project file (one that `jaco apply` uploads for a bind mount). Timestamps are omitted, so that a
    /// fresh checkout has the same digest.
    pub fn for_project_file(path: &Path, kind: EntryKind, metadata: &Metadata) -> Entry {
        let size = if kind == EntryKind::File { metadata.len() } else { 0 };
        Entry {
            path: path.into(),
            kind,
            size,
            mode: metadata.mode() & 0o1777,
            uid: metadata.uid(),
            gid: metadata.gid(),
            ..Entry::default()
        }
    }
}

/// Whether an extended attribute belongs to the data rather than to the host's security policy.
pub(crate) fn is_copied_attribute(name: &str) -> bool {
    name.starts_with("user.") || name.starts_with("system.posix_acl_") || name == "security.capability"
}

pub(crate) fn attributes(path: &Path) -> io::Result<Vec<(String, Vec<u8>)>> {
    const MAX_XATTR_BYTES: usize = 64 * 1024;
    if rustix::fs::llistxattr_query(path).unwrap_or(0) == 0 {
        return Ok(Vec::new());
    }
    let mut buffer = vec![0; MAX_XATTR_BYTES];
    let length = rustix::fs::llistxattr(path, &mut buffer[..])?;
    let names = String::from_utf8_lossy(&buffer[..length]).into_owned();
    let read = |name: &str| {
        let length = rustix::fs::lgetxattr(path, name, &mut buffer[..])?;
        Ok((name.to_owned(), buffer[..length].to_vec()))
    };
    names.split('\0').filter(|name| is_copied_attribute(name)).map(read).collect()
}
