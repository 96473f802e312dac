//! Defines the errors of commands and forwarded connections, and maps each to an error code.

use jaco_types::{ErrorCode, UserError};

use crate::engine::EngineError;

/// Failures that need more explanation than Docker's own message.
#[derive(Debug, thiserror::Error)]
pub(super) enum InteractiveError {
    /// Docker has no call to cancel an exec.
    #[error("{0}; the command may still start or be running")]
    StartTimedOut(EngineError),
    #[error(
        "replica {replica} currently has no IP address of its own; if it uses `network_mode`, specify the service \
         whose network it shares"
    )]
    NoAddress { replica: String },
    #[error("connection to container port {port} failed: {error}")]
    Connection { port: u16, error: std::io::Error },
}

impl From<InteractiveError> for UserError {
    fn from(error: InteractiveError) -> Self {
        let code = match error {
            InteractiveError::StartTimedOut(_) | InteractiveError::Connection { .. } => ErrorCode::DockerError,
            InteractiveError::NoAddress { .. } => ErrorCode::Conflict,
        };
        UserError::new(code, error.to_string())
    }
}
