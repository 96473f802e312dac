//! Checks the local files that a copy writes, and reports their errors.

use std::io;
use std::path::Path;

use jaco_types::{ErrorCode, UserError};

/// Converts a local file error into a user error.
pub fn local_error(error: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::CopyFailed, error.to_string())
}

/// Checks that the path can be replaced. A finished copy is renamed into place, which must not replace a special file
/// such as `/dev/null` or `/dev/stdout`.
pub fn check_replaceable(path: &Path) -> io::Result<()> {
    let is_in_dev = path.parent() == Some("/dev".as_ref());
    let is_special = || path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
    if is_in_dev || is_special() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok(())
}
