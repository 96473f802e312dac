//! Locates the files that an upgrade reads and replaces.

use std::path::{Path, PathBuf};

use jaco_types::UserError;

use crate::error::InstallationError;

/// The locations of a node's files.
#[derive(Debug, Clone)]
pub struct Layout {
    /// The directory that contains `jaco` and `jacod`.
    pub(crate) programs: PathBuf,
    /// The directory that contains their systemd units.
    pub(crate) units: PathBuf,
    /// The lock file, which only root can open. Any user could lock the binary directory.
    pub(crate) lock: PathBuf,
    /// The key file that overrides the built-in key, for releases that an operator builds or after the old key was
    /// lost.
    pub(crate) key_file: PathBuf,
    /// The directory in which a downloaded package is saved for the package manager.
    pub(crate) temporary: PathBuf,
}

impl Layout {
    /// Returns this host's layout, given the directory that contains the binaries.
    ///
    /// # Errors
    /// `usage` if `jacod` is not in that directory; `permission_denied` unless this process runs as root.
    pub fn of_this_node(programs: &Path) -> Result<Layout, UserError> {
        let programs = programs.canonicalize().map_err(|_| InstallationError::NotInstalled)?;
        if !programs.join("jacod").is_file() {
            return Err(InstallationError::NotInstalled.into());
        }
        if !rustix::process::geteuid().is_root() {
            return Err(InstallationError::NotRoot.into());
        }
        Ok(Layout {
            units: units_of(&programs).into(),
            programs,
            lock: "/run/jaco-upgrade.lock".into(),
            key_file: "/etc/jaco/release.pub".into(),
            temporary: "/var/tmp".into(),
        })
    }

    pub(crate) fn daemon(&self) -> PathBuf {
        self.programs.join("jacod")
    }
}

/// systemd looks for units only in these two directories, regardless of where the binaries are.
fn units_of(programs: &Path) -> &'static str {
    if programs == Path::new("/usr/bin") { "/usr/lib/systemd/system" } else { "/usr/local/lib/systemd/system" }
}

#[cfg(test)]
mod tests {
    use jaco_types::ErrorCode;

    use super::*;

    #[test]
    fn a_directory_without_the_daemon_is_refused() {
        let empty = tempfile::tempdir().unwrap();
        for directory in [empty.path(), &empty.path().join("missing")] {
            assert_eq!(Layout::of_this_node(directory).unwrap_err().code, ErrorCode::Usage);
        }
    }

    #[test]
    fn units_go_where_systemd_looks_for_them() {
        assert_eq!(units_of(Path::new("/usr/bin")), "/usr/lib/systemd/system");
        assert_eq!(units_of(Path::new("/opt/jaco/bin")), "/usr/local/lib/systemd/system");
    }
}
