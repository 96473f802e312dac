//! Reads the files of a project. No other module in this crate opens a file.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use thiserror::Error;

use super::paths;

/// Maximum number of bytes to read from one file. The parsers have lower limits.
const MAX_READ_BYTES: u64 = (4 << 20) + 1;

/// The reason that a file could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    /// The file does not exist.
    #[error("no such file")]
    NotFound,
    /// The path is a directory, a device or a pipe.
    #[error("not a regular file")]
    NotAFile,
    /// Any other I/O error, with its message.
    #[error("{0}")]
    Failed(String),
}

/// Reads files for one project.
pub trait Files {
    /// Returns the content of a file.
    ///
    /// # Errors
    /// [`ReadError`] if the file cannot be read.
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError>;

    /// Returns whether the path exists.
    fn exists(&self, path: &str) -> bool;

    /// Returns whether the path is a directory.
    fn is_directory(&self, _path: &str) -> bool {
        false
    }

    /// Returns whether the file is executable.
    fn is_executable(&self, _path: &str) -> bool {
        false
    }
}

/// Files on disk, with paths relative to a root directory.
#[derive(Debug, Clone)]
pub struct Disk {
    root: PathBuf,
}

impl Disk {
    /// Creates a reader that resolves relative paths against `root`. The CLI passes the working directory (`.`).
    pub fn new(root: impl Into<PathBuf>) -> Disk {
        Disk { root: root.into() }
    }
}

impl Files for Disk {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let failed = |error: std::io::Error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => ReadError::NotFound,
            _ => ReadError::Failed(error.to_string()),
        };
        let path = self.root.join(path);
        if path == std::path::Path::new("/dev/null") {
            return Ok(Vec::new());
        }
        // Check this before opening the file, because opening a pipe blocks until there is a writer.
        if !std::fs::metadata(&path).map_err(failed)?.is_file() {
            return Err(ReadError::NotAFile);
        }
        let mut content = Vec::new();
        std::fs::File::open(&path).map_err(failed)?.take(MAX_READ_BYTES).read_to_end(&mut content).map_err(failed)?;
        Ok(from_utf16(&content).map_or(content, String::into_bytes))
    }

    fn is_directory(&self, path: &str) -> bool {
        self.root.join(path).is_dir()
    }

    fn is_executable(&self, path: &str) -> bool {
        self.root.join(path).metadata().is_ok_and(|file| file.permissions().mode() & 0o100 != 0)
    }

    fn exists(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }
}

/// Decodes a file that starts with a UTF-16 byte order mark, as written by Windows PowerShell.
fn from_utf16(content: &[u8]) -> Option<String> {
    let (bom, rest) = content.split_first_chunk::<2>()?;
    let unit = match bom {
        [0xFF, 0xFE] => u16::from_le_bytes,
        [0xFE, 0xFF] => u16::from_be_bytes,
        _ => return None,
    };
    char::decode_utf16(rest.as_chunks().0.iter().copied().map(unit)).collect::<Result<_, _>>().ok()
}

/// In-memory files for tests.
#[derive(Debug, Clone, Default)]
pub struct MapFiles {
    files: BTreeMap<String, Vec<u8>>,
}

impl MapFiles {
    /// Creates a set of files from names and contents.
    pub fn new<N: Into<String>, C: Into<Vec<u8>>>(files: impl IntoIterator<Item = (N, C)>) -> MapFiles {
        let files = files.into_iter().map(|(name, content)| (paths::normalize(&name.into()), content.into()));
        MapFiles { files: files.collect() }
    }
}

impl Files for MapFiles {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        self.files.get(&paths::normalize(path)).cloned().ok_or(ReadError::NotFound)
    }

    fn exists(&self, path: &str) -> bool {
        self.files.contains_key(&paths::normalize(path))
    }
}
