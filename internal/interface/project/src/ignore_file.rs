//! Reads ignore files, within limits. Each pattern costs memory, and time for every file that is matched against it.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

pub(crate) const MAX_IGNORE_BYTES: u64 = 1 << 20;
pub(crate) const MAX_IGNORE_LINES: usize = 10_000;

/// Returns `None` if there is no such regular file, and fails with [`io::ErrorKind::FileTooLarge`] above the limits.
pub(crate) fn read(path: &Path) -> io::Result<Option<String>> {
    if !path.is_file() {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_IGNORE_BYTES + 1).read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    if bytes.len() as u64 > MAX_IGNORE_BYTES || text.lines().count() > MAX_IGNORE_LINES {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    Ok(Some(text.into_owned()))
}
