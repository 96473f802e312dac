//! Defines the build errors, with their codes and details.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use jaco_types::{ErrorCode, UserError, size_text};

/// A build error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    #[error(
        "no node can build for architecture {0:?}; builds do not run under emulation, or on nodes labeled `builder=false`"
    )]
    NoNodeOfArchitecture(String),
    /// Contains the reasons of the first few nodes, each prefixed with the node's name.
    #[error("no node can build: {}", .0.join("; "))]
    NoCapableNode(Vec<String>),
    #[error(transparent)]
    CannotBuild(#[from] CannotBuild),
    #[error("{limit} builds are already running or queued on the node; try again later")]
    QueueFull { limit: usize },
    #[error("the client disconnected")]
    ClientDisconnected,
    #[error("the client sent nothing for {} s", .0.as_secs())]
    ClientIdle(Duration),
    #[error("the client sent an unexpected message for this stage of the build")]
    UnexpectedMessage,
    #[error("the client sent no value for secret {id}")]
    SecretNotSent { id: String },
    #[error(transparent)]
    Context(#[from] ContextError),
    #[error("the build timed out after {} minutes", .0.as_secs() / 60)]
    TimedOut(Duration),
    #[error(
        "the build was aborted because the node had less than {} of free memory; add the label `builder` to a \
         larger node",
        size_text(*.reserve_bytes)
    )]
    OutOfMemory { reserve_bytes: u64 },
    #[error(
        "the build would leave less than {} free on the disk that contains {}; free up space there, or add the \
         label `builder` to another node",
        size_text(*.reserve_bytes),
        .dir.display()
    )]
    OutOfDisk { reserve_bytes: u64, dir: PathBuf },
    /// `docker build` failed. `reason` is the line with the cause, and `output` contains the last lines of output.
    #[error("{reason}{}", advice(.reason))]
    Docker { reason: String, output: String },
    #[error("the node cannot store the built image: {0}")]
    NotStored(String),
    #[error("the node does not have enough disk space for the build files")]
    DiskFull,
    /// A file or process operation on the node failed.
    #[error("the node cannot prepare the build: {0}")]
    Io(io::Error),
    #[error("a build thread failed")]
    Thread(#[source] tokio::task::JoinError),
}

/// The reason why a node cannot build at all.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CannotBuild {
    #[error("the `docker` CLI is not installed; install docker-cli and docker-buildx on the node")]
    NoCli,
    #[error("the `docker` CLI lacks the buildx plugin; install docker-buildx or docker-buildx-plugin on the node")]
    NoBuildx,
    #[error("the `docker` CLI did not respond within {0:?}; the node may be overloaded")]
    CliTimeout(Duration),
    #[error("the Docker daemon is not responding")]
    DaemonUnresponsive,
    #[error(
        "a scoped token requires Docker 25 or later on the node, to deny the build access to other deployments' \
         images"
    )]
    NoSourcePolicy,
    #[error(
        "`additional_contexts` and using other services' images require Docker 23 or later on the node; upgrade \
         Docker, or use `--build=local`"
    )]
    NoNamedContexts,
    /// The Docker CLI configuration cannot be written.
    #[error(transparent)]
    NoConfiguration(Box<BuildError>),
}

/// The reason why a build context is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContextError {
    #[error("build context entry {path:?} {problem}")]
    InvalidEntry { path: String, problem: EntryProblem },
    #[error("the build context has more than {limit} {unit}; exclude some files in .dockerignore")]
    TooLarge { limit: u64, unit: &'static str },
    #[error("the build context contains no file {0:?}")]
    NoDockerfile(String),
    #[error(
        "additional context {0:?} contains a link with `..` or an absolute target, or a file with an unsupported \
         mode; exclude it in that directory's .dockerignore"
    )]
    UnsuitableFiles(String),
    #[error("additional contexts require `data_dir` to be on a file system with nanosecond timestamps")]
    CoarseTimestamps,
    #[error("a file in the build context changed during the upload; apply again when nothing is writing to it")]
    DigestMismatch,
    #[error("the node's cached copy of {0:?} was damaged; apply again to upload it again")]
    Damaged(String),
}

