//! Defines the errors of finding a backup at a path.

use std::io;
use std::path::PathBuf;

use jaco_types::{ErrorCode, UserError};

use crate::names::{PREFIX, STATE};

/// An error in finding a backup in a directory.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FindError {
    /// The directory cannot be listed. The error includes its path.
    #[error(transparent)]
    Unreadable(io::Error),
    /// The directory is not a backup set and contains none.
    #[error("no backup found in {}: it contains neither {STATE} nor a {PREFIX}<time> directory", .0.display())]
    NoBackup(PathBuf),
}

impl From<FindError> for UserError {
    fn from(error: FindError) -> Self {
        UserError::new(ErrorCode::ValidationFailed, error.to_string())
    }
}
