//! Defines the errors of creating and using sandboxes, and converts them to user errors.

use std::time::Duration;

use jaco_types::{ErrorCode, SandboxId, UserError};
use tokio::task::JoinError;

/// A request that is invalid, or that the caller is not permitted to make.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    // E2B clients recognize a terminated sandbox by the text "was not found".
    #[error("the sandbox {:?} was not found; it may have been removed, or has expired", format!("{:.40}", .0))]
    NotFound(String),
    #[error("there is no template {:?}; {}", format!("{:.80}", .name), advice_on(.known))]
    NoTemplate { name: String, known: Vec<String> },
    #[error("name one of the templates {}", .0.join(", "))]
    SeveralTemplates(Vec<String>),
    #[error("the template has changed meanwhile")]
    TemplateChanged,
    #[error("a dry run needs the role deployer")]
    DryRunDenied,
    #[error("{identity} may create sandboxes only for itself; another owner needs the role deployer")]
    OtherOwnerDenied { identity: String },
    #[error("the owner is no name: {rule}")]
    InvalidOwner { rule: String },
    #[error("the {field} of a sandbox may have {} KiB in all", .limit / 1024)]
    TooLarge { field: &'static str, limit: usize },
    #[error("a variable needs a name without `=`, and has no zero byte")]
    InvalidVariable,
    #[error(
        "the time must be above 0, and a sandbox of this template lives at most {} (`max_ttl`)",
        jaco_text::duration(*.longest)
    )]
    InvalidLife { longest: Duration },
    #[error("{owner} has {live} sandboxes of {template} already; remove one, or raise `max_per_owner`")]
    OwnerIsFull { owner: String, live: usize, template: String, limit: usize },
    #[error("the cluster has {limit} sandboxes already; remove some")]
    ClusterIsFull { limit: usize },
    #[error("the sandbox {id} has {limit} open requests and commands already")]
    TooManyConnections { id: SandboxId, limit: usize },
    #[error("a sandbox has only one user")]
    OtherUser,
    #[error("a sandbox offers commands and copies only")]
    OtherAction,
}

fn advice_on(known: &[String]) -> String {
    if known.is_empty() {
        "`sandboxes.templates` in jaco.yaml declares one".to_owned()
    } else {
        format!("there are {}", known.join(", "))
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
    #[error("the sandbox {id} has stopped: {reason}; create another")]
    Stopped { id: SandboxId, reason: String },
    #[error("the sandbox {0} has ended")]
    Ended(SandboxId),
    #[error("the sandbox {0} is on a node that is starting; try again")]
    NodeStarts(SandboxId),
    #[error("the sandbox {0} does not answer")]
    SilentAgent(SandboxId),
    #[error("the sandbox {id} is on {host}, which {state}")]
    SilentNode { id: SandboxId, host: String, state: String },
    /// `reason` combines the errors of all nodes, which are the variants below.
    #[error("no sandbox of {template} can start: {reason}")]
    CannotStart { template: String, reason: String },
    #[error("it has {limit} sandboxes already")]
    NodeIsFull { limit: u32 },
    #[error("it has only {} of memory left", jaco_types::size_text(*.free_bytes))]
    ShortOfMemory { free_bytes: u64 },
    #[error("its container has ended at once: {0}")]
    EndedAtOnce(String),
    #[error("its agent does not answer")]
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
    #[error("the sandbox has no directory {0:?}")]
    NoDirectory(String),
    #[error("{0}; there is no room: remove files, or raise `home_size` or `tmp_size` of the template")]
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
    #[error("the creation of a sandbox has failed")]
    Creation(JoinError),
    #[error("the start of a sandbox has failed")]
    Start(JoinError),
    #[error("the token cannot be sealed")]
    Sealing(String),
    #[error("the token cannot be opened")]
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
