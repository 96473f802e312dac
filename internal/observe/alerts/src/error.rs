//! Defines the errors of alert commands, and converts them to user errors.

use jaco_types::{AlertSilence, ErrorCode, UserError};

/// Why an alert command was rejected. No message includes a target's URL.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AlertError {
    #[error("a node runs a version that does not support alerts; upgrade all nodes first")]
    OlderNode,
    #[error("no alert targets are configured; add one with `jaco alert add`")]
    NoTargets,
    #[error("alert target {:?} not found; `jaco alert list` shows the targets", shortened(.0))]
    NoSuchTarget(String),
    #[error(
        "invalid alert target name: like a deployment name, it must start with a letter or digit, contain only \
         letters, digits, `_`, `.` or `-`, and have at most 63 characters"
    )]
    InvalidName,
    #[error("alert target {0} already exists; choose another name with --name, or run `jaco alert remove {0}` first")]
    NameTaken(String),
    #[error("the alert target kind must be webhook, slack, discord, ntfy, telegram, mail or heartbeat")]
    UnknownService,
    /// The URL or a flag is invalid for the target's service.
    #[error("{0}")]
    InvalidSettings(String),
    #[error("cannot encrypt the alert target's settings")]
    EncryptionFailed { reason: String },
    #[error("a cluster can have at most {limit} alert targets; `jaco alert list` shows them")]
    TooManyTargets { limit: usize },
    #[error("a cluster can have at most {limit} silences; `jaco alert list` shows them")]
    TooManySilences { limit: usize },
    #[error("a silence can last at most 30 days")]
    SilenceTooLong,
    #[error(
        "{:?} is not a node, deployment, service, route, problem kind, or the subject of a firing alert",
        shortened(.0)
    )]
    UnknownSubject(String),
    #[error("there is no silence for {}; specify the subject as shown by `jaco alert list`", silence_scope(.0))]
    NoSuchSilence(String),
}

/// Truncates a name, so that a URL that was passed as a name is not echoed.
fn shortened(name: &str) -> String {
    name.split("://").next().unwrap_or_default().chars().take(100).collect()
}

fn silence_scope(subject: &str) -> String {
    if subject == AlertSilence::ALL { "all alerts".to_owned() } else { format!("{:?}", shortened(subject)) }
}

impl From<AlertError> for UserError {
    fn from(error: AlertError) -> Self {
        let text = error.to_string();
        match error {
            AlertError::OlderNode => UserError::new(ErrorCode::VersionIncompatible, text),
            AlertError::NoTargets | AlertError::NoSuchTarget(_) => UserError::new(ErrorCode::AlertTargetNotFound, text),
            AlertError::NameTaken(_) => UserError::new(ErrorCode::NameConflict, text),
            AlertError::EncryptionFailed { reason } => UserError::internal(text, reason),
            AlertError::TooManyTargets { limit } | AlertError::TooManySilences { limit } => {
                UserError::new(ErrorCode::RequestTooLarge, text).with("limit", limit)
            }
            AlertError::InvalidName
            | AlertError::UnknownService
            | AlertError::InvalidSettings(_)
            | AlertError::SilenceTooLong
            | AlertError::UnknownSubject(_)
            | AlertError::NoSuchSilence(_) => UserError::new(ErrorCode::ValidationFailed, text),
        }
    }
}
