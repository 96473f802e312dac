//! Replaces the installed binaries and systemd units with those from a tarball, and restores the previous ones.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Component, Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use jaco_file_copy::at_path;

use crate::error::InstallationError;
use crate::layout::Layout;
use crate::machine::CommandRunner;
use crate::release::VerifiedFile;
use crate::staging::{Staged, rename_durably, staged_path};

/// The binary directory that the tarball's units refer to.
const TARBALL_BIN: &str = "/usr/local/bin/";
/// How long `jacod` may take to print its version or its configuration.
const QUERY_TIMEOUT: Duration = Duration::from_secs(20);

/// This node's installed binaries, locked against other upgrades.
pub(crate) struct Installation<'a> {
    pub(crate) layout: &'a Layout,
    _lock: File,
}

/// Whether the installed binaries are a safe rollback target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Installed {
    /// The daemon is running them, or is stopped.
    InUse,
    /// A different version is running, or the daemon is unresponsive or has failed. An earlier upgrade may have been
    /// interrupted before its health check finished, in which case its `.prev` files are the rollback target.
    Unproven,
}

impl<'a> Installation<'a> {
    pub(crate) fn lock(layout: &'a Layout) -> Result<Self, InstallationError> {
        let lock = File::options().mode(0o600).append(true).create(true).open(&layout.lock);
        let lock = lock.map_err(InstallationError::Preparation)?;
        match lock.try_lock() {
            Ok(()) => Ok(Installation { layout, _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(InstallationError::Locked),
            Err(TryLockError::Error(error)) => Err(InstallationError::Preparation(error)),
        }
    }

    /// Returns the version of the installed `jacod`, which may differ from the running version.
    pub(crate) async fn version(&self, programs: &impl CommandRunner) -> Result<String, InstallationError> {
        let binary = self.layout.daemon();
        let version = run_jacod(programs, &binary, "--version").await;
        version.map_err(|cause| InstallationError::CannotRun { program: binary, cause })
    }

    /// Returns the version of `jacod.prev`, or `None` if it is missing or cannot run.
    pub(crate) async fn previous_version(&self, programs: &impl CommandRunner) -> Option<String> {
        run_jacod(programs, &previous_path(&self.layout.daemon()), "--version").await.ok()
    }

    /// Replaces the binaries and units with those in the tarball for `version`.
    pub(crate) async fn replace(
        &self,
        tarball: &VerifiedFile,
        version: &str,
        installed: Installed,
        programs: &impl CommandRunner,
    ) -> Result<(), InstallationError> {
        if self.was_interrupted_between_renames() {
            self.roll_back().map_err(InstallationError::Preparation)?;
        }
        let mut staged = self.stage(tarball).map_err(InstallationError::Preparation)?;
        // Rename `jacod` last, because a later upgrade checks its `.new` and `.prev` files to detect an interruption.
        staged.put_last("jacod");
        if let Err(cause) = run_jacod(programs, &staged_path(&self.layout.daemon()), "config").await {
            return Err(InstallationError::Incompatible { version: version.to_owned(), cause });
        }
        let can_roll_back = previous_path(&self.layout.daemon()).exists();
        if installed == Installed::InUse || !can_roll_back {
            staged
                .targets()
                .iter()
                .try_for_each(|target| keep_previous(target))
                .map_err(InstallationError::Preparation)?;
        }
        if let Err(cause) = staged.commit() {
            return Err(InstallationError::Replacement { cause, rollback: self.roll_back() });
        }
        Ok(())
    }

    /// Returns whether files from two releases may be installed. Such a mix must not become the rollback target.
    fn was_interrupted_between_renames(&self) -> bool {
        let daemon = self.layout.daemon();
        let awaits_rename = staged_path(&daemon).exists();
        let previous_is_complete = is_same_file(&daemon, &previous_path(&daemon));
        awaits_rename && previous_is_complete
    }

    fn stage(&self, tarball: &VerifiedFile) -> io::Result<Staged> {
        let Layout { bin_dir, unit_dir, .. } = self.layout;
        let mut staged = Staged::default();
        for_each_file(tarball, |path, content| {
            if let Ok(name) = path.strip_prefix("bin") {
                staged.add(bin_dir.join(name), 0o755, content)?;
            } else if let Ok(name) = path.strip_prefix("lib/systemd/system") {
                let unit = io::read_to_string(content)?.replace(TARBALL_BIN, &format!("{}/", bin_dir.display()));
                staged.add(unit_dir.join(name), 0o644, &mut unit.as_bytes())?;
            }
            Ok(())
        })?;
        Ok(staged)
    }

    /// Replaces man pages and shell completions. They have no `.prev` files, so this runs after the health check.
    pub(crate) fn replace_docs_and_completions(&self, tarball: &VerifiedFile) -> io::Result<()> {
        let prefix = self.layout.bin_dir.with_file_name("");
        let mut staged = Staged::default();
        for_each_file(tarball, |path, content| {
            if path.starts_with("share") {
                staged.add(prefix.join(path), 0o644, content)?;
            }
            Ok(())
        })?;
        staged.commit()
    }

    /// Durably records whether the installed binaries still have to pass the health check.
    pub(crate) fn set_unverified(&self, is_unverified: bool) -> io::Result<()> {
        let marker = &self.layout.unverified_marker;
        if marker.is_dir() == is_unverified {
            return Ok(());
        }
        // The daemon's user owns the parent directory. Unlike a file, a directory is never created through a symlink.
        let changed = if is_unverified { fs::create_dir(marker) } else { fs::remove_dir(marker) };
        changed.and_then(|()| File::open(marker.with_file_name(""))?.sync_all()).map_err(at_path(marker))
    }

    /// Restores the `.prev` files of the binaries and of JACO's units.
    pub(crate) fn roll_back(&self) -> io::Result<()> {
        let programs = ["jacod.prev", "jaco.prev"].map(|name| self.layout.bin_dir.join(name));
        let all_units = fs::read_dir(&self.layout.unit_dir)?.flatten().map(|entry| entry.path());
        let our_units = all_units.filter(|path| is_our_previous_unit(path));
        programs.into_iter().chain(our_units).try_for_each(|previous| restore_previous(&previous))?;
        self.set_unverified(false)
    }
}

async fn run_jacod(programs: &impl CommandRunner, daemon: &Path, argument: &str) -> io::Result<String> {
    let mut command = Command::new(daemon);
    command.arg(argument);
    programs.output(command, QUERY_TIMEOUT).await
}

fn previous_path(target: &Path) -> PathBuf {
    target.with_added_extension("prev")
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let (Ok(one), Ok(other)) = (fs::metadata(one), fs::metadata(other)) else { return false };
    one.dev() == other.dev() && one.ino() == other.ino()
}

/// Returns whether a path is the `.prev` file of a JACO unit. The directory also contains the units of other software.
fn is_our_previous_unit(path: &Path) -> bool {
    let is_previous = path.extension() == Some(OsStr::new("prev"));
    let is_ours = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"jaco"));
    is_previous && is_ours
}

