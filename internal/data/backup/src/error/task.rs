//! Defines the errors of backups, restore tests and prunes on the leader.

use std::io;
use std::path::PathBuf;

use jaco_types::{DeploymentName, ErrorCode, UserError};

/// An error that prevented a task from starting or finishing.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskError {
    #[error("the cluster is electing a leader; try again")]
    NoLeader,
    #[error("interrupted because the leader changed or its daemon exited")]
    Interrupted,
    #[error("the leader does not support this task")]
    Unknown,
    #[error(
        "a backup, restore test, prune or key rotation is running; check `jaco backup status`, and try again once it \
         has finished"
    )]
    AlreadyRunning,
    #[error("backups are paused; if no other cluster writes to the repository, run `jaco backup resume`")]
    Paused,
    #[error("the task was canceled")]
    Cancelled,
    #[error("the task was canceled by `jaco backup pause`")]
    CancelledByPause,
    #[error("{}: {cause}", .dir.display())]
    WorkDir { dir: PathBuf, cause: io::Error },
}

impl From<TaskError> for UserError {
    fn from(error: TaskError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            TaskError::NoLeader | TaskError::Interrupted => coded(ErrorCode::NoLeader),
            TaskError::Unknown => coded(ErrorCode::VersionIncompatible),
            TaskError::AlreadyRunning | TaskError::Paused | TaskError::Cancelled | TaskError::CancelledByPause => {
                coded(ErrorCode::Conflict)
            }
            TaskError::WorkDir { .. } => coded(ErrorCode::CopyFailed),
        }
    }
}

/// An error that reports a missing or partial backup.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BackupError {
    /// Contains the item that could not be saved with the cluster state, such as an image, and the reason.
    #[error("the backup is missing {0}")]
    ItemOmitted(String),
    #[error("on {host}: {name} is missing; restore it with `jaco backup restore --missing`")]
    VolumeMissing { name: String, host: String },
    #[error("the repository contains no backups yet; create one with `jaco backup now`")]
    NoBackups,
    #[error(
        "repository {repository} contains no backup of the cluster that has this recovery key; if the key was rotated \
         after the last backup, use the previous one"
    )]
    NoBackupsOfCluster { repository: String },
    #[error(
        "the backup of {time} needs recovery key {needed}, not {given}; use that key, or choose a backup with --at"
    )]
    NeedsOtherKey { time: String, needed: String, given: String },
    #[error("the oldest backup is from {oldest}; choose a later time")]
    BeforeOldestBackup { oldest: String },
    #[error("the newest backup of {name}, from {time}, is missing a volume; see `jaco backup status` for the reason")]
    LacksVolume { name: DeploymentName, time: String },
    #[error("the newest backup is missing an image; see `jaco backup status` for the reason")]
    LacksImage,
    #[error("the repository does not list the backup that was just uploaded")]
    NotListed,
    #[error("cannot parse restic's snapshot list: {0}")]
    UnreadableList(serde_json::Error),
    #[error(
        "restic could not list all snapshots ({cause}); no backups are deleted until it can. Try again; if `restic \
         check` reports a damaged file in snapshots/, move that file out of the repository"
    )]
    IncompleteList { cause: String },
}

impl From<BackupError> for UserError {
    fn from(error: BackupError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            BackupError::ItemOmitted(_) => coded(ErrorCode::CopyFailed),
            BackupError::IncompleteList { .. } => coded(ErrorCode::RepositoryUnavailable).with("reason", "incomplete"),
            BackupError::VolumeMissing { .. } => coded(ErrorCode::DataMissing),
            BackupError::NeedsOtherKey { .. } => coded(ErrorCode::ValidationFailed).with("field", "recovery-key-file"),
            BackupError::NoBackups
            | BackupError::NoBackupsOfCluster { .. }
            | BackupError::BeforeOldestBackup { .. } => coded(ErrorCode::BackupNotFound),
            BackupError::LacksVolume { .. }
            | BackupError::LacksImage
            | BackupError::NotListed
            | BackupError::UnreadableList(_) => coded(ErrorCode::BackupIncompatible),
        }
    }
}
