//! Defines the build errors, with their codes and details.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use jaco_types::{ErrorCode, UserError, size_text};

/// A build error.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BuildError {
    #[error("no node that may build has the architecture {0:?}; a build runs in no emulator")]
    NoNodeOfArchitecture(String),
    /// Contains the reasons of the first few nodes, each prefixed with the node's name.
    #[error("no node can build: {}", .0.join("; "))]
    NoAbleNode(Vec<String>),
    #[error(transparent)]
    Unable(#[from] Unable),
    #[error("{limit} builds already run or wait there; try again later")]
    QueueFull { limit: usize },
    #[error("the client has gone")]
    ClientGone,
    #[error("the client has sent nothing for {} s", .0.as_secs())]
    ClientSilent(Duration),
    #[error("a message of the client does not fit this stage of the build")]
    UnexpectedMessage,
    #[error("the client has sent no value for the secret {id}")]
    SecretNotSent { id: String },
    #[error(transparent)]
    Context(#[from] ContextError),
    #[error("it was stopped after {} minutes", .0.as_secs() / 60)]
    OutOfTime(Duration),
    #[error(
        "it was stopped, because the node had less than {} of memory left; give a larger node the label `builder`",
        size_text(*.reserve_bytes)
    )]
    OutOfMemory { reserve_bytes: u64 },
    #[error(
        "it would leave less than {} on the disk of {}; make room there, or give another node the label `builder`",
        size_text(*.reserve_bytes),
        .folder.display()
    )]
    OutOfDisk { reserve_bytes: u64, folder: PathBuf },
    /// `docker build` failed. `reason` is the line with the cause, and `output` contains the last lines of output.
    #[error("{reason}{}", advice(.reason))]
    Docker { reason: String, output: String },
    #[error("the node cannot store its image: {0}")]
    NotStored(String),
    #[error("the node has no room for the files of the build")]
    DiskFull,
    /// A file or process operation on the node failed.
    #[error("the node cannot prepare it: {0}")]
    Io(io::Error),
    #[error("a thread of the build has failed")]
    Thread(#[source] tokio::task::JoinError),
}

/// The reason why a node cannot build at all.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unable {
    #[error("it has no `docker` program; install docker-cli and docker-buildx there")]
    NoProgram,
    #[error("its `docker` lacks the plugin buildx; install docker-buildx or docker-buildx-plugin there")]
    NoBuildx,
    #[error("its `docker` has not answered within {0:?}; the machine may be overloaded")]
    SlowProgram(Duration),
    #[error("its engine does not answer")]
    SilentEngine,
    #[error("a limited token needs Docker 25 or later there, to keep it from other deployments' images")]
    NoSourcePolicy,
    #[error(
        "`additional_contexts` and the images of other services need Docker 23 or later there; \
         upgrade it, or use `--build=local`"
    )]
    NoNamedContexts,
    /// The Docker CLI configuration cannot be written.
    #[error(transparent)]
    NoConfiguration(Box<BuildError>),
}

/// The reason why a build context is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ContextError {
    #[error("the context's entry {path:?} {problem}")]
    InvalidEntry { path: String, problem: EntryProblem },
    #[error("the context has more than {limit} {unit}; exclude some files in .dockerignore")]
    TooLarge { limit: u64, unit: &'static str },
    #[error("the context has no file {0:?}")]
    NoDockerfile(String),
    #[error(
        "the additional context {0:?} has a link with `..` or an absolute target, or a file with an unusual mode; \
         exclude it in that directory's .dockerignore"
    )]
    UnsuitableFiles(String),
    #[error("an additional context needs a `data_dir` whose file times have nanoseconds")]
    CoarseTimes,
    #[error("a file of the context is not as it was listed; apply again when nothing writes to it")]
    NotAsListed,
    #[error("the node's copy of {0:?} was damaged; apply again to send it anew")]
    Damaged(String),
}

/// The reason why a listing entry is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EntryProblem {
    #[error("has no valid digest")]
    Digest,
    #[error("has no valid path, target or mode")]
    Form,
    #[error("is out of order")]
    Order,
    #[error("lies in no directory")]
    NoParent,
}

/// Docker failed to list or remove build cache records.
#[derive(Debug, thiserror::Error)]
#[error("the build cache cannot be cleaned up: {0}")]
pub(crate) struct CleanupError(pub(crate) io::Error);

/// Returns advice for a failure whose cause is on the node, because BuildKit's message gives none.
fn advice(reason: &str) -> &'static str {
    let says = |parts: &[&str]| parts.iter().any(|part| reason.contains(part));
    if says(&["401 Unauthorized", "pull access denied", "no basic auth credentials", "failed to authorize"]) {
        return "; if the base image is private, store a login with `jaco registry login`";
    }
    if says(&[r#""git": executable file not found"#]) {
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

impl From<io::Error> for Unable {
    fn from(error: io::Error) -> Self {
        Unable::NoConfiguration(Box::new(error.into()))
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
            BuildError::OutOfTime(_) => coded(ErrorCode::BuildFailed).with("limit", "time"),
            BuildError::OutOfMemory { .. } => coded(ErrorCode::BuildFailed).with("limit", "memory"),
            BuildError::OutOfDisk { .. } | BuildError::DiskFull => coded(ErrorCode::DiskFull),
            BuildError::Docker { output, .. } => coded(ErrorCode::BuildFailed).with("output", output),
            BuildError::Thread(cause) => UserError::internal(message, cause),
            BuildError::NoNodeOfArchitecture(_)
            | BuildError::NoAbleNode(_)
            | BuildError::Unable(_)
            | BuildError::ClientGone
            | BuildError::ClientSilent(_)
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
            ContextError::NoDockerfile(_) | ContextError::CoarseTimes => coded(ErrorCode::BuildFailed),
            ContextError::NotAsListed | ContextError::Damaged(_) => coded(ErrorCode::DigestMismatch),
        }
    }
}

impl From<CleanupError> for UserError {
    fn from(error: CleanupError) -> Self {
        UserError::new(ErrorCode::DockerError, error.to_string())
    }
}
