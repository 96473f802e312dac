//! Defines the errors of backups, restore tests and prunes on the leader.

use std::io;
use std::path::PathBuf;

use jaco_types::{DeploymentName, ErrorCode, UserError};

/// An error that prevented a task from starting or finishing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskError {
    #[error("the cluster is choosing a leader; try again")]
    NoLeader,
    #[error("it was cut off, as the leader has changed or its daemon has ended")]
    CutOff,
    #[error("the leader does not know this task")]
    Unknown,
    #[error("a backup, a drill or a prune is running; try again when `jaco backup status` shows its end")]
    AnotherRuns,
    #[error("backups are paused; if no other cluster writes to the repository, run `jaco backup resume`")]
    Paused,
    #[error("it was cancelled")]
    Cancelled,
    #[error("it was cancelled by `jaco backup pause`")]
    CancelledByPause,
    #[error("{}: {cause}", .folder.display())]
    WorkFolder { folder: PathBuf, cause: io::Error },
}

impl From<TaskError> for UserError {
    fn from(error: TaskError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            TaskError::NoLeader | TaskError::CutOff => coded(ErrorCode::NoLeader),
            TaskError::Unknown => coded(ErrorCode::VersionIncompatible),
            TaskError::AnotherRuns | TaskError::Paused | TaskError::Cancelled | TaskError::CancelledByPause => {
                coded(ErrorCode::Conflict)
            }
            TaskError::WorkFolder { .. } => coded(ErrorCode::CopyFailed),
        }
    }
}

/// An error that reports a missing or partial backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    /// Contains the item that was omitted from the cluster files, and the reason.
    #[error("it lacks {0}")]
    StoreLacks(String),
    #[error("on {host}: {name} is gone; `jaco backup restore --missing` brings it back")]
    VolumeGone { name: String, host: String },
    #[error("the repository has no backup yet; `jaco backup now` makes one")]
    NoneYet,
    #[error("the repository {repository} has no backup of the cluster with this recovery key")]
    NoneOfCluster { repository: String },
    #[error("the oldest backup is of {oldest}; choose a later time")]
    AllLater { oldest: String },
    #[error("the newest backup of {name}, of {time}, lacks a volume; `jaco backup status` says why")]
    LacksVolume { name: DeploymentName, time: String },
    #[error("the newest backup lacks an image; `jaco backup status` says why")]
    LacksImage,
    #[error("the repository does not list the backup that it has just taken")]
    NotListed,
    #[error("the list of restic's snapshots cannot be read: {0}")]
    UnreadableList(serde_json::Error),
    #[error(
        "restic could not list every snapshot ({cause}), and no backup is deleted until it can. Try again; if \
         `restic check` reports a damaged file in snapshots/, move that out of the repository"
    )]
    IncompleteList { cause: String },
}

impl From<BackupError> for UserError {
    fn from(error: BackupError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            BackupError::StoreLacks(_) => coded(ErrorCode::CopyFailed),
            BackupError::IncompleteList { .. } => coded(ErrorCode::RepositoryUnavailable).with("reason", "incomplete"),
            BackupError::VolumeGone { .. } => coded(ErrorCode::DataMissing),
            BackupError::NoneYet | BackupError::NoneOfCluster { .. } | BackupError::AllLater { .. } => {
                coded(ErrorCode::BackupNotFound)
            }
            BackupError::LacksVolume { .. }
            | BackupError::LacksImage
            | BackupError::NotListed
            | BackupError::UnreadableList(_) => coded(ErrorCode::BackupIncompatible),
        }
    }
}
