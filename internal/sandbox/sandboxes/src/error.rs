//! Defines the errors of creating and using sandboxes, and converts them to user errors.

use std::time::Duration;

use jaco_types::{ErrorCode, SandboxId, UserError};
use tokio::task::JoinError;

/// A request that is invalid, or that the caller is not permitted to make.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    // E2B clients recognize a terminated sandbox by the text "was not found".
    #[error("the sandbox {:?} was not found; it may have expired or been removed", format!("{:.40}", .0))]
    NotFound(String),
    #[error("template {:?} does not exist; {}", format!("{:.80}", .name), advice_on(.known))]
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
    #[error("the {field} of a sandbox must not exceed {} KiB in total", .limit / 1024)]
    TooLarge { field: &'static str, limit: usize },
    #[error("an environment variable must have a non-empty name without `=`, and must not contain NUL bytes")]
    InvalidVariable,
    #[error(
        "the TTL must be greater than 0, and this template limits a sandbox's lifetime to {} (`max_ttl`)",
        jaco_text::duration(*.longest)
    )]
    InvalidLife { longest: Duration },
    #[error("{owner} already has {live} sandboxes from template {template}; remove one, or raise `max_per_owner`")]
    OwnerIsFull { owner: String, live: usize, template: String, limit: usize },
    #[error("the cluster has reached its limit of {limit} sandboxes; remove some")]
    ClusterIsFull { limit: usize },
    #[error("sandbox {id} has reached its limit of {limit} open requests and commands")]
    TooManyConnections { id: SandboxId, limit: usize },
    #[error("cannot run as another user: a sandbox has only one user")]
    OtherUser,
    #[error("a sandbox supports only running commands and copying files")]
    OtherAction,
}

fn advice_on(known: &[String]) -> String {
    if known.is_empty() {
        "declare one under `sandboxes.templates` in jaco.yaml".to_owned()
    } else {
        format!("available templates: {}", known.join(", "))
    }
}

impl From<Refusal> for UserError {
    fn from(refusal: Refusal) -> Self {
        let error = |code| UserError::new(code, refusal.to_string());
        let invalid = |field: &str| error(ErrorCode::ValidationFailed).with("field", field);
        let over = |limit: usize, unit: &str| error(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", unit);
        match &refusal {
            Refusal::NotFound(_) => error(ErrorCode::SandboxNotFound),
            Refusal::NoTemplate { .. } => error(ErrorCode::SandboxNotFound).with("field", "template"),
            Refusal::SeveralTemplates(_) => invalid("template"),
            Refusal::TemplateChanged => error(ErrorCode::Conflict),
            Refusal::DryRunDenied | Refusal::OtherOwnerDenied { .. } => error(ErrorCode::PermissionDenied),
            Refusal::InvalidOwner { .. } => invalid("owner"),
            Refusal::TooLarge { field, .. } => invalid(field),
            Refusal::InvalidVariable => invalid("variables"),
            Refusal::InvalidLife { .. } => invalid("ttl"),
            Refusal::OwnerIsFull { limit, .. } | Refusal::ClusterIsFull { limit } => over(*limit, "sandboxes"),
            Refusal::TooManyConnections { limit, .. } => over(*limit, "connections"),
            Refusal::OtherUser => invalid("user"),
            Refusal::OtherAction => error(ErrorCode::ValidationFailed),
        }
    }
}

/// Why a sandbox, or a container for one, is currently unavailable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unavailable {
    #[error("sandbox {id} has stopped: {reason}; create a new one")]
    Stopped { id: SandboxId, reason: String },
    #[error("sandbox {0} has terminated")]
    Ended(SandboxId),
    #[error("sandbox {0} is on a node that is still starting; try again")]
    NodeStarts(SandboxId),
    #[error("sandbox {0} is not responding")]
    SilentAgent(SandboxId),
    #[error("sandbox {id} is on node {host}, which {state}")]
    SilentNode { id: SandboxId, host: String, state: String },
    /// `reason` combines the errors of all nodes, which are the variants below.
    #[error("cannot start a sandbox from template {template}: {reason}")]
    CannotStart { template: String, reason: String },
    #[error("the node has reached its limit of {limit} sandboxes")]
    NodeIsFull { limit: u32 },
    #[error("the node has only {} of memory available", jaco_types::size_text(*.free_bytes))]
    ShortOfMemory { free_bytes: u64 },
    #[error("the container exited immediately: {0}")]
    EndedAtOnce(String),
    #[error("the sandbox agent is not responding")]
    AgentNeverAnswered,
}

impl From<Unavailable> for UserError {
    fn from(unavailable: Unavailable) -> Self {
        let error = UserError::new(ErrorCode::SandboxUnavailable, unavailable.to_string());
        match unavailable {
            Unavailable::Stopped { .. } => error.with("state", "stopped"),
            Unavailable::SilentNode { host, .. } => error.with("hostname", host),
            Unavailable::CannotStart { template, .. } => error.with("template", template),
            Unavailable::Ended(_)
            | Unavailable::NodeStarts(_)
            | Unavailable::SilentAgent(_)
            | Unavailable::NodeIsFull { .. }
            | Unavailable::ShortOfMemory { .. }
            | Unavailable::EndedAtOnce(_)
            | Unavailable::AgentNeverAnswered => error,
        }
    }
}

/// Why copying files to or from a sandbox failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    #[error("directory {0:?} does not exist in the sandbox")]
    NoDirectory(String),
    #[error("{0}; the sandbox is out of space: remove files, or raise the template's `home_size` or `tmp_size`")]
    NoRoom(String),
    /// The error message from `tar` or the agent.
    #[error("{0}")]
    Complaint(String),
}

impl From<CopyError> for UserError {
    fn from(error: CopyError) -> Self {
        UserError::new(ErrorCode::CopyFailed, error.to_string())
    }
}

/// An internal error in this daemon.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Fault {
    #[error("failed to create a sandbox")]
    Creation(JoinError),
    #[error("failed to start a sandbox")]
    Start(JoinError),
    #[error("cannot encrypt the sandbox token")]
    Sealing(String),
    #[error("cannot decrypt the sandbox token")]
    Opening(String),
}

impl From<Fault> for UserError {
    fn from(fault: Fault) -> Self {
        let text = fault.to_string();
        match fault {
            Fault::Creation(cause) | Fault::Start(cause) => UserError::internal(text, cause),
            Fault::Sealing(cause) | Fault::Opening(cause) => UserError::internal(text, cause),
        }
    }
}
