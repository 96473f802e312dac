//! Defines the errors of alert commands, and converts them to user errors.

use jaco_types::{AlertSilence, ErrorCode, UserError};

/// Why an alert command was rejected. No message includes a target's URL.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AlertError {
    #[error("a node runs a version without alerts: upgrade every node first")]
    OlderNode,
    #[error("alerts have no target yet; `jaco alert add` makes one")]
    NoTargets,
    #[error("no target of alerts is named {:?}; `jaco alert list` shows them", shortened(.0))]
    NoSuchTarget(String),
    #[error("the name of a target has lower-case letters, digits, - and _, as that of a deployment")]
    InvalidName,
    #[error("there is a target {0} already; give this one a --name, or run `jaco alert remove {0}` first")]
    NameTaken(String),
    #[error("the kind of a target is webhook, slack, discord, ntfy, telegram, mail or heartbeat")]
    UnknownService,
    /// The URL or a flag is invalid for the target's service.
    #[error("{0}")]
    InvalidSettings(String),
    #[error("the target cannot be sealed")]
    Unsealed { reason: String },
    #[error("a cluster has at most {limit} targets of alerts; `jaco alert list` shows them")]
    TooManyTargets { limit: usize },
    #[error("a cluster has at most {limit} silences; `jaco alert list` shows them")]
    TooManySilences { limit: usize },
    #[error("a silence lasts at most 30 days")]
    SilenceTooLong,
    #[error(
        "{:?} is no node, deployment, service, route or kind of problem, and no open alert has it as its subject",
        shortened(.0)
    )]
    UnknownSubject(String),
    #[error("there is no silence of {}; give its subject as `jaco alert list` shows it", covered_by(.0))]
    NoSuchSilence(String),
}

/// Truncates a name, so that a URL that was passed as a name is not echoed.
fn shortened(name: &str) -> String {
    name.split("://").next().unwrap_or_default().chars().take(100).collect()
}

fn covered_by(subject: &str) -> String {
    if subject == AlertSilence::ALL { "all alerts".to_owned() } else { format!("{:?}", shortened(subject)) }
}

impl From<AlertError> for UserError {
    fn from(error: AlertError) -> Self {
        let text = error.to_string();
        match error {
            AlertError::OlderNode => UserError::new(ErrorCode::VersionIncompatible, text),
            AlertError::NoTargets | AlertError::NoSuchTarget(_) => UserError::new(ErrorCode::AlertTargetNotFound, text),
            AlertError::NameTaken(_) => UserError::new(ErrorCode::NameConflict, text),
            AlertError::Unsealed { reason } => UserError::internal(text, reason),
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
