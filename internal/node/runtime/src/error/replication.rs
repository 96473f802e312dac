//! Defines the errors of this node's work on replicated volumes.

use std::io;

use jaco_types::{ErrorCode, UserError, size_text};

#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicationError {
    #[error("this runtime cannot store replicated volumes")]
    NoStorage,
    #[error(transparent)]
    Storage(io::Error),
    #[error("the replication helper did not respond in time")]
    Timeout,
    #[error("the volume's record changed meanwhile")]
    Changed,
    #[error("the replicated volume {0} is not available on this node at the moment; see `jaco status`")]
    Unavailable(String),
    #[error(
        "this node has another Docker volume named {0}; save its data if you need it, and delete it with `docker \
         volume rm {0}`"
    )]
    NameTaken(String),
    #[error("container {0} still uses the volume; if JACO did not start it, remove it")]
    InUse(String),
    #[error("the data needs {}, but only {} is available; {advice}", size_text(*needed), size_text(*available))]
    TooLarge { needed: u64, available: u64, advice: &'static str },
}

impl From<ReplicationError> for UserError {
    fn from(error: ReplicationError) -> Self {
        let code = match error {
            ReplicationError::NoStorage | ReplicationError::Storage(_) | ReplicationError::Timeout => {
                ErrorCode::CopyFailed
            }
            ReplicationError::Changed
            | ReplicationError::Unavailable(_)
            | ReplicationError::NameTaken(_)
            | ReplicationError::InUse(_) => ErrorCode::Conflict,
            ReplicationError::TooLarge { .. } => ErrorCode::DiskFull,
        };
        UserError::new(code, error.to_string())
    }
}
