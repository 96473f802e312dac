//! Defines the errors that occur on a node during its part of a backup or restore, including failures of restic and the
//! SFTP server.

use std::io;
use std::path::PathBuf;

use jaco_types::{ErrorCode, NodeMark, UserError, size_text};

/// An error in the work that one node does for a backup or restore (its *part*). The coordinator prefixes the message
/// with that node's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PartError {
    #[error(
        "the node is down or has left the cluster; if it is permanently lost, restore its data with `jaco backup \
         restore --node {host}`"
    )]
    NodeLost { host: String },
    #[error("the connection to the node was closed")]
    ConnectionClosed,
    /// The command stream ended early, or a command arrived out of sequence.
    #[error("the coordinating node aborted the operation")]
    Aborted,
    #[error("a restore is running; run `jaco backup prune` after it finishes")]
    RestoreRunning,
    #[error(
        "the backup timed out waiting for jobs to finish on all of the deployment's nodes; use `jaco backup configure` \
         to schedule it for a time when no jobs run"
    )]
    NeverFreeOfJobs,
    #[error("{}", NodeMark::data_waits_message(.host))]
    DataAwaitsAcceptance { host: String },
    #[error("{name} was just moved off the node; try again")]
    VolumeMoved { name: String },
    #[error("a restore can include at most {max} volumes per node; restore them one at a time")]
    TooManyVolumes { max: usize },
    #[error(
        "the restore needs {} of disk space, but only {} is available; free up space",
        size_text(*.needed_bytes),
        size_text(*.free_bytes)
    )]
    InsufficientSpace { needed_bytes: u64, free_bytes: u64 },
    #[error(
        "a worker's volumes pass through a manager's disk, which needs {} but has only {} free; free up disk space on \
         the leader, or for a restore, on the node that you are connected to",
        size_text(*.needed_bytes),
        size_text(*.free_bytes)
    )]
    NoSpaceToRelay { needed_bytes: u64, free_bytes: u64 },
}

impl From<PartError> for UserError {
    fn from(error: PartError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            PartError::NodeLost { .. } | PartError::DataAwaitsAcceptance { .. } => coded(ErrorCode::DataMissing),
            PartError::ConnectionClosed | PartError::Aborted => coded(ErrorCode::Unreachable),
            PartError::RestoreRunning | PartError::NeverFreeOfJobs | PartError::VolumeMoved { .. } => {
                coded(ErrorCode::Conflict)
            }
            PartError::TooManyVolumes { .. } => coded(ErrorCode::RequestTooLarge),
            PartError::InsufficientSpace { needed_bytes, free_bytes }
            | PartError::NoSpaceToRelay { needed_bytes, free_bytes } => {
                coded(ErrorCode::DiskFull).with("needed_bytes", needed_bytes).with("free_bytes", free_bytes)
            }
        }
    }
}

/// An error that prevented restic or the SFTP server from completing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProcessError {
    #[error("{name} is not installed; install it, for example with `apt-get install {package}`")]
    NotInstalled { name: String, package: String },
    #[error("{} is not restic {major}.{minor} or newer; install a newer version in /usr/local/bin", .path.display())]
    ResticTooOld { path: PathBuf, major: u32, minor: u32 },
    #[error("the restic helper exited: {0}")]
    HelperExited(String),
    #[error("cannot write the cluster state from the backup: {0}")]
    StoreNotWritten(io::Error),
    #[error("the SFTP tunnel request does not specify a repository directory")]
    NoDirectory,
    #[error("the client disconnected")]
    ClientDisconnected,
    #[error("the SFTP server for {directory} failed; check the disk that contains it")]
    SftpServer { directory: String },
}

impl From<ProcessError> for UserError {
    fn from(error: ProcessError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            ProcessError::NotInstalled { .. } | ProcessError::ResticTooOld { .. } => {
                coded(ErrorCode::RepositoryUnavailable).with("reason", "no_program")
            }
            ProcessError::HelperExited(_) | ProcessError::StoreNotWritten(_) => coded(ErrorCode::CopyFailed),
            ProcessError::NoDirectory | ProcessError::ClientDisconnected => coded(ErrorCode::Unreachable),
            ProcessError::SftpServer { .. } => coded(ErrorCode::RepositoryUnavailable),
        }
    }
}
