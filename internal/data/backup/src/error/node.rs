//! Defines the errors of a node that cannot run its part of a task or restore, or the processes that it needs.

use std::io;
use std::path::PathBuf;

use jaco_types::{ErrorCode, NodeMark, UserError, size_text};

/// An error in one node's part. The coordinator prefixes the message with that node's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PartError {
    #[error(
        "the node is down, or has left the cluster; if it is dead, `jaco backup restore --node {host}` replaces its \
         data"
    )]
    NodeLost { host: String },
    #[error("the connection to the node has ended")]
    ConnectionEnded,
    /// The command stream ended early, or a command arrived out of sequence.
    #[error("the node that leads this work has given it up")]
    GivenUp,
    #[error("a restore is running; run `jaco backup prune` after it")]
    RestoreRuns,
    #[error("its nodes were not free of jobs at the same time; choose a quieter time with `jaco backup configure`")]
    NeverFreeOfJobs,
    #[error("{}", NodeMark::why_data_waits(.host))]
    DataWaits { host: String },
    #[error("{name} has just left the node; try again")]
    VolumeLeft { name: String },
    #[error("one restore takes at most {most} volumes of a node; name them one by one")]
    TooManyVolumes { most: usize },
    #[error(
        "the restore needs {} there, and {} are free; make room",
        size_text(*.needed_bytes),
        size_text(*.free_bytes)
    )]
    NoRoom { needed_bytes: u64, free_bytes: u64 },
}

impl From<PartError> for UserError {
    fn from(error: PartError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            PartError::NodeLost { .. } | PartError::DataWaits { .. } => coded(ErrorCode::DataMissing),
            PartError::ConnectionEnded | PartError::GivenUp => coded(ErrorCode::Unreachable),
            PartError::RestoreRuns | PartError::NeverFreeOfJobs | PartError::VolumeLeft { .. } => {
                coded(ErrorCode::Conflict)
            }
            PartError::TooManyVolumes { .. } => coded(ErrorCode::RequestTooLarge),
            PartError::NoRoom { needed_bytes, free_bytes } => {
                coded(ErrorCode::DiskFull).with("needed_bytes", needed_bytes).with("free_bytes", free_bytes)
            }
        }
    }
}

/// An error that prevented restic or the SFTP server from completing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProgramError {
    #[error("{name} is not installed; install it, such as with `apt-get install {package}`")]
    NotInstalled { name: String, package: String },
    #[error("{} is not restic {major}.{minor} or newer; put a newer one into /usr/local/bin", .path.display())]
    ResticTooOld { path: PathBuf, major: u32, minor: u32 },
    #[error("the helper that runs restic has ended: {0}")]
    HelperEnded(String),
    #[error("the store of the backup: {0}")]
    StoreNotWritten(io::Error),
    #[error("the call names no directory")]
    NoDirectory,
    #[error("the caller has gone")]
    CallerGone,
    #[error("the SFTP server for {directory} has failed; see whether its disk works")]
    SftpServer { directory: String },
}

impl From<ProgramError> for UserError {
    fn from(error: ProgramError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            ProgramError::NotInstalled { .. } | ProgramError::ResticTooOld { .. } => {
                coded(ErrorCode::RepositoryUnavailable).with("reason", "no_program")
            }
            ProgramError::HelperEnded(_) | ProgramError::StoreNotWritten(_) => coded(ErrorCode::CopyFailed),
            ProgramError::NoDirectory | ProgramError::CallerGone => coded(ErrorCode::Unreachable),
            ProgramError::SftpServer { .. } => coded(ErrorCode::RepositoryUnavailable),
        }
    }
}
