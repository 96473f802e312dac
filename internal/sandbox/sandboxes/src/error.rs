//! Defines the errors of creating and using sandboxes, and converts them to user errors.

use std::time::Duration;

use jaco_types::{ErrorCode, SandboxId, UserError};
use tokio::task::JoinError;

/// A request that is invalid, or that the caller is not permitted to make.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    // E2B clients recognize a terminated sandbox by the text "was not found".
    #[error("the sandbox {:?} was not found; it may have expired or been removed", format!("{:.40}", .0))]
    NotFound(String),
    #[error("template {:?} does not exist; {}", format!("{:.80}", .name), template_hint(.known))]
    NoTemplate { name: String, known: Vec<String> },
    #[error("specify one of these templates: {}", .0.join(", "))]
    SeveralTemplates(Vec<String>),
    #[error("the template changed while the request was in progress")]
    TemplateChanged,
    #[error("a dry run requires the deployer role")]
    DryRunDenied,
    #[error("{identity} may create sandboxes only for itself; specifying another owner requires the deployer role")]
    OtherOwnerDenied { identity: String },
    #[error("invalid owner name: {rule}")]
    InvalidOwner { rule: String },
    #[error("the {} of a sandbox must not exceed {} KiB in total", field_text(.field), .limit / 1024)]
    TooLarge { field: &'static str, limit: usize },
    #[error("an environment variable must have a non-empty name without `=`, and must not contain NUL bytes")]
    InvalidVariable,
    #[error(
        "the TTL must be greater than 0, and must not extend the sandbox's total lifetime beyond {} (the template's \
         `max_ttl`)",
        jaco_text::duration(*.max_ttl)
    )]
    InvalidTtl { max_ttl: Duration },
    #[error("{owner} already has {live} sandboxes from template {template}; remove one, or raise `max_per_owner`")]
    OwnerLimitReached { owner: String, live: usize, template: String, limit: usize },
    #[error("the cluster has reached its limit of {limit} sandboxes; remove some")]
    ClusterLimitReached { limit: usize },
    #[error("sandbox {id} has reached its limit of {limit} open requests and commands")]
    TooManyConnections { id: SandboxId, limit: usize },
    #[error("cannot run as another user: a sandbox has only one user")]
    UnsupportedUser,
    #[error("a sandbox supports only running commands and copying files")]
    UnsupportedAction,
}

fn template_hint(known: &[String]) -> String {
    if known.is_empty() {
        "declare one under `sandboxes.templates` in jaco.yaml".to_owned()
    } else {
        format!("available templates: {}", known.join(", "))
    }
}

/// Returns how a message refers to a request field.
fn field_text(field: &str) -> &str {
    if field == "variables" { "environment variables" } else { field }
}

impl From<RequestError> for UserError {
    fn from(rejection: RequestError) -> Self {
        let error = |code| UserError::new(code, rejection.to_string());
        let invalid = |field: &str| error(ErrorCode::ValidationFailed).with("field", field);
        let limit_error =
            |limit: usize, unit: &str| error(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", unit);
        match &rejection {
            RequestError::NotFound(_) => error(ErrorCode::SandboxNotFound),
            RequestError::NoTemplate { .. } => error(ErrorCode::SandboxNotFound).with("field", "template"),
            RequestError::SeveralTemplates(_) => invalid("template"),
            RequestError::TemplateChanged => error(ErrorCode::Conflict),
            RequestError::DryRunDenied | RequestError::OtherOwnerDenied { .. } => error(ErrorCode::PermissionDenied),
            RequestError::InvalidOwner { .. } => invalid("owner"),
            RequestError::TooLarge { field, .. } => invalid(field),
            RequestError::InvalidVariable => invalid("variables"),
            RequestError::InvalidTtl { .. } => invalid("ttl"),
            RequestError::OwnerLimitReached { limit, .. } | RequestError::ClusterLimitReached { limit } => {
                limit_error(*limit, "sandboxes")
            }
            RequestError::TooManyConnections { limit, .. } => limit_error(*limit, "connections"),
            RequestError::UnsupportedUser => invalid("user"),
            RequestError::UnsupportedAction => error(ErrorCode::ValidationFailed),
        }
    }
}

/// Why a sandbox, or a container for one, is currently unavailable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unavailable {
    #[error("sandbox {id} has stopped: {reason}; create a new one")]
    Stopped { id: SandboxId, reason: String },
    #[error("sandbox {0} has terminated")]
    Terminated(SandboxId),
    #[error("sandbox {0} is on a node that is still starting; try again")]
    NodeStarting(SandboxId),
    #[error("sandbox {0} is not responding")]
    AgentUnresponsive(SandboxId),
    #[error("sandbox {id} is on node {host}, which {state}")]
    NodeUnresponsive { id: SandboxId, host: String, state: String },
    /// `reason` combines the errors of all nodes, which are the variants below.
    #[error("cannot start a sandbox from template {template}: {reason}")]
    CannotStart { template: String, reason: String },
    #[error("the node has reached its limit of {limit} sandboxes")]
    NodeLimitReached { limit: u32 },
    #[error("the node has only {} of memory available", jaco_types::size_text(*.free_bytes))]
    InsufficientMemory { free_bytes: u64 },
    #[error("the container exited immediately: {0}")]
    ExitedImmediately(String),
    #[error("the sandbox agent is not responding")]
    AgentStartTimedOut,
}

impl From<Unavailable> for UserError {
    fn from(unavailable: Unavailable) -> Self {
        let error = UserError::new(ErrorCode::SandboxUnavailable, unavailable.to_string());
        match unavailable {
            Unavailable::Stopped { .. } => error.with("state", "stopped"),
            Unavailable::NodeUnresponsive { host, .. } => error.with("hostname", host),
            Unavailable::CannotStart { template, .. } => error.with("template", template),
            Unavailable::Terminated(_)
            | Unavailable::NodeStarting(_)
            | Unavailable::AgentUnresponsive(_)
            | Unavailable::NodeLimitReached { .. }
            | Unavailable::InsufficientMemory { .. }
            | Unavailable::ExitedImmediately(_)
            | Unavailable::AgentStartTimedOut => error,
        }
    }
}

/// Why copying files to or from a sandbox failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("directory {0:?} does not exist in the sandbox")]
    NoDirectory(String),
    #[error("{0}; the sandbox is out of space: remove files, or raise the template's `home_size` or `tmp_size`")]
    NoSpace(String),
    /// The error message from `tar` or the agent.
    #[error("{0}")]
    Failed(String),
}

impl From<CopyError> for UserError {
    fn from(error: CopyError) -> Self {
        UserError::new(ErrorCode::CopyFailed, error.to_string())
    }
}

/// An internal error in this daemon.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InternalError {
    #[error("failed to create a sandbox")]
    Creation(JoinError),
    #[error("failed to start a sandbox")]
    Start(JoinError),
    #[error("cannot encrypt the sandbox token")]
    Encryption(String),
    #[error("cannot decrypt the sandbox token")]
    Decryption(String),
}

impl From<InternalError> for UserError {
    fn from(error: InternalError) -> Self {
        let text = error.to_string();
        match error {
            InternalError::Creation(cause) | InternalError::Start(cause) => UserError::internal(text, cause),
            InternalError::Encryption(cause) | InternalError::Decryption(cause) => UserError::internal(text, cause),
        }
    }
}