/// Hard-links the file at `target` to its `.prev` path. A file that is new in the release gets no `.prev` file.
fn keep_previous(target: &Path) -> io::Result<()> {
    let previous = previous_path(target);
    fs::remove_file(&previous).ok();
    if !target.exists() {
        return Ok(());
    }
    fs::hard_link(target, &previous).map_err(at_path(&previous))
}

/// Restores a file from its `.prev` file. Renames a second hard link, so that the `.prev` file remains: package scripts
/// use it to detect an upgrade.
fn restore_previous(previous: &Path) -> io::Result<()> {
    let target = previous.with_extension("");
    let link = previous.with_extension("back");
    fs::remove_file(&link).ok();
    fs::hard_link(previous, &link).map_err(at_path(previous))?;
    rename_durably(&link, &target)?;
    // Renaming one hard link over another link to the same file leaves both in place.
    fs::remove_file(&link).ok();
    Ok(())
}

/// Visits the regular files in a tarball, each with its path relative to the top-level directory. Skips links and paths
/// that contain `..`.
fn for_each_file(
    tarball: &VerifiedFile,
    mut visit: impl FnMut(&Path, &mut dyn Read) -> io::Result<()>,
) -> io::Result<()> {
    for entry in tar::Archive::new(flate2::bufread::GzDecoder::new(tarball.content())).entries()? {
        let mut entry = entry?;
        let path: PathBuf = entry.path()?.components().skip(1).collect();
        let is_regular_file = entry.header().entry_type().is_file();
        let stays_inside = path.components().all(|part| matches!(part, Component::Normal(_)));
        if is_regular_file && stays_inside {
            visit(&path, &mut entry)?;
        }
    }
    Ok(())
}
