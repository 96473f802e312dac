//! Tells apart the ways in which a call to the engine fails.

use jaco_types::{ErrorCode, UserError};

/// Why a call to the engine failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// The engine did not answer on its socket, or the connection broke.
    #[error("the container engine at {socket} cannot be reached: {reason}")]
    Unreachable {
        /// Path of the socket.
        socket: String,
        /// Cause, as the system reports it.
        reason: String,
    },
    /// The engine did not answer in time.
    #[error("the container engine did not finish \"{operation}\" within {seconds} s")]
    Timeout {
        /// The call.
        operation: String,
        /// Its time limit, seconds.
        seconds: u64,
    },
    /// The object does not exist.
    #[error("{message}")]
    NotFound {
        /// The engine's message.
        message: String,
    },
    /// The state of the object does not allow the call, or its name is taken.
    #[error("{message}")]
    Conflict {
        /// The engine's message.
        message: String,
    },
    /// The engine refused the call, or failed at it.
    #[error("{message}")]
    Refused {
        /// HTTP status, 0 when the error came inside a stream.
        status: u16,
        /// The engine's message.
        message: String,
    },
    /// The engine's answer could not be understood.
    #[error("the container engine's answer to \"{operation}\" cannot be understood: {reason}")]
    Invalid {
        /// The call.
        operation: String,
        /// What is wrong with the answer.
        reason: String,
    },
}

impl EngineError {
    /// Whether the engine itself is away, and did not only refuse this call.
    pub fn is_unreachable(&self) -> bool {
        matches!(self, EngineError::Unreachable { .. })
    }

    /// Whether the engine refused a network because its range overlaps another network's.
    pub fn is_overlap(&self) -> bool {
        match self {
            EngineError::Refused { message, .. } | EngineError::Conflict { message } => message.contains("overlap"),
            EngineError::Unreachable { .. }
            | EngineError::Timeout { .. }
            | EngineError::NotFound { .. }
            | EngineError::Invalid { .. } => false,
        }
    }

    /// Whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, EngineError::NotFound { .. })
    }
}

impl From<EngineError> for UserError {
    fn from(error: EngineError) -> Self {
        UserError::new(ErrorCode::DockerError, error.to_string())
    }
}
