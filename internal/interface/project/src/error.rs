//! Defines the errors that prevent a project's files from being uploaded, with their codes and details.

use std::io;
use std::path::PathBuf;

use jaco_types::{ErrorCode, MAX_CONTEXT_BYTES, MAX_SECRET_BYTES, UserError, size_text};

use crate::ignore_file::{MAX_IGNORE_BYTES, MAX_IGNORE_LINES};

/// The reason that a project cannot be uploaded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ProjectError {
    /// `path` is the path as written in the spec, or the secret's key for a secret without a file.
    #[error("{path}: {problem}")]
    Invalid { path: String, problem: Problem },
    /// A flag refers to a directory that does not become a volume.
    #[error("no service mounts {argument} as a writable directory; use the path as written in the compose file")]
    NoSuchVolume { argument: String },
    #[error("{path}: {first} and {second} are mutually exclusive")]
    ConflictingChoices { path: String, first: &'static str, second: &'static str },
    #[error(
        "{key}: the total size of secrets and configs exceeds the limit of {}; mount large files under `volumes` \
         with `:ro`",
        size_text(MAX_SECRET_BYTES as u64)
    )]
    SecretsTooLarge { key: String },
    #[error(
        "the project files total {}, which exceeds the limit of {} MiB (largest: {largest}); exclude files in \
         .jacoignore, or raise --files-limit",
        size_text(*.bytes),
        .limit_bytes >> 20
    )]
    FilesTooLarge { bytes: u64, limit_bytes: u64, largest: String },
    #[error(
        "{} exceeds the limit of {MAX_IGNORE_LINES} lines or {} MiB; use wildcards, or ignore whole directories",
        .0.display(),
        MAX_IGNORE_BYTES >> 20
    )]
    IgnoreFileTooLarge(PathBuf),
    /// The compose file parser found a key that prevents the service from being built.
    #[error("{reason}")]
    Unbuildable { reason: String },
    #[error("the total size of a build's secrets exceeds the limit of {}", size_text(MAX_SECRET_BYTES as u64))]
    BuildSecretsTooLarge,
    #[error(
        "build context {path} is {}, which exceeds the limit of {} GiB (largest: {largest}); exclude files in \
         .dockerignore",
        size_text(*.bytes),
        MAX_CONTEXT_BYTES >> 30
    )]
    ContextTooLarge { path: String, bytes: u64, largest: String },
}

/// The problem with a single path or secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Problem {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("no such file or directory; create it")]
    Missing,
    #[error("{} is outside the project {}; pass --allow-outside to upload it", .absolute.display(), .root.display())]
    Outside { absolute: PathBuf, root: PathBuf },
    #[error("previews do not receive this file; create a version for previews at {preview_path}")]
    WithheldFromPreview { preview_path: String },
    #[error("previews do not receive files that Git does not track; `git add` it, or pass --allow-untracked PATH")]
    Untracked,
    #[error("cannot copy the directory while {0}")]
    InUse(InUse),
    #[error("variable {0} is not set; set it in .env, or pass `-e {0}`")]
    UnsetVariable(String),
    #[error("a secret or config must be a regular file")]
    SecretNotAFile,
    #[error("a build cannot use this type of secret")]
    SecretNotForBuilds,
    #[error("not a regular file")]
    NotAFile,
    #[error("the file exceeds the limit of {}", size_text(*.limit_bytes))]
    TooLarge { limit_bytes: u64 },
    #[error("the build context must be a directory")]
    ContextNotADirectory,
    #[error("{0}; use .dockerignore to exclude files that the build does not need")]
    UnreadableContext(io::Error),
}

/// A running local container may be writing to a directory.
#[derive(Debug, thiserror::Error)]
#[error("the running container {container} mounts it (stop the container with `docker compose stop`)")]
pub(crate) struct InUse {
    pub(crate) container: String,
}

/// The reason that a writable directory is treated as live data instead of as a volume's initial content (a seed).
#[derive(Debug, thiserror::Error)]
pub(crate) enum LiveData {
    #[error("it cannot be read ({0})")]
    Unreadable(io::Error),
    #[error("Git ignores it")]
    Ignored,
    /// For example, a database next to its configuration file.
    #[error("Git ignores most of it ({largest}; if those files are not data, add them to .jacoignore)")]
    MostlyIgnored { largest: String },
    #[error("it is larger than {} MiB ({largest})", .limit_bytes >> 20)]
    TooLarge { limit_bytes: u64, largest: String },
    #[error(transparent)]
    InUse(InUse),
}

pub(crate) fn invalid(path: &str, problem: impl Into<Problem>) -> ProjectError {
    ProjectError::Invalid { path: path.to_owned(), problem: problem.into() }
}

impl From<ProjectError> for UserError {
    fn from(error: ProjectError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            ProjectError::Invalid { path, .. } => with_code(ErrorCode::ProjectFileInvalid).with("path", path),
            ProjectError::NoSuchVolume { .. } | ProjectError::ConflictingChoices { .. } => with_code(ErrorCode::Usage),
            ProjectError::Unbuildable { .. } => with_code(ErrorCode::ValidationFailed),
            ProjectError::SecretsTooLarge { .. } => with_code(ErrorCode::RequestTooLarge),
            ProjectError::FilesTooLarge { limit_bytes, .. } => {
                with_code(ErrorCode::RequestTooLarge).with("limit", limit_bytes)
            }
            ProjectError::IgnoreFileTooLarge(path) => {
                with_code(ErrorCode::RequestTooLarge).with("limit", MAX_IGNORE_LINES).with("path", path.display())
            }
            ProjectError::BuildSecretsTooLarge => with_code(ErrorCode::RequestTooLarge).with("limit", MAX_SECRET_BYTES),
            ProjectError::ContextTooLarge { path, .. } => {
                with_code(ErrorCode::RequestTooLarge).with("limit", MAX_CONTEXT_BYTES).with("path", path)
            }
        }
    }
}
