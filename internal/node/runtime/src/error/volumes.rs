//! Defines the errors of volume commands, and the reasons why a container must not start on a volume.

use std::time::Duration;

use jaco_types::{ErrorCode, NodeMark, PERMANENT_DETAIL, ReplicaId, UserError};

/// Why an operator's volume command is rejected or aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("the node has no volume {volume} that belongs to this cluster; see `jaco volume list`")]
    NotFound { volume: String },
    #[error("volume {volume} is in use by a backup or another command; wait for it to finish")]
    Busy { volume: String },
    #[error("no service mounts volume {volume}")]
    NotInSpec { volume: String },
    #[error("volume {volume} is mounted by replica {replica}; stop or delete its service first")]
    Mounted { volume: String, replica: ReplicaId },
    /// The destination of a move already has data under that name.
    #[error(
        "volume {volume} on the destination node already contains data that may exist nowhere else; move to another \
         node, or save the data with `jaco volume backup` and run `jaco volume remove {volume} --node {host}`"
    )]
    ExistingData { volume: String, host: String },
    #[error(
        "{task} did not finish within {} hours, so nothing was stopped or copied; try again \
         when that job or `jaco run` has finished", limit.as_secs() / 3600
    )]
    TaskStillRunning { task: String, limit: Duration },
    #[error(
        "a container that mounts the volume is still starting or stopping after {} s; check its state with `jaco \
         status`",
        limit.as_secs()
    )]
    NotSettled { limit: Duration },
    #[error("a container that mounts the volume did not stop within {} s; check its state with `jaco status`", limit.as_secs())]
    NotStopped { limit: Duration },
    #[error("the backup needs the name {name} for its staging copy, but another volume uses it; rename that volume")]
    StagingNameTaken { name: String },
    #[error("not enough disk space for the copy: the node has {} MiB free, but {} MiB are required", free_bytes >> 20, needed_bytes.div_ceil(1 << 20))]
    NoSpace { needed_bytes: u64, free_bytes: u64 },
    #[error("compose project {project} has no volume {volume} on this node")]
    NotInComposeProject { project: String, volume: String },
    #[error(
        "volume {volume} is in use by the running container {container}, so a copy would be inconsistent; run \
         `docker compose stop` first"
    )]
    ComposeRunning { volume: String, container: String },
    #[error("a container used volume {volume} during the copy; try again")]
    UsedDuringCopy { volume: String },
    /// The destination of an import from Compose has already been used.
    #[error("volume {volume} already contains data; to delete it, run `jaco volume remove {volume}`")]
    AlreadyWritten { volume: String },
}

impl From<VolumeError> for UserError {
    fn from(error: VolumeError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match error {
            VolumeError::NotFound { .. } | VolumeError::NotInComposeProject { .. } => {
                with_code(ErrorCode::VolumeNotFound)
            }
            VolumeError::NoSpace { needed_bytes, free_bytes } => {
                with_code(ErrorCode::DiskFull).with("needed_bytes", needed_bytes).with("free_bytes", free_bytes)
            }
            VolumeError::Busy { .. }
            | VolumeError::NotInSpec { .. }
            | VolumeError::Mounted { .. }
            | VolumeError::ExistingData { .. }
            | VolumeError::TaskStillRunning { .. }
            | VolumeError::NotSettled { .. }
            | VolumeError::NotStopped { .. }
            | VolumeError::StagingNameTaken { .. }
            | VolumeError::ComposeRunning { .. }
            | VolumeError::UsedDuringCopy { .. }
            | VolumeError::AlreadyWritten { .. } => with_code(ErrorCode::Conflict),
        }
    }
}

/// Why a copy with frozen containers was aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FreezeError {
    #[error(
        "the copy was aborted because the last changes were not copied within the freeze limit of {}; raise \
         `--freeze-limit`, choose a time with fewer writes, or omit `--freeze` and dump the data with `pre_backup`",
        humantime::format_duration(*limit)
    )]
    TimedOut { limit: Duration },
    /// Contains the reason that the freezer reported.
    #[error("the copy was aborted because the containers that mount the volume could not be frozen: {0}")]
    NotFrozen(String),
    #[error("the copy was aborted because the helper container that freezes the services exited; try again")]
    FreezerLost,
}

impl From<FreezeError> for UserError {
    fn from(error: FreezeError) -> Self {
        let user_error = UserError::new(ErrorCode::CopyFailed, error.to_string());
        match error {
            FreezeError::TimedOut { limit } => user_error.with("freeze_limit_ms", limit.as_millis()),
            FreezeError::NotFrozen(_) | FreezeError::FreezerLost => user_error,
        }
    }
}

/// Why a deployment cannot use a named volume that it declares. Every case requires an operator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnusableVolume {
    #[error(
        "volume {name:?} already exists and is not managed by this cluster; declare it as external to use its data, \
         or use another volume name in the compose file"
    )]
    Unmanaged { name: String },
    #[error("volume {name:?} belongs to deployment {owner:?}; declare it as external to use it here")]
    OwnedByOtherDeployment { name: String, owner: String },
    #[error(
        "volume {name:?} was created with different driver_opts; use another volume name in the compose file, or \
         delete the volume with `jaco volume remove`"
    )]
    OptionsMismatch { name: String },
    #[error("external volume {name:?} does not exist on this node")]
    ExternalMissing { name: String },
}

impl From<UnusableVolume> for UserError {
    fn from(error: UnusableVolume) -> Self {
        UserError::new(ErrorCode::DockerError, error.to_string()).with(PERMANENT_DETAIL, true)
    }
}

/// Why a container's data is unavailable on this node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MissingData {
    /// The local copy is outdated or missing, as reported by [`jaco_types::VolumeCopy::reason`].
    #[error("{reason}")]
    InvalidCopy { reason: String },
    #[error("volume {volume} is on another node; {recovery_options}")]
    OnOtherNode { volume: String, recovery_options: String },
    /// The node was restored from a disk snapshot, and no operator has run `jaco node accept-data` yet.
    #[error("{}", NodeMark::data_waits_message(hostname))]
    RestoredFromSnapshot { hostname: String },
}

impl From<MissingData> for UserError {
    fn from(error: MissingData) -> Self {
        UserError::new(ErrorCode::DataMissing, error.to_string())
    }
}
