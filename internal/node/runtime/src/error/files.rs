//! Defines the errors of project files, secrets, state files and helper containers.

use std::io;
use std::num::TryFromIntError;

use jaco_types::{ErrorCode, PERMANENT_DETAIL, UserError};

/// Why a replica's files or a state file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    #[error(transparent)]
    Io(io::Error),
    /// The task that reads or writes a state file did not complete.
    #[error(transparent)]
    Task(tokio::task::JoinError),
    /// A state file that is sent to or received from another node cannot be encoded or decoded.
    #[error(transparent)]
    StateFile(serde_json::Error),
    /// The encrypted parts of a revision cannot be decrypted. Contains the reason from the [`crate::SpecDecryptor`].
    #[error("{0}")]
    Decryption(String),
    #[error("project files are unavailable: this runtime has no blob store")]
    NoBlobStore,
    #[error("{path} is not a regular file on this node")]
    NotRegularFile { path: String },
    #[error(
        "the volume for {path} already contains data, which --copy-data does not replace; apply with `--empty-data \
         {path}` to keep using that data, or run `jaco delete` and `jaco volume remove` first"
    )]
    ExistingData { path: String },
    #[error("volume {volume} has not been fully copied to this node yet")]
    TransferIncomplete { volume: String },
    #[error("volume {volume} was moved, and the service has no replica on this node")]
    MovedAway { volume: String },
}

impl From<FileError> for UserError {
    fn from(error: FileError) -> Self {
        let user_error = UserError::new(ErrorCode::CopyFailed, error.to_string());
        let is_permanent = matches!(error, FileError::ExistingData { .. });
        if is_permanent { user_error.with(PERMANENT_DETAIL, true) } else { user_error }
    }
}

/// Why a replica's secrets cannot be written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SecretError {
    #[error("the replica's secrets and configs exceed the total limit of 2 MiB; mount fewer of them")]
    TooLarge,
    #[error("cannot write secrets: less than a quarter of /run would be free; free up space in /run")]
    NoSpace,
    #[error("secret {name} was removed; recreate it with `jaco secret set {name}`")]
    Removed { name: String },
    #[error("cannot decrypt {name} on this node")]
    Decryption { name: String },
}

impl From<SecretError> for UserError {
    fn from(error: SecretError) -> Self {
        let code = match error {
            SecretError::TooLarge | SecretError::Decryption { .. } => ErrorCode::CopyFailed,
            SecretError::NoSpace => ErrorCode::DiskFull,
            SecretError::Removed { .. } => ErrorCode::SecretNotFound,
        };
        UserError::new(code, error.to_string())
    }
}

/// Why a request to a helper container failed. Messages from the helper are truncated.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HelperError {
    #[error("the helper container exited: {0}")]
    InputClosed(io::Error),
    /// The helper wrote to standard error.
    #[error("the helper container exited: {:.300}", String::from_utf8_lossy(.0).trim())]
    Stderr(bytes::Bytes),
    #[error("the helper container exited: it was killed or ran out of memory")]
    Killed,
    /// A request cannot be encoded, or a reply cannot be decoded.
    #[error(transparent)]
    Encoding(serde_json::Error),
    #[error(transparent)]
    RequestTooLong(TryFromIntError),
    #[error("the directory has too many files; exclude some in .jacoignore")]
    ReplyTooLong,
    /// The helper reported that the operation failed.
    #[error("{message:.500}")]
    Failed { message: String, is_disk_full: bool },
}

impl From<HelperError> for UserError {
    fn from(error: HelperError) -> Self {
        let is_disk_full = matches!(error, HelperError::Failed { is_disk_full: true, .. });
        UserError::new(if is_disk_full { ErrorCode::DiskFull } else { ErrorCode::CopyFailed }, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_existing_data_is_a_permanent_error() {
        let is_permanent = |error: FileError| UserError::from(error).details.contains_key(PERMANENT_DETAIL);
        assert!(is_permanent(FileError::ExistingData { path: "./db".to_owned() }));
        assert!(!is_permanent(FileError::TransferIncomplete { volume: "db".to_owned() }));
    }

    #[test]
    fn helper_messages_are_truncated_and_a_full_disk_has_its_own_code() {
        let long = "x".repeat(1000);
        let stderr_error = UserError::from(HelperError::Stderr(format!("\n{long}").into()));
        assert_eq!(stderr_error.message, format!("the helper container exited: {}", &long[..300]));
        for (is_disk_full, code) in [(true, ErrorCode::DiskFull), (false, ErrorCode::CopyFailed)] {
            let failure = UserError::from(HelperError::Failed { message: long.clone(), is_disk_full });
            assert_eq!((failure.code, failure.message.len()), (code, 500));
        }
    }
}
