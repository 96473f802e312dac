//! Writes entries into a directory, without ever writing outside it.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Timespec, Timestamps, XattrFlags};

use crate::entry::{Entry, EntryKind, attributes, if_present, invalid, is_copied_attribute};

/// Files are written and compared in blocks of this size.
pub(crate) const BLOCK_SIZE: u64 = 256 * 1024;

/// A directory that is being written.
pub(crate) struct Directory<'a> {
    root: &'a Path,
    /// Directories whose timestamps and ACLs are set last, because new children would change the timestamps and inherit
    /// the ACLs.
    unfinished: Vec<Entry>,
}

impl<'a> Directory<'a> {
    pub(crate) fn new(root: &'a Path) -> Self {
        Directory { root, unfinished: Vec::new() }
    }

    /// Returns the full path of an entry. Rejects `..`, and paths that traverse a link or a file.
    pub(crate) fn locate(&self, path: impl AsRef<Path>) -> io::Result<PathBuf> {
        let mut full_path = self.root.to_owned();
        for part in path.as_ref().components().filter(|part| *part != Component::CurDir) {
            let is_traversable = if_present(full_path.symlink_metadata())?.is_none_or(|parent| parent.is_dir());
            if !is_traversable || !matches!(part, Component::Normal(_)) {
                return Err(invalid("the path escapes the directory or traverses a link"));
            }
            full_path.push(part);
        }
        Ok(full_path)
    }

    /// Writes an entry, replacing whatever is at its path. An existing directory keeps its content.
    pub(crate) fn put(&mut self, entry: &Entry, content: &mut dyn Read) -> io::Result<()> {
        self.put_with(entry, |path| write_sparse(&File::create_new(path)?, content, entry.size))
    }

    /// Like [`Directory::put`], but calls `create` to create a regular file at the given path.
    pub(crate) fn put_with(&mut self, entry: &Entry, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
        let path = self.locate(&entry.path)?;
        let stays_directory =
            entry.kind == EntryKind::Directory && path.symlink_metadata().is_ok_and(|found| found.is_dir());
        if !stays_directory {
            let parent = match path.parent() {
                Some(parent) if path != self.root => parent,
                Some(_) | None => return Err(invalid("the root is not a directory")),
            };
            fs::create_dir_all(parent)?;
            remove(&path)?;
        }
        match &entry.kind {
            EntryKind::Directory => {
                self.unfinished.push(entry.clone());
                return fs::create_dir_all(&path);
            }
            EntryKind::HardLink(first) => return fs::hard_link(self.locate(first)?, &path),
            EntryKind::File => create(&path)?,
            EntryKind::Link(target) => std::os::unix::fs::symlink(target, &path)?,
            EntryKind::Fifo => crate::linux::create_fifo(&path)?,
        }
        set_metadata(&path, entry)
    }

    /// Like [`Directory::put`], but atomic: a reader sees either the old file or the new one, even after a power
    /// failure.
    pub(crate) fn replace(&mut self, entry: &Entry, content: &mut dyn Read) -> io::Result<()> {
        if entry.kind != EntryKind::File {
            return self.put(entry, content);
        }
        let temporary = Path::new(&entry.path).with_file_name(".jaco-new");
        self.put(&Entry { path: temporary.clone().into(), ..entry.clone() }, content)?;
        File::open(self.locate(&temporary)?)?.sync_all()?;
        fs::rename(self.locate(temporary)?, self.locate(&entry.path)?)
    }

    /// Sets the metadata of the directories.
    pub(crate) fn apply_directory_metadata(&self) -> io::Result<()> {
        self.unfinished.iter().rev().try_for_each(|entry| set_metadata(&self.locate(&entry.path)?, entry))
    }

    /// Sets the metadata of the directories, and syncs everything to disk.
    pub(crate) fn finish(self) -> io::Result<()> {
        self.apply_directory_metadata().and_then(|()| sync(self.root))
    }
}

pub(crate) fn sync(root: &Path) -> io::Result<()> {
    crate::linux::sync_file_system(root)
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match if_present(path.symlink_metadata())? {
        Some(found) if found.is_dir() => fs::remove_dir_all(path),
        Some(_) => fs::remove_file(path),
        None => Ok(()),
    }
}

pub(crate) fn clear(root: &Path) -> io::Result<()> {
    fs::read_dir(root)?.try_for_each(|child| remove(&child?.path()))
}

pub(crate) fn is_zero(block: &[u8]) -> bool {
    // Comparing slices is many times faster than a loop over bytes.
    static ZEROS: [u8; 4096] = [0; 4096];
    block.chunks(ZEROS.len()).all(|part| ZEROS.starts_with(part))
}

/// Writes blocks of zeros as holes, so that a sparse file does not grow.
fn write_sparse(file: &File, content: &mut dyn Read, size: u64) -> io::Result<()> {
    let mut block = vec![0; size.min(BLOCK_SIZE) as usize];
    for offset in (0..size).step_by(BLOCK_SIZE as usize) {
        block.truncate((size - offset).min(BLOCK_SIZE) as usize);
        content.read_exact(&mut block)?;
        if !is_zero(&block) {
            file.write_all_at(&block, offset)?;
        }
    }
    file.set_len(size)
}

pub(crate) fn set_metadata(path: &Path, entry: &Entry) -> io::Result<()> {
    std::os::unix::fs::lchown(path, Some(entry.uid), Some(entry.gid))?;
    if !path.symlink_metadata()?.is_symlink() {
        for (name, _) in attributes(path)? {
            rustix::fs::lremovexattr(path, name)?;
        }
        fs::set_permissions(path, Permissions::from_mode(entry.mode))?;
        for (name, value) in entry.attributes.iter().filter(|(name, _)| is_copied_attribute(name)) {
            rustix::fs::lsetxattr(path, name, value, XattrFlags::empty())?;
        }
    }
    let Some((tv_sec, tv_nsec)) = entry.modified else { return Ok(()) };
    let time = Timespec { tv_sec, tv_nsec };
    Ok(rustix::fs::utimensat(
        CWD,
        path,
        &Timestamps { last_access: time, last_modification: time },
        AtFlags::SYMLINK_NOFOLLOW,
    )?)
}
