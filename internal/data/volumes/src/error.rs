//! Defines the errors of volume commands, with their codes, advice and details.

use jaco_types::{DeploymentName, Divergence, ErrorCode, UserError, size_text};

/// Returns the error for a stream or call that ended prematurely.
pub fn interrupted(text: impl Into<String>) -> UserError {
    UserError::new(ErrorCode::Unreachable, text)
}

/// A stream or call that ended prematurely.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Interrupted {
    #[error("the client disconnected")]
    ClientDisconnected,
    #[error("the client stopped sending data, so nothing was changed")]
    ClientStoppedSending,
    #[error("the client stopped reading data, so the backup is incomplete")]
    ClientStoppedReading,
    /// The source node's messages ended in the middle of a move step, or are out of order.
    #[error("the transfer was interrupted, so nothing was changed")]
    Incomplete,
    /// The destination node did not confirm a move step.
    #[error("it closed the connection")]
    Unconfirmed,
}

impl From<Interrupted> for UserError {
    fn from(error: Interrupted) -> Self {
        interrupted(error.to_string())
    }
}

/// An error on the source node of a move.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MoveError {
    #[error("the deployment changed during the move, so nothing was moved; try again")]
    PlanChanged,
    /// The commit received no response, and another transaction ensured that it can never take effect.
    #[error("the cluster lost its leader while committing the move, so nothing was moved; try again")]
    Aborted,
    #[error("nothing was moved because of an error on the destination node: {}", .0.message)]
    Destination(UserError),
}

impl From<MoveError> for UserError {
    fn from(error: MoveError) -> Self {
        let message = error.to_string();
        match error {
            MoveError::PlanChanged | MoveError::Aborted => UserError::new(ErrorCode::Conflict, message),
            MoveError::Destination(cause) => UserError { message, ..cause },
        }
    }
}

/// The reason why the destination node rejects a move. These messages follow that of [`MoveError::Destination`], so "it" is
/// that node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("no service mounts {volume}")]
    NotMounted { volume: String },
    #[error("it already has a current copy of {volume}")]
    HasValidCopy { volume: String },
    #[error(
        "it has {} MiB free for volumes, but the move needs {} MiB; free up space, or choose another node",
        .free_bytes >> 20,
        .needed_bytes.div_ceil(1 << 20)
    )]
    InsufficientSpace { needed_bytes: u64, free_bytes: u64 },
    #[error("the volume's list of project files is too long")]
    StateFileTooLarge,
}

impl From<ReceiveError> for UserError {
    fn from(error: ReceiveError) -> Self {
        let message = error.to_string();
        match error {
            ReceiveError::NotMounted { .. } | ReceiveError::HasValidCopy { .. } => {
                UserError::new(ErrorCode::Conflict, message)
            }
            ReceiveError::InsufficientSpace { needed_bytes, free_bytes } => {
                disk_full(message, needed_bytes, free_bytes)
            }
            ReceiveError::StateFileTooLarge => UserError::new(ErrorCode::RequestTooLarge, message),
        }
    }
}

/// An error in selecting the volume that a restore writes to. `name` is a volume as written on the command line.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TargetError {
    /// The volume is named after its node, and this node's volume already holds data.
    #[error(
        "on that node the volume is named {name} and already holds other data; choose another node, or run `jaco \
         volume remove {name}`"
    )]
    RenamedVolumeHasData { name: String },
    #[error(
        "{host} has a diverged copy of {name} with {writes}; choose another node. {}",
        Divergence::advice(name, host)
    )]
    Diverged { name: String, host: String, writes: Divergence },
    #[error(
        "{volume} was moved or removed while the restore was waiting, so nothing was restored; see `jaco volume \
         list`"
    )]
    MovedMeanwhile { volume: String },
    #[error("another restore of {volume} is in progress; wait for it, and check the result before restoring again")]
    BeingRestored { volume: String },
    #[error("cannot restore {name}: {advice}")]
    UnknownPath { name: String, advice: String },
    #[error("{name} is on {host}; restore it there, or remove that copy first")]
    OnOtherNode { name: String, host: String },
    #[error(
        "{first} and {second} both lost a volume named {volume}, and the node cannot determine which deployment to \
         create the volume for; rename the volume in one deployment, and restore the other"
    )]
    AmbiguousOwner { volume: String, first: DeploymentName, second: DeploymentName },
}

impl From<TargetError> for UserError {
    fn from(error: TargetError) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
    }
}

/// The volume that a command targets was created by a different deployment.
#[derive(Debug, thiserror::Error)]
#[error("volume {volume} on that node belongs to deployment {owner}, so it was left unchanged; {advice}")]
pub(crate) struct OwnedByOtherDeployment {
    pub(crate) volume: String,
    pub(crate) owner: String,
    pub(crate) advice: String,
}

impl From<OwnedByOtherDeployment> for UserError {
    fn from(error: OwnedByOtherDeployment) -> Self {
        UserError::new(ErrorCode::Conflict, error.to_string())
    }
}

/// An error that prevents `jaco volume backup --freeze`.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FreezeError {
    #[error(
        "the freeze limit must be greater than 0 and at most {max_seconds}s, because requests would fail during a \
         longer freeze"
    )]
    LimitOutOfRange { max_seconds: u64 },
    #[error("a freeze can include at most {max} volumes; back them up one at a time with `jaco volume backup`")]
    TooManyVolumes { max: usize },
    #[error(
        "a backup with `--freeze` needs {} for a staging copy on the volume's node, but only {} is available; free \
         up space, or omit `--freeze`",
        size_text(*.needed_bytes),
        size_text(*.free_bytes)
    )]
    InsufficientSpace { needed_bytes: u64, free_bytes: u64 },
}

impl From<FreezeError> for UserError {
    fn from(error: FreezeError) -> Self {
        let message = error.to_string();
        match error {
            FreezeError::LimitOutOfRange { .. } => UserError::new(ErrorCode::ValidationFailed, message),
            FreezeError::TooManyVolumes { .. } => UserError::new(ErrorCode::RequestTooLarge, message),
            FreezeError::InsufficientSpace { needed_bytes, free_bytes } => disk_full(message, needed_bytes, free_bytes),
        }
    }
}

fn disk_full(message: String, needed_bytes: u64, free_bytes: u64) -> UserError {
    UserError::new(ErrorCode::DiskFull, message).with("needed_bytes", needed_bytes).with("free_bytes", free_bytes)
}
