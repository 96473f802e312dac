//! Atomically replaces a volume's content with the content of an archive.
//!
//! The archive is unpacked into a directory inside the volume. That directory's name records the progress of the swap,
//! so that [`finish`] can complete it or roll it back after a crash.

use std::collections::HashMap;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

use crate::directory::{remove, set_metadata, sync};
use crate::entry::{Entry, invalid};
use crate::{SINGLE_FILE, tarball};

/// The old content is still authoritative.
const UNPACKING: &str = ".jaco-restore-unpacking";
/// The new content is complete, and the old content is being deleted.
pub(crate) const UNPACKED: &str = ".jaco-restore-unpacked";
/// The old content is gone, and the new content is being moved into place.
pub(crate) const MOVING: &str = ".jaco-restore-moving";

/// Restores an archive. Any earlier restore must have been finished.
pub(crate) fn restore(root: &Path, archive: impl Read) -> io::Result<()> {
    swap_content(root, archive, |_| Ok(()))
}

/// Restores the directory of a single file. The directory keeps its owner, because the daemon must be able to enter it.
pub(crate) fn restore_file(root: &Path, archive: impl Read) -> io::Result<()> {
    swap_content(root, archive, |dir| {
        let is_file = dir.join(SINGLE_FILE).symlink_metadata().is_ok_and(|found| found.is_file());
        if !is_file || fs::read_dir(dir)?.count() != 1 {
            return Err(invalid(
                "expected the archive of a single file, but this is the archive of a volume; nothing was changed",
            ));
        }
        copy_metadata(root, dir)
    })
}

/// Runs `work`, and then restores the directory's owner and mode.
pub(crate) fn preserving_metadata(root: &Path, work: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let before = Entry::read(root, Path::new(""), &root.metadata()?, &mut HashMap::new())?;
    work().and(before.map_or(Ok(()), |entry| set_metadata(root, &entry)))
}

/// Swaps in the archive's content. `check` validates the new content before it is committed.
fn swap_content(root: &Path, archive: impl Read, check: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    remove_markers(root)?;
    let dir = root.join(UNPACKING);
    fs::create_dir(&dir)?;
    let unpacked = unpack_into(root, &dir, archive, check);
    // `finish` deletes the old content only if the directory was renamed to `UNPACKED`. Otherwise it deletes the partly
    // unpacked directory.
    let finished = finish(root);
    unpacked.and(finished)
}

/// Unpacks into `dir`, and renames it once its content is complete. That rename commits the new content.
fn unpack_into(
    root: &Path,
    dir: &Path,
    mut archive: impl Read,
    check: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<()> {
    copy_metadata(root, dir)?;
    tarball::unpack(dir, &mut archive)?;
    // The sender ends the input cleanly only if its checksum matched.
    io::copy(&mut archive, &mut io::sink())?;
    remove_markers(dir)?;
    check(dir)?;
    fs::rename(dir, root.join(UNPACKED))
}

/// Removes any marker directories that a container or an archive created, because they would mislead [`finish`].
fn remove_markers(dir: &Path) -> io::Result<()> {
    [UNPACKING, UNPACKED, MOVING].iter().try_for_each(|name| remove(&dir.join(name)))
}

/// Rolls back a swap whose new content is incomplete, and completes any other. Idempotent, and safe to interrupt.
pub(crate) fn finish(root: &Path) -> io::Result<()> {
    let has = |name| root.join(name).symlink_metadata().is_ok_and(|found| found.is_dir());
    let children = |dir: &Path| fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>();
    remove(&root.join(UNPACKING))?;
    if has(UNPACKED) {
        sync(root)?;
        for old in children(root)? {
            if old.file_name() != UNPACKED {
                remove(&old.path())?;
            }
        }
        fs::rename(root.join(UNPACKED), root.join(MOVING))?;
    }
    if has(MOVING) {
        sync(root)?;
        for new in children(&root.join(MOVING))? {
            fs::rename(new.path(), root.join(new.file_name()))?;
        }
        copy_metadata(&root.join(MOVING), root)?;
        fs::remove_dir(root.join(MOVING))?;
    }
    sync(root)
}

fn copy_metadata(from: &Path, to: &Path) -> io::Result<()> {
    Entry::read(from, Path::new(""), &from.metadata()?, &mut HashMap::new())?
        .map_or(Ok(()), |entry| set_metadata(to, &entry))
}
