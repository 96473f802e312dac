//! Replaces a set of files in two steps, so that a full disk changes nothing: all files are written next to their
//! targets, and only then renamed.

use std::fs::{self, File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

use jaco_file_copy::at_path;

/// New files staged next to their targets with the extension `.new`. Dropping this removes the files that have not been
/// renamed.
#[derive(Default)]
pub(crate) struct Staged {
    targets: Vec<PathBuf>,
}

impl Staged {
    pub(crate) fn add(&mut self, target: PathBuf, mode: u32, content: &mut dyn Read) -> io::Result<()> {
        let new = staged_path(&target);
        // Record the target first, so that a partially written file is removed too.
        self.targets.push(target);
        write(&new, mode, content).map_err(at_path(&new))
    }

    /// Returns the final paths of the files.
    pub(crate) fn targets(&self) -> &[PathBuf] {
        &self.targets
    }

    /// Makes the file with this name the last one to be renamed.
    pub(crate) fn put_last(&mut self, name: &str) {
        self.targets.sort_by_key(|target| target.ends_with(name));
    }

    /// Renames the files to their targets, stopping at the first failure.
    pub(crate) fn commit(self) -> io::Result<()> {
        self.targets.iter().try_for_each(|target| rename_durably(&staged_path(target), target))
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        for target in &self.targets {
            fs::remove_file(staged_path(target)).ok();
        }
    }
}

/// Returns the staging path for `target`.
pub(crate) fn staged_path(target: &Path) -> PathBuf {
    target.with_added_extension("new")
}

fn write(path: &Path, mode: u32, content: &mut dyn Read) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o755).create(path.with_file_name(""))?;
    let mut file = File::create(path)?;
    io::copy(content, &mut file)?;
    file.set_permissions(Permissions::from_mode(mode))?;
    file.sync_all()
}

/// Renames a file and syncs its directory, so that the order of several renames survives a power failure.
pub(crate) fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).and_then(|()| File::open(to.with_file_name(""))?.sync_all()).map_err(at_path(from))
}
