//! Defines the errors of volume commands, and the reasons why a container must not start on a volume.

use std::time::Duration;

use jaco_types::{ErrorCode, NodeMark, PERMANENT_DETAIL, ReplicaId, UserError};

/// Why an operator's volume command is rejected or aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("the node has no volume {volume} of this cluster; see `jaco volume list`")]
    NotFound { volume: String },
    #[error("a backup or another command works on {volume}; wait until it ends")]
    Busy { volume: String },
    #[error("no service mounts {volume}")]
    NotInSpec { volume: String },
    #[error("{replica} mounts {volume}; stop or delete its service first")]
    Mounted { volume: String, replica: ReplicaId },
    /// The destination of a move already has data under that name.
    #[error(
        "the new node has earlier data in {volume}, which no other copy may have; move to another node, or save it \
         with `jaco volume backup` and run `jaco volume remove {volume} --node {host}`"
    )]
    EarlierData { volume: String, host: String },
    #[error(
        "{task} has not ended within {} hours, so nothing was stopped or copied; \
         try again when that job or `jaco run` is over", limit.as_secs() / 3600
    )]
    TaskGoesOn { task: String, limit: Duration },
    #[error(
        "a container on the volume has been starting or stopping for {} s; `jaco status` shows its state",
        limit.as_secs()
    )]
    NotSettled { limit: Duration },
    #[error("a container on the volume did not stop within {} s; `jaco status` shows its state", limit.as_secs())]
    NotStopped { limit: Duration },
    #[error("another volume has the name {name}, which the copy of a backup needs; rename it")]
    StagedNameTaken { name: String },
    #[error("the node has {} MiB free, and a copy needs {} MiB", free_bytes >> 20, needed_bytes.div_ceil(1 << 20))]
    NoRoom { needed_bytes: u64, free_bytes: u64 },
    #[error("the compose project {project} has no volume {volume} on this node")]
    NotOfComposeProject { project: String, volume: String },
    #[error("the container {container} runs on {volume}, so a copy would be torn; run `docker compose stop` first")]
    ComposeRuns { volume: String, container: String },
    #[error("a container has run on {volume} during the copy; try again")]
    ComposeHasRun { volume: String },
    /// The destination of an import from Compose has already been used.
    #[error("the volume {volume} has data of its own; `jaco volume remove {volume}` deletes that")]
    OwnData { volume: String },
}

impl From<VolumeError> for UserError {
    fn from(error: VolumeError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match error {
            VolumeError::NotFound { .. } | VolumeError::NotOfComposeProject { .. } => {
                with_code(ErrorCode::VolumeNotFound)
            }
            VolumeError::NoRoom { needed_bytes, free_bytes } => {
                with_code(ErrorCode::DiskFull).with("needed_bytes", needed_bytes).with("free_bytes", free_bytes)
            }
            VolumeError::Busy { .. }
            | VolumeError::NotInSpec { .. }
            | VolumeError::Mounted { .. }
            | VolumeError::EarlierData { .. }
            | VolumeError::TaskGoesOn { .. }
            | VolumeError::NotSettled { .. }
            | VolumeError::NotStopped { .. }
            | VolumeError::StagedNameTaken { .. }
            | VolumeError::ComposeRuns { .. }
            | VolumeError::ComposeHasRun { .. }
            | VolumeError::OwnData { .. } => with_code(ErrorCode::Conflict),
        }
    }
}

/// Why a copy with frozen containers was aborted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FreezeError {
    #[error(
        "the last changes were not copied within the freeze of {}, so the copy was given up. \
         Raise `--freeze-limit`, choose a quieter time, or leave `--freeze` out and dump with `pre_backup`",
        humantime::format_duration(*limit)
    )]
    Late { limit: Duration },
    /// Contains the reason that the freezer reported.
    #[error("the containers on the volume were not frozen, so the copy was given up: {0}")]
    NotFrozen(String),
    #[error("the helper container that freezes the services has ended, so the copy was given up; try again")]
    FreezerLost,
}

impl From<FreezeError> for UserError {
    fn from(error: FreezeError) -> Self {
        let shown = UserError::new(ErrorCode::CopyFailed, error.to_string());
        match error {
            FreezeError::Late { limit } => shown.with("freeze_limit_ms", limit.as_millis()),
            FreezeError::NotFrozen(_) | FreezeError::FreezerLost => shown,
        }
    }
}

/// Why a deployment cannot use a named volume that it declares. Every case requires an operator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UnusableVolume {
    #[error(
        "a volume {name:?} exists that is not this cluster's; declare it external to use its data, \
         or rename yours"
    )]
    Foreign { name: String },
    #[error("the volume {name:?} belongs to deployment {owner:?}; declare it external to use it here")]
    OfOtherDeployment { name: String, owner: String },
    #[error("the volume {name:?} was made with other driver_opts; rename it, or run `jaco volume remove`")]
    OtherOptions { name: String },
    #[error("the external volume {name:?} does not exist on this node")]
    ExternalMissing { name: String },
}

impl From<UnusableVolume> for UserError {
    fn from(error: UnusableVolume) -> Self {
        UserError::new(ErrorCode::DockerError, error.to_string()).with(PERMANENT_DETAIL, true)
    }
}

/// Why a container would not find its data on this node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MissingData {
    /// The local copy is outdated or missing, as reported by [`jaco_types::VolumeCopy::objection`].
    #[error("{objection}")]
    InvalidCopy { objection: String },
    #[error("the volume {volume} is on another node; {ways_out}")]
    Elsewhere { volume: String, ways_out: String },
    /// The node was restored from a snapshot, and no operator has accepted its data yet.
    #[error("{}", NodeMark::why_data_waits(hostname))]
    PutBack { hostname: String },
}

impl From<MissingData> for UserError {
    fn from(error: MissingData) -> Self {
        UserError::new(ErrorCode::DataMissing, error.to_string())
    }
}
