//! Replaces the content of a volume by that of an archive, all or nothing.
//!
//! The archive is unpacked into a folder inside the volume. The folder's name tells how far the exchange has come, so that [`finish`] can
//! complete or undo it after a crash.

use std::collections::HashMap;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use crate::directory::{remove, set_metadata, sync};
use crate::entry::{Entry, invalid};
use crate::{SINGLE_FILE, tarball};

/// The old content counts.
const UNPACKING: &str = ".jaco-restore-unpacking";
/// The new content is whole, and the old one is being deleted.
pub(crate) const UNPACKED: &str = ".jaco-restore-unpacked";
/// The old content is gone, and the new one is being moved up.
pub(crate) const MOVING: &str = ".jaco-restore-moving";

/// An earlier restore must have been finished.
pub(crate) fn restore(root: &Path, archive: impl Read) -> io::Result<()> {
    exchange(root, archive, |_| Ok(()))
}

/// The same for the directory of a single file. That keeps its owner, as the daemon must be able to enter it.
pub(crate) fn restore_file(root: &Path, archive: impl Read) -> io::Result<()> {
    exchange(root, archive, |folder| {
        let is_file = folder.join(SINGLE_FILE).symlink_metadata().is_ok_and(|found| found.is_file());
        if !is_file || fs::read_dir(folder)?.count() != 1 {
            return Err(invalid("this is the archive of a volume, and not of a single file; nothing was changed"));
        }
        copy_metadata(root, folder)
    })
}

/// Does some work on a directory, which then gets its own owner and mode back.
pub(crate) fn keeping_metadata(root: &Path, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let before = Entry::read(root, Path::new(""), &root.metadata()?, &mut HashMap::new())?;
    work().and(before.map_or(Ok(()), |entry| set_metadata(root, &entry)))
}

/// `check` sees the new content before it counts.
fn exchange(root: &Path, mut archive: impl Read, check: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    remove_markers(root)?;
    let folder = root.join(UNPACKING);
    fs::create_dir(&folder)?;
    let unpacked = copy_metadata(root, &folder)
        .and_then(|()| tarball::unpack(&folder, &mut archive))
        // The sender ends the input properly only when its checksum was right.
        .and_then(|()| io::copy(&mut archive, &mut io::sink()))
        .and_then(|_| remove_markers(&folder))
        .and_then(|()| check(&folder))
        .and_then(|()| fs::rename(&folder, root.join(UNPACKED)));
    unpacked.and(finish(root))
}

/// Folders of these names that a container or an archive has made would mislead [`finish`].
fn remove_markers(folder: &Path) -> io::Result<()> {
    [UNPACKING, UNPACKED, MOVING].iter().try_for_each(|name| remove(&folder.join(name)))
}

pub(crate) fn finish(root: &Path) -> io::Result<()> {
    let has = |name| root.join(name).symlink_metadata().is_ok_and(|found| found.is_dir());
    let children = |folder: &Path| fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>();
    remove(&root.join(UNPACKING))?;
    if has(UNPACKED) {
        sync(root)?;
        children(root)?.iter().filter(|old| old.file_name() != UNPACKED).try_for_each(|old| remove(&old.path()))?;
        fs::rename(root.join(UNPACKED), root.join(MOVING))?;
    }
    if has(MOVING) {
        sync(root)?;
        children(&root.join(MOVING))?.iter().try_for_each(|new| fs::rename(new.path(), root.join(new.file_name())))?;
        copy_metadata(&root.join(MOVING), root)?;
        fs::remove_dir(root.join(MOVING))?;
    }
    sync(root)
}

fn copy_metadata(from: &Path, to: &Path) -> io::Result<()> {
    Entry::read(from, Path::new(""), &from.metadata()?, &mut HashMap::new())?
        .map_or(Ok(()), |entry| set_metadata(to, &entry))
}
