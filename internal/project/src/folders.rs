//! Finds the paths of a project on this machine, and refuses those outside of it.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::error::{Problem, ProjectError, invalid};

/// Where a project lies.
pub(crate) struct Folders {
    /// The compose file's folder.
    pub(crate) base: PathBuf,
    /// The git working tree around it, or else the folder itself.
    pub(crate) root: PathBuf,
    pub(crate) is_in_git: bool,
    allow_outside: bool,
}

impl Folders {
    pub(crate) fn of(directory: &Path, allow_outside: bool) -> Self {
        let base = Path::new(".").join(directory);
        let base = base.canonicalize().unwrap_or(base);
        let git_root = base.ancestors().find(|folder| folder.join(".git").exists());
        let root = git_root.unwrap_or(&base).to_owned();
        let is_in_git = git_root.is_some();
        Folders { base, root, is_in_git, allow_outside }
    }

    /// The path on this machine, with its links resolved if it exists.
    pub(crate) fn locate(&self, path: &str) -> PathBuf {
        let below_home = Path::new(path).strip_prefix("~").ok().and_then(|rest| Some(std::env::home_dir()?.join(rest)));
        let absolute = below_home.unwrap_or_else(|| self.base.join(path));
        absolute.canonicalize().unwrap_or(absolute)
    }

    /// The file that a preview gets in the place of one with the original's variables or secrets.
    pub(crate) fn locate_for_preview(&self, path: &str) -> Result<PathBuf, ProjectError> {
        let own = format!("{path}{}", jaco_manifest::PREVIEW_ENDING);
        if !self.locate(&own).exists() {
            return Err(invalid(path, Problem::WithheldFromPreview { own_path: own }));
        }
        self.locate_allowed(&own)
    }

    /// As [`Self::locate`], for a path that is going to be read.
    pub(crate) fn locate_allowed(&self, path: &str) -> Result<PathBuf, ProjectError> {
        let absolute = self.locate(path);
        match absolute.metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(invalid(path, Problem::Missing)),
            Err(error) => return Err(invalid(path, error)),
            Ok(_) => {}
        }
        let is_outside = !absolute.starts_with(&self.root);
        if is_outside && !self.allow_outside {
            return Err(invalid(path, Problem::Outside { absolute, root: self.root.clone() }));
        }
        Ok(absolute)
    }

    /// Whether nothing has this path. A link without a target is not missing: it may lead to a disk that is not mounted.
    pub(crate) fn is_missing(&self, path: &str) -> bool {
        self.locate(path).symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }
}
