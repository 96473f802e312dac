//! Defines the errors of hooks, one-off containers and sandbox containers.

use std::time::Duration;

use jaco_types::{ErrorCode, InvalidName, UserError};

use crate::engine::EngineError;

/// Why a container's hooks failed. `kind` is their key, such as `post_start`, and `number` starts at 1.
///
/// No variant includes a command's arguments or output, because both may contain secrets.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HookError {
    #[error("{kind} command {number} exited with code {code}")]
    Exited { kind: &'static str, number: usize, code: i64 },
    #[error("cannot run {kind} command {number}: {error}")]
    ExecFailed { kind: &'static str, number: usize, error: EngineError },
    #[error("{kind} command {number} timed out after {} s", timeout.as_secs())]
    TimedOut { kind: &'static str, number: usize, timeout: Duration },
    #[error("cannot check whether the pre_backup command of an earlier backup has exited: {0}")]
    PreviousStatusUnknown(EngineError),
    #[error("the pre_backup command of an earlier backup is still running")]
    PreviousStillRunning,
}

impl From<HookError> for UserError {
    fn from(error: HookError) -> Self {
        UserError::new(ErrorCode::HookFailed, error.to_string())
    }
}

/// Why the container of `jaco run` cannot start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OneOffError {
    #[error("the deployment changed in the meantime; try again")]
    DeploymentChanged,
    /// The deployment and service names do not form a valid replica name.
    #[error(transparent)]
    Name(InvalidName),
    #[error("a volume of the service is being copied; try again when the copy has finished")]
    VolumeLocked,
}

impl From<OneOffError> for UserError {
    fn from(error: OneOffError) -> Self {
        let code = match error {
            OneOffError::DeploymentChanged | OneOffError::VolumeLocked => ErrorCode::Conflict,
            OneOffError::Name(_) => ErrorCode::ValidationFailed,
        };
        UserError::new(code, error.to_string())
    }
}

/// Why a sandbox container could not be started, apart from Docker errors.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SandboxError {
    #[error("the sandbox image was removed before the container was created")]
    ImageRemoved,
    #[error("the sandbox container was removed while it was starting")]
    ContainerRemoved,
}

impl From<SandboxError> for UserError {
    fn from(error: SandboxError) -> Self {
        UserError::new(ErrorCode::DockerError, error.to_string())
    }
}
