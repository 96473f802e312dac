//! Reads project files from disk, substituting a generated `jaco.yaml` if it is missing or the deployment is renamed.

use std::path::{Path, PathBuf};

use jaco_manifest::{Disk, Files, ReadError};

/// The file system, overlaid with at most one generated file.
#[derive(Debug, Default)]
pub struct Source {
    generated: Option<Generated>,
    /// The directory outside which no file exists, for an untrusted project.
    boundary: Option<PathBuf>,
}

#[derive(Debug)]
struct Generated {
    path: String,
    text: String,
}

impl Source {
    /// Returns the file system, or only this directory of it.
    pub(super) fn within(boundary: Option<&Path>) -> Self {
        let resolve = |directory: &Path| directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
        Source { generated: None, boundary: boundary.map(resolve) }
    }

    /// Returns a source in which the file at `path` has this text.
    pub(super) fn with_file(&self, path: &str, text: String) -> Self {
        Source { generated: Some(Generated { path: path.to_owned(), text }), boundary: self.boundary.clone() }
    }

    /// Judges a missing file by its nearest existing directory, so that errors do not reveal which files exist.
    fn is_outside(&self, path: &str) -> bool {
        let Some(boundary) = self.boundary.as_ref().filter(|_| path != "/dev/null") else { return false };
        let real = Path::new(".").join(path).ancestors().find_map(|existing| existing.canonicalize().ok());
        real.is_none_or(|real| !real.starts_with(boundary))
    }

    fn text(&self, path: &str) -> Option<&str> {
        self.generated.as_ref().filter(|file| file.path == path).map(|file| file.text.as_str())
    }
}

impl Files for Source {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        match self.text(path) {
            Some(text) => Ok(text.into()),
            None if self.is_outside(path) => Err(ReadError::Failed("the path is outside the repository".to_owned())),
            None => Disk::new(".").read(path),
        }
    }

    fn exists(&self, path: &str) -> bool {
        self.text(path).is_some() || (!self.is_outside(path) && Disk::new(".").exists(path))
    }

    fn is_directory(&self, path: &str) -> bool {
        !self.is_outside(path) && Disk::new(".").is_directory(path)
    }

    fn is_executable(&self, path: &str) -> bool {
        !self.is_outside(path) && Disk::new(".").is_executable(path)
    }
}
