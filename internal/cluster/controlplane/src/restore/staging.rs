//! Atomically replaces the state in a data directory, so that a crash leaves either the old state or the new one.
//!
//! The new state is built next to the old one, and a single rename is the commit point. If the process dies after that,
//! the next start completes the replacement. All functions block.
//!
//! `new-life.part` is an unfinished state and is ignored. `new-life` is committed: its subdirectories are moved into
//! place, and the old ones are deleted or kept under `before-recover-<n>`.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use jaco_consensus::data_dir::DataDirLock;
use jaco_fs::{Owner, if_present, sync_directory};

const STAGING_DIR: &str = "new-life.part";
const COMMITTED_DIR: &str = "new-life";
/// Subdirectory of the new state that receives the old state, if it is to be kept.
const KEPT_DIR: &str = "kept";
/// Subdirectory of the new state that receives the old state, if it is to be deleted.
const DISCARDED_DIR: &str = "discarded";
const BACKUP_PREFIX: &str = "before-recover";
/// The subdirectories that make up a state. The node's own files move first, because they make the daemon treat the
/// machine as a cluster member.
const STATE_DIRS: [&str; 4] = ["node", "raft", "blobs", IMAGES_DIR];
/// The image store. It is content-addressed, so its old files can be merged with the new ones. The old files may be the
/// last copies of built images.
const IMAGES_DIR: &str = "images";

/// What happens to the old state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OldStatePolicy {
    /// Keep it next to the new state.
    Keep,
    /// Delete it, because it contained no cluster.
    Discard,
}

/// A new state under construction. Dropping it without [`Staging::commit`] leaves nothing behind.
#[derive(Debug)]
pub struct Staging<'a> {
    lock: &'a DataDirLock,
    path: PathBuf,
}

impl<'a> Staging<'a> {
    /// Creates the staging directory inside the data directory, so that renames stay on one file system.
    ///
    /// # Errors
    /// I/O or permission errors.
    pub(super) fn begin(lock: &'a DataDirLock, old_state_policy: OldStatePolicy) -> io::Result<Staging<'a>> {
        Staging::finish(lock)?;
        let path = lock.path().join(STAGING_DIR);
        if_present(fs::remove_dir_all(&path))?;
        let owner = Owner::of(lock.path())?;
        let create_dir = |path: &Path| {
            DirBuilder::new().mode(0o700).create(path)?;
            owner.apply_to_path(path)
        };
        create_dir(&path)?;
        let staging = Staging { lock, path };
        if old_state_policy == OldStatePolicy::Keep {
            create_dir(&staging.path.join(KEPT_DIR))?;
        }
        Ok(staging)
    }

    /// Returns the staging directory. Its contents become those of the data directory.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Moves the new state into place, owned by the data directory's owner. An error before the commit point changes
    /// nothing. After a later error, the next start completes the replacement.
    ///
    /// # Errors
    /// I/O or permission errors.
    pub(super) fn commit(self) -> io::Result<()> {
        let data_dir = self.lock.path();
        if self.path.join(IMAGES_DIR).try_exists()? && data_dir.join(IMAGES_DIR).try_exists()? {
            link_missing(&data_dir.join(IMAGES_DIR), &self.path.join(IMAGES_DIR))?;
        }
        chown_and_sync(&self.path, Owner::of(data_dir)?)?;
        fs::rename(&self.path, data_dir.join(COMMITTED_DIR))?;
        sync_directory(data_dir)?;
        Staging::finish(self.lock).map(|_| ())
    }

    /// Completes a committed replacement, and returns whether there was one. Must be called on every start before the
    /// data directory is read.
    ///
    /// # Errors
    /// I/O or permission errors. The next start retries.
    pub fn finish(lock: &DataDirLock) -> io::Result<bool> {
        let data_dir = lock.path();
        let committed = data_dir.join(COMMITTED_DIR);
        if !committed.try_exists()? {
            return Ok(false);
        }
        let kept = committed.join(KEPT_DIR);
        let old_state_dir = if kept.try_exists()? { kept.clone() } else { committed.join(DISCARDED_DIR) };
        for part in STATE_DIRS {
            let new = committed.join(part);
            let target = data_dir.join(part);
            // A missing subdirectory was moved before the process died.
            if !new.try_exists()? {
                continue;
            }
            if target.try_exists()? {
                fs::create_dir_all(&old_state_dir)?;
                fs::rename(&target, old_state_dir.join(part))?;
                sync_directory(&old_state_dir)?;
                sync_directory(data_dir)?;
            }
            fs::rename(&new, &target)?;
            sync_directory(data_dir)?;
            sync_directory(&committed)?;
        }
        if kept.try_exists()? {
            fs::rename(&kept, unused_backup_path(data_dir)?)?;
            sync_directory(data_dir)?;
        }
        if_present(fs::remove_dir_all(&committed))?;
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

fn unused_backup_path(data_dir: &Path) -> io::Result<PathBuf> {
    for number in 1u32.. {
        let path = data_dir.join(format!("{BACKUP_PREFIX}-{number}"));
        if !path.try_exists()? {
            return Ok(path);
        }
    }
    Err(io::Error::other("no unused directory name is available"))
}

/// Hard-links the files of `from` that are missing in `to`, recursively.
fn link_missing(from: &Path, to: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let target = to.join(entry.file_name());
        if kind.is_dir() {
            link_missing(&entry.path(), &target)?;
        } else if kind.is_file() && !target.try_exists()? {
            fs::hard_link(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Recursively sets the owner of a tree and syncs it to disk.
fn chown_and_sync(path: &Path, owner: Owner) -> io::Result<()> {
    owner.apply_to_path(path)?;
    let kind = fs::symlink_metadata(path)?.file_type();
    if kind.is_dir() {
        for entry in fs::read_dir(path)? {
            chown_and_sync(&entry?.path(), owner)?;
        }
    } else if !kind.is_file() {
        return Ok(());
    }
    File::open(path)?.sync_all()
}
