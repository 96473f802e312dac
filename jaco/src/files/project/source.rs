//! Reads the files of a project from the disk, with a generated `jaco.yaml` in place of a missing or renamed one.

use jaco_manifest::{Disk, Files, ReadError};

/// The disk, and at most one generated file.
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
    /// The disk, on which the file at `path` seems to have this text.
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
