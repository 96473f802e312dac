//! Defines the errors of storing, searching and purging logs, and converts them to user errors.

use std::io;

use jaco_types::{ErrorCode, UserError};
use tokio::task::JoinError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    #[error("a search takes a text of {bytes} bytes and {fields} fields at most")]
    SearchTooLarge { bytes: usize, fields: usize },
    #[error("the regular expression cannot be used: {0}")]
    InvalidExpression(String),
    #[error(
        "the regular expression cannot be used: it is too large; \
         use smaller counts, and [0-9a-z] in the place of \\w"
    )]
    ExpressionTooLarge,
    #[error("name either a text to remove, or all lines")]
    UnclearPurge,
    #[error("the text has more than {limit} lines; purge it in parts")]
    TooManyTexts { limit: usize },
    #[error("a text of fewer than {least} bytes would match by chance; give more of the line")]
    TextTooShort { least: usize },
    #[error("the copy of a log cannot be read")]
    UnreadableCopy,
    #[error("it does not answer")]
    SilentNode,
    #[error("the engine cannot read its log file")]
    DamagedEngineLog,
    #[error("the disk of the data directory has no room for logs; free some")]
    NoRoom,
    #[error("the folder `logs` of the data directory cannot be used: {0}")]
    Io(io::Error),
    #[error("the reader of a log has failed")]
    ReaderFailed(JoinError),
    #[error("the search has failed")]
    SearchEnded,
}

impl From<io::Error> for LogError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => LogError::NoRoom,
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
            | LogError::UnclearPurge
            | LogError::TooManyTexts { .. }
            | LogError::TextTooShort { .. }
            | LogError::UnreadableCopy => UserError::new(ErrorCode::ValidationFailed, text),
            LogError::SilentNode => UserError::new(ErrorCode::Unreachable, text),
            LogError::DamagedEngineLog => UserError::new(ErrorCode::DockerError, text),
            LogError::NoRoom => UserError::new(ErrorCode::DiskFull, text),
            LogError::Io(_) => UserError::new(ErrorCode::Internal, text),
            LogError::ReaderFailed(cause) => UserError::internal(text, cause),
            LogError::SearchEnded => UserError::internal(text, "its task has ended"),
        }
    }
}
