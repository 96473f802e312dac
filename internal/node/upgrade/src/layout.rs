//! Locates the files that an upgrade reads and replaces.

use std::path::{Path, PathBuf};

use jaco_types::UserError;

use crate::error::InstallationError;

/// The locations of a node's files.
#[derive(Debug, Clone)]
pub struct Layout {
    /// The directory that contains `jaco` and `jacod`.
    pub(crate) bin_dir: PathBuf,
    /// The directory that contains their systemd units.
    pub(crate) unit_dir: PathBuf,
    /// The lock file, which only root can open. The binary directory is not used as the lock, because any user could
    /// lock it.
    pub(crate) lock: PathBuf,
    /// The key file that overrides the built-in key, for releases that an operator builds or after the old key was
    /// lost.
    pub(crate) key_file: PathBuf,
    /// The directory in which a downloaded package is saved for the package manager.
    pub(crate) temp_dir: PathBuf,
    /// The directory that exists until the new daemon has passed its health check or was rolled back.
    pub(crate) unverified_marker: PathBuf,
}

impl Layout {
    /// Returns this host's layout, given the directory that contains the binaries.
    ///
    /// # Errors
    /// `usage` if `jacod` is not in that directory; `permission_denied` unless this process runs as root.
    pub fn of_this_node(bin_dir: &Path) -> Result<Layout, UserError> {
        let bin_dir = bin_dir.canonicalize().map_err(|_| InstallationError::NotInstalled)?;
        if !bin_dir.join("jacod").is_file() {
            return Err(InstallationError::NotInstalled.into());
        }
        if !rustix::process::geteuid().is_root() {
            return Err(InstallationError::NotRoot.into());
        }
        Ok(Layout {
            unit_dir: unit_dir_for(&bin_dir).into(),
            bin_dir,
            lock: "/run/jaco-upgrade.lock".into(),
            key_file: "/etc/jaco/release.pub".into(),
            temp_dir: "/var/tmp".into(),
            unverified_marker: jaco_defaults::UNVERIFIED_UPGRADE_MARKER.into(),
        })
    }

    pub(crate) fn daemon(&self) -> PathBuf {
        self.bin_dir.join("jacod")
    }
}

/// systemd looks for units only in these two directories, regardless of where the binaries are.
fn unit_dir_for(bin_dir: &Path) -> &'static str {
    if bin_dir == Path::new("/usr/bin") { "/usr/lib/systemd/system" } else { "/usr/local/lib/systemd/system" }
}

#[cfg(test)]
mod tests {
    use jaco_types::ErrorCode;

    use super::*;

    #[test]
    fn a_directory_without_the_daemon_is_rejected() {
        let empty = tempfile::tempdir().unwrap();
        for directory in [empty.path(), &empty.path().join("missing")] {
            assert_eq!(Layout::of_this_node(directory).unwrap_err().code, ErrorCode::Usage);
        }
    }

    #[test]
    fn units_go_where_systemd_looks_for_them() {
        assert_eq!(unit_dir_for(Path::new("/usr/bin")), "/usr/lib/systemd/system");
        assert_eq!(unit_dir_for(Path::new("/opt/jaco/bin")), "/usr/local/lib/systemd/system");
    }
}