/// The reason why a listing entry is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EntryProblem {
    #[error("has an invalid digest")]
    Digest,
    #[error("has an invalid path, link target or mode")]
    Invalid,
    #[error("is out of order in the client's file list")]
    Order,
    #[error("has no parent directory in the client's file list")]
    NoParent,
}

/// Docker failed to list or remove build cache records.
#[derive(Debug, thiserror::Error)]
#[error("cannot clean up the build cache: {0}")]
pub(crate) struct CleanupError(pub(crate) io::Error);

/// Returns advice for a failure whose cause is on the node, because BuildKit's message gives none.
fn advice(reason: &str) -> &'static str {
    let contains_any = |parts: &[&str]| parts.iter().any(|part| reason.contains(part));
    if contains_any(&["401 Unauthorized", "pull access denied", "no basic auth credentials", "failed to authorize"]) {
        return "; if the base image is private, store credentials with `jaco registry login`";
    }
    if contains_any(&[r#""git": executable file not found"#]) {
        return "; install git on that node";
    }
    ""
}

/// Blocking file code returns `io::Error`, which may wrap a [`ContextError`].
impl From<io::Error> for BuildError {
    fn from(error: io::Error) -> Self {
        match error.downcast::<ContextError>() {
            Ok(error) => BuildError::Context(error),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => BuildError::DiskFull,
            Err(error) => BuildError::Io(error),
        }
    }
}

impl From<io::Error> for CannotBuild {
    fn from(error: io::Error) -> Self {
        CannotBuild::NoConfiguration(Box::new(error.into()))
    }
}

impl From<BuildError> for UserError {
    fn from(error: BuildError) -> Self {
        let message = error.to_string();
        let coded = |code| UserError::new(code, &message);
        match error {
            BuildError::Context(error) => error.into(),
            BuildError::QueueFull { limit } => {
                coded(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "builds")
            }
            BuildError::UnexpectedMessage => coded(ErrorCode::ValidationFailed),
            BuildError::TimedOut(_) => coded(ErrorCode::BuildFailed).with("limit", "time"),
            BuildError::OutOfMemory { .. } => coded(ErrorCode::BuildFailed).with("limit", "memory"),
            BuildError::OutOfDisk { .. } | BuildError::DiskFull => coded(ErrorCode::DiskFull),
            BuildError::Docker { output, .. } => coded(ErrorCode::BuildFailed).with("output", output),
            BuildError::Thread(cause) => UserError::internal(message, cause),
            BuildError::NoNodeOfArchitecture(_)
            | BuildError::NoCapableNode(_)
            | BuildError::CannotBuild(_)
            | BuildError::ClientDisconnected
            | BuildError::ClientIdle(_)
            | BuildError::SecretNotSent { .. }
            | BuildError::NotStored(_)
            | BuildError::Io(_) => coded(ErrorCode::BuildFailed),
        }
    }
}

impl From<ContextError> for UserError {
    fn from(error: ContextError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            ContextError::InvalidEntry { path, .. } => coded(ErrorCode::ProjectFileInvalid).with("path", path),
            ContextError::TooLarge { limit, unit } => {
                coded(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", unit)
            }
            ContextError::UnsuitableFiles(_) => coded(ErrorCode::ProjectFileInvalid),
            ContextError::NoDockerfile(_) | ContextError::CoarseTimestamps => coded(ErrorCode::BuildFailed),
            ContextError::DigestMismatch | ContextError::Damaged(_) => coded(ErrorCode::DigestMismatch),
        }
    }
}

impl From<CleanupError> for UserError {
    fn from(error: CleanupError) -> Self {
        UserError::new(ErrorCode::DockerError, error.to_string())
    }
}
