//! Reads project files from disk, substituting a generated `jaco.yaml` if it is missing or the deployment is renamed.

use jaco_manifest::{Disk, Files, ReadError};

/// The file system, overlaid with at most one generated file.
#[derive(Debug, Default)]
pub struct Source {
    generated: Option<Generated>,
}

#[derive(Debug)]
struct Generated {
    path: String,
    text: String,
}

impl Source {
    /// Returns a source in which the file at `path` has this text.
    pub(super) fn with_file(path: &str, text: String) -> Self {
        Source { generated: Some(Generated { path: path.to_owned(), text }) }
    }

    fn text(&self, path: &str) -> Option<&str> {
        self.generated.as_ref().filter(|file| file.path == path).map(|file| file.text.as_str())
    }
}

impl Files for Source {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        match self.text(path) {
            Some(text) => Ok(text.into()),
            None => Disk::new(".").read(path),
        }
    }

    fn exists(&self, path: &str) -> bool {
        self.text(path).is_some() || Disk::new(".").exists(path)
    }

    fn is_directory(&self, path: &str) -> bool {
        Disk::new(".").is_directory(path)
    }

    fn is_executable(&self, path: &str) -> bool {
        Disk::new(".").is_executable(path)
    }
}
