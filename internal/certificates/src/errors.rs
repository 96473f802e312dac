//! Makes the errors that commands and jobs have in common.

use jaco_types::{ErrorCode, UserError};

pub(crate) fn invalid(text: impl std::fmt::Display) -> UserError {
    UserError::new(ErrorCode::ValidationFailed, text.to_string())
}

pub(crate) fn key_error(reason: impl std::fmt::Display) -> UserError {
    UserError::internal("a key cannot be made, sealed or opened on this node", reason)
}
