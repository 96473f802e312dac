//! Replaces the state in a data directory, so that a crash leaves either the old state or the new one.
//!
//! The new state is built beside the old one, and one rename decides. If the process dies after that, the next start
//! finishes. All functions block.
//!
//! `new-life.part` is an unfinished state and is ignored. `new-life` is decided: its parts move to their places, and the old ones are
//! deleted or kept under `before-recover-<n>`.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use jaco_consensus::data_dir::DataDirLock;
use jaco_fs::{Owner, if_present, sync_directory};

const PART: &str = "new-life.part";
const DECIDED: &str = "new-life";
/// Folder in the new state for the old one, when it is kept.
const KEPT: &str = "kept";
/// Folder in the new state for the old one, when it is deleted.
const DISCARDED: &str = "discarded";
const BACKUP: &str = "before-recover";
/// The parts of a state. The node's own files go first: the daemon takes the machine for a node because of them.
const PARTS: [&str; 4] = ["node", "raft", "blobs", IMAGES];
/// Its files are named after their content, so the old ones fit beside the new. They may be the last copies of built images.
const IMAGES: &str = "images";

/// What happens to the old state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replaced {
    /// Kept beside the new one.
    Keep,
    /// Deleted: it held no cluster.
    Discard,
}

/// A new state under construction. Dropped without [`Staging::commit`], it leaves nothing behind.
#[derive(Debug)]
pub struct Staging<'a> {
    lock: &'a DataDirLock,
    path: PathBuf,
}

impl<'a> Staging<'a> {
    /// Creates the folder in the data directory itself, so that renames stay within one file system.
    ///
    /// # Errors
    /// The disk or the permissions.
    pub(super) fn begin(lock: &'a DataDirLock, replaced: Replaced) -> io::Result<Staging<'a>> {
        Staging::finish(lock)?;
        let path = lock.path().join(PART);
        if_present(fs::remove_dir_all(&path))?;
        let owner = Owner::of(lock.path())?;
        let make = |path: &Path| {
            DirBuilder::new().mode(0o700).create(path)?;
            owner.apply_to_path(path)
        };
        make(&path)?;
        let staging = Staging { lock, path };
        if replaced == Replaced::Keep {
            make(&staging.path.join(KEPT))?;
        }
        Ok(staging)
    }

    /// The folder to build in. Its content becomes that of the data directory.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Puts the new state in place, with the owner of the data directory. An error before the rename that decides
    /// changes nothing. After a later error, the next start finishes.
    ///
    /// # Errors
    /// The disk or the permissions.
    pub(super) fn commit(self) -> io::Result<()> {
        let data_dir = self.lock.path();
        if self.path.join(IMAGES).try_exists()? && data_dir.join(IMAGES).try_exists()? {
            link_missing(&data_dir.join(IMAGES), &self.path.join(IMAGES))?;
        }
        give_and_sync(&self.path, Owner::of(data_dir)?)?;
        fs::rename(&self.path, data_dir.join(DECIDED))?;
        sync_directory(data_dir)?;
        Staging::finish(self.lock).map(|_| ())
    }

    /// Finishes a replacement that was decided. Every start must call it before it reads the data directory. True if there was one.
    ///
    /// # Errors
    /// The disk or the permissions; the next start tries again.
    pub fn finish(lock: &DataDirLock) -> io::Result<bool> {
        let data_dir = lock.path();
        let decided = data_dir.join(DECIDED);
        if !decided.try_exists()? {
            return Ok(false);
        }
        let kept = decided.join(KEPT);
        let aside = if kept.try_exists()? { kept.clone() } else { decided.join(DISCARDED) };
        for part in PARTS {
            let new = decided.join(part);
            let place = data_dir.join(part);
            // A missing part was moved before the process died.
            if !new.try_exists()? {
                continue;
            }
            if place.try_exists()? {
                fs::create_dir_all(&aside)?;
                fs::rename(&place, aside.join(part))?;
                sync_directory(&aside)?;
                sync_directory(data_dir)?;
            }
            fs::rename(&new, &place)?;
            sync_directory(data_dir)?;
            sync_directory(&decided)?;
        }
        if kept.try_exists()? {
            fs::rename(&kept, free_name(data_dir)?)?;
            sync_directory(data_dir)?;
        }
        if_present(fs::remove_dir_all(&decided))?;
        sync_directory(data_dir)?;
        Ok(true)
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        // The next attempt removes leftovers; until then they are ignored.
        let _ = fs::remove_dir_all(&self.path);
    }
}

fn free_name(data_dir: &Path) -> io::Result<PathBuf> {
    for number in 1u32.. {
        let path = data_dir.join(format!("{BACKUP}-{number}"));
        if !path.try_exists()? {
            return Ok(path);
        }
    }
    Err(io::Error::other("no free name is left"))
}

/// Adds to a tree the files of another that it lacks.
fn link_missing(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let place = to.join(entry.file_name());
        if kind.is_dir() {
            link_missing(&entry.path(), &place)?;
        } else if kind.is_file() && !place.try_exists()? {
            fs::hard_link(entry.path(), place)?;
        }
    }
    Ok(())
}

/// Gives a tree its owner and syncs it to disk.
fn give_and_sync(path: &Path, owner: Owner) -> io::Result<()> {
    owner.apply_to_path(path)?;
    let kind = fs::symlink_metadata(path)?.file_type();
    if kind.is_dir() {
        for entry in fs::read_dir(path)? {
            give_and_sync(&entry?.path(), owner)?;
        }
    } else if !kind.is_file() {
        return Ok(());
    }
    File::open(path)?.sync_all()
}
