//! Checks the files of this machine that a copy writes, and reports their errors.

use std::io;
use std::path::Path;

use jaco_types::{ErrorCode, UserError};

/// The error for a file of this machine.
pub fn local(error: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::CopyFailed, error.to_string())
}

/// A finished copy is renamed into place, which must not replace something like `/dev/null` or `/dev/stdout`.
pub fn check_replaceable(path: &Path) -> io::Result<()> {
    let is_in_dev = path.parent() == Some("/dev".as_ref());
    let is_special = || path.metadata().is_ok_and(|found| !found.is_file() && !found.is_dir());
    if is_in_dev || is_special() {
        return Err(io::Error::other("it is no regular file"));
    }
    Ok(())
}
