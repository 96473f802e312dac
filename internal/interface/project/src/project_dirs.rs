//! Resolves project paths on the local machine, and rejects paths outside the project.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use jaco_manifest::PREVIEW_SUFFIX;

use crate::error::{Problem, ProjectError, invalid};

const MAX_LISTED_FILES: usize = 5;

/// Identifies the untracked paths in a Git working tree.
#[derive(Debug)]
pub(crate) struct Untracked {
    pub(crate) root: PathBuf,
    pub(crate) tracked: BTreeSet<PathBuf>,
    /// Paths that are treated as tracked, including everything below them.
    pub(crate) allowed: Vec<PathBuf>,
}

impl Untracked {
    /// Returns whether `path`, which must not contain symlinks, is untracked. A `.preview` file, or a directory that
    /// contains a tracked file, is not considered untracked.
    pub(crate) fn contains(&self, path: &Path) -> bool {
        let is_for_previews = path.as_os_str().as_encoded_bytes().ends_with(PREVIEW_SUFFIX.as_bytes());
        let is_tracked = self.tracked.range(path.to_owned()..).next().is_some_and(|next| next.starts_with(path));
        let is_allowed = self.allowed.iter().any(|allowed| path.starts_with(allowed) || allowed.starts_with(path));
        path.starts_with(&self.root) && !is_for_previews && !is_tracked && !is_allowed
    }
}

/// The directories of a project.
pub(crate) struct ProjectDirs<'a> {
    /// The directory of the compose file.
    pub(crate) base: PathBuf,
    /// The root of the enclosing Git working tree, or `base` if there is none.
    pub(crate) root: PathBuf,
    pub(crate) is_in_git: bool,
    allow_outside: bool,
    /// Whether errors must not reveal which paths exist outside `root`.
    is_confined: bool,
    /// For a preview, the untracked paths, which the preview must not receive.
    untracked: Option<&'a Untracked>,
    /// The untracked entries that were skipped while listing directories.
    excluded: RefCell<BTreeSet<PathBuf>>,
}

impl<'a> ProjectDirs<'a> {
    pub(crate) fn of(directory: &Path, allow_outside: bool) -> Self {
        let base = Path::new(".").join(directory);
        let base = base.canonicalize().unwrap_or(base);
        let git_root = crate::local::git_root(&base);
        let root = git_root.unwrap_or(&base).to_owned();
        let is_in_git = git_root.is_some();
        ProjectDirs {
            base,
            root,
            is_in_git,
            allow_outside,
            is_confined: false,
            untracked: None,
            excluded: RefCell::default(),
        }
    }

    pub(crate) fn confined_to(self, checkout: Option<&Path>) -> Self {
        let Some(checkout) = checkout else { return self };
        let root = checkout.canonicalize().unwrap_or_else(|_| checkout.to_owned());
        ProjectDirs { root, allow_outside: false, is_confined: true, ..self }
    }

    fn is_hidden(&self, absolute: &Path) -> bool {
        self.is_confined && !absolute.starts_with(&self.root)
    }

    pub(crate) fn with_untracked(self, untracked: Option<&'a Untracked>) -> Self {
        ProjectDirs { untracked, ..self }
    }

    pub(crate) fn is_untracked(&self, absolute: &Path) -> bool {
        self.untracked.is_some_and(|untracked| untracked.contains(absolute))
    }

    /// Returns whether a directory entry is excluded from the upload, and records it for [`Self::take_warning`] if so.
    pub(crate) fn excludes(&self, absolute: &Path) -> bool {
        let is_untracked = self.is_untracked(absolute);
        let is_reported = is_untracked && !absolute.starts_with(self.root.join(".git"));
        self.excluded.borrow_mut().extend(is_reported.then(|| absolute.to_owned()));
        // Git's own files differ between two checkouts of one commit, which would change every build.
        is_untracked || (self.is_confined && absolute.starts_with(self.root.join(".git")))
    }

    /// Returns a warning that lists the entries excluded since the last call.
    pub(crate) fn take_warning(&self) -> Option<String> {
        let excluded = self.excluded.take();
        let name = |path: &PathBuf| path.strip_prefix(&self.base).unwrap_or(path).display().to_string();
        let names = Vec::from_iter(excluded.iter().take(MAX_LISTED_FILES).map(name)).join(", ");
        let more = if excluded.len() > MAX_LISTED_FILES { ", and others" } else { "" };
        (!excluded.is_empty()).then(|| {
            format!(
                "previews do not receive files that Git does not track: {names}{more}; pass --allow-untracked PATH \
                 to upload one"
            )
        })
    }

    /// Returns the absolute local path, with symlinks resolved if it exists.
    pub(crate) fn locate(&self, path: &str) -> PathBuf {
        let home_path = Path::new(path).strip_prefix("~").ok().and_then(|rest| Some(std::env::home_dir()?.join(rest)));
        let absolute = home_path.unwrap_or_else(|| self.base.join(path));
        absolute.canonicalize().unwrap_or_else(|_| crate::tree::normalize_lexically(&absolute))
    }

    /// Returns the `.preview` file that replaces `path`, an env file or secret file of the original deployment.
    pub(crate) fn locate_for_preview(&self, path: &str) -> Result<PathBuf, ProjectError> {
        let preview_path = format!("{path}{PREVIEW_SUFFIX}");
        let absolute = self.locate(&preview_path);
        if !self.is_hidden(&absolute) && !absolute.exists() {
            return Err(invalid(path, Problem::WithheldFromPreview { preview_path }));
        }
        self.locate_allowed(&preview_path)
    }

    /// Like [`Self::locate`], but checks that the path may be read.
    pub(crate) fn locate_allowed(&self, path: &str) -> Result<PathBuf, ProjectError> {
        let absolute = self.locate_explicit(path)?;
        if self.is_untracked(&absolute) { Err(invalid(path, Problem::Untracked)) } else { Ok(absolute) }
    }

    /// Like `locate_allowed`, for a path that the operator passed explicitly and that therefore may be untracked.
    pub(crate) fn locate_explicit(&self, path: &str) -> Result<PathBuf, ProjectError> {
        let absolute = self.locate(path);
        match absolute.metadata() {
            _ if self.is_hidden(&absolute) => {}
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

    /// Returns whether the path does not exist. A dangling symlink does not count as missing, because it may point to
    /// an unmounted disk.
    pub(crate) fn is_missing(&self, path: &str) -> bool {
        let absolute = self.locate(path);
        !self.is_hidden(&absolute)
            && absolute.symlink_metadata().is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }
}
