//! Defines the errors of storing, searching and purging logs, and converts them to user errors.

use std::io;

use jaco_types::{ErrorCode, UserError};
use tokio::task::JoinError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error("a search is limited to {bytes} bytes of text and {fields} fields")]
    SearchTooLarge { bytes: usize, fields: usize },
    #[error("invalid regular expression: {0}")]
    InvalidExpression(String),
    #[error("the regular expression is too large; use smaller repetition counts, and [0-9a-z] instead of \\w")]
    ExpressionTooLarge,
    #[error("specify either a text to purge or all lines")]
    AmbiguousPurge,
    #[error("the text to purge has more than {limit} lines; purge it in several parts")]
    TooManyTexts { limit: usize },
    #[error("a text shorter than {min} bytes could match unrelated lines; specify more of the line")]
    TextTooShort { min: usize },
    #[error("cannot decode the log lines copied from another node")]
    UnreadableCopy,
    #[error("the node is not responding")]
    NodeUnresponsive,
    #[error("Docker cannot read the container's log file")]
    CorruptEngineLog,
    #[error("not enough disk space for logs in the data directory; free up space")]
    DiskFull,
    #[error("cannot access `logs` in the data directory: {0}")]
    Io(io::Error),
    #[error("a log reader failed")]
    ReaderFailed(JoinError),
    #[error("the log search failed")]
    SearchAborted,
}

impl From<io::Error> for LogError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => LogError::DiskFull,
            _ => LogError::Io(error),
        }
    }
}

impl From<LogError> for UserError {
    fn from(error: LogError) -> Self {
        let text = error.to_string();
        match error {
            LogError::SearchTooLarge { .. }
            | LogError::InvalidExpression(_)
            | LogError::ExpressionTooLarge
            | LogError::AmbiguousPurge
            | LogError::TooManyTexts { .. }
            | LogError::TextTooShort { .. }
            | LogError::UnreadableCopy => UserError::new(ErrorCode::ValidationFailed, text),
            LogError::NodeUnresponsive => UserError::new(ErrorCode::Unreachable, text),
            LogError::CorruptEngineLog => UserError::new(ErrorCode::DockerError, text),
            LogError::DiskFull => UserError::new(ErrorCode::DiskFull, text),
            LogError::Io(_) => UserError::new(ErrorCode::Internal, text),
            LogError::ReaderFailed(cause) => UserError::internal(text, cause),
            LogError::SearchAborted => UserError::internal(text, "the search task exited unexpectedly"),
        }
    }
}
