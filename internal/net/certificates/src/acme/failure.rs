//! Classifies order errors and adds advice. Does no I/O.

use std::time::Duration;

use instant_acme::{Error, Problem};
use jaco_types::FailureClass;

use crate::error::{JobError, KeyError};

/// Messages from the CA are truncated to this length, because they are stored.
const MAX_CHARACTERS: usize = 700;

/// Why an order produced no certificate.
pub(crate) enum OrderError {
    /// The failure is stored, and the order is retried after a backoff.
    Failed(Failure),
    /// This node cannot write or decrypt a record, usually because it is no longer the leader.
    Interrupted(JobError),
}

#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) class: FailureClass,
    pub(crate) message: String,
    pub(crate) retry_after: Option<Duration>,
    pub(crate) remedy: Remedy,
}

/// How to recover from a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Remedy {
    Retry,
    NewAccount,
    Backoff,
}

fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MAX_CHARACTERS).collect()
}

impl Failure {
    pub(crate) fn new(class: FailureClass, message: &str) -> Self {
        Failure { class, message: printable(message), retry_after: None, remedy: Remedy::Backoff }
    }

    pub(super) fn with_advice(self, advice: &str) -> Self {
        Failure { message: format!("{}; {}", self.message, printable(advice)), ..self }
    }

    /// Returns whether the CA rejected this specific request, so that a different request may succeed.
    pub(super) fn is_rejection(&self) -> bool {
        self.remedy == Remedy::Backoff && !matches!(self.class, FailureClass::RateLimited | FailureClass::CaUnreachable)
    }

    fn from_problem(problem: &Problem) -> Self {
        let kind = problem.r#type.as_deref().and_then(|urn| urn.rsplit(':').next()).unwrap_or_default();
        let reported =
            |class| Failure::new(class, &format!("the CA reports: {}", problem.detail.as_deref().unwrap_or(kind)));
        match kind {
            "connection" | "dns" | "incorrectResponse" | "tls" | "unauthorized" => reported(FailureClass::Validation),
            "caa" => reported(FailureClass::Caa)
                .with_advice("add a CAA record for this CA, or choose another CA with `jaco cluster set acme_ca=URL`"),
            "rateLimited" if problem.detail.as_deref().is_some_and(|detail| detail.contains("unpause")) => {
                reported(FailureClass::RateLimited)
                    .with_advice("waiting will not help; open the CA's unpause link, then run `jaco certificate retry`")
            }
            "rateLimited" => {
                reported(FailureClass::RateLimited).with_advice("the order is retried when the rate limit allows it")
            }
            "badNonce" | "serverInternal" => Failure { remedy: Remedy::Retry, ..reported(FailureClass::CaUnreachable) },
            "accountDoesNotExist" => Failure { remedy: Remedy::NewAccount, ..reported(FailureClass::Protocol) },
            "externalAccountRequired" => reported(FailureClass::Protocol)
                .with_advice("run `jaco cluster set acme_eab_key_id=ID acme_eab_hmac_key=FILE`"),
            _ => reported(FailureClass::Protocol),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Api(problem) => Failure::from_problem(&problem),
            Error::Timeout(until) => Failure {
                retry_after: until.map(|until| {
                    until.saturating_duration_since(std::time::Instant::now()).min(super::https::MAX_RETRY_DELAY)
                }),
                ..Failure::new(FailureClass::CaUnreachable, "timed out waiting for the CA to complete the order")
            },
            Error::Other(error) if error.is::<std::io::Error>() => {
                let failure = Failure::new(FailureClass::CaUnreachable, &error.to_string());
                Failure {
                    remedy: Remedy::Retry,
                    ..failure.with_advice(
                        "check the leader's outbound connectivity, and acme_ca and acme_ca_root in `jaco cluster \
                         settings`",
                    )
                }
            }
            other => Failure::new(FailureClass::Protocol, &format!("invalid response from the CA: {other}")),
        }
    }
}

impl From<Failure> for OrderError {
    fn from(failure: Failure) -> Self {
        OrderError::Failed(failure)
    }
}

impl From<Error> for OrderError {
    fn from(error: Error) -> Self {
        OrderError::Failed(error.into())
    }
}

impl From<JobError> for OrderError {
    fn from(error: JobError) -> Self {
        OrderError::Interrupted(error)
    }
}

impl From<KeyError> for OrderError {
    fn from(error: KeyError) -> Self {
        OrderError::Interrupted(error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem_failure(kind: &str, detail: &str) -> Failure {
        let kind = Some(format!("urn:ietf:params:acme:error:{kind}"));
        Error::Api(Problem { r#type: kind, detail: Some(detail.to_owned()), status: None, subproblems: Vec::new() })
            .into()
    }

    #[test]
    fn each_problem_of_the_ca_has_its_class_and_remedy() {
        for (kind, class, remedy, is_rejection) in [
            ("connection", FailureClass::Validation, Remedy::Backoff, true),
            ("unauthorized", FailureClass::Validation, Remedy::Backoff, true),
            ("caa", FailureClass::Caa, Remedy::Backoff, true),
            ("rateLimited", FailureClass::RateLimited, Remedy::Backoff, false),
            ("badNonce", FailureClass::CaUnreachable, Remedy::Retry, false),
            ("serverInternal", FailureClass::CaUnreachable, Remedy::Retry, false),
            ("accountDoesNotExist", FailureClass::Protocol, Remedy::NewAccount, false),
            ("alreadyReplaced", FailureClass::Protocol, Remedy::Backoff, true),
        ] {
            let failure = problem_failure(kind, "");
            assert_eq!(
                (failure.class, failure.remedy, failure.is_rejection()),
                (class, remedy, is_rejection),
                "{kind}"
            );
        }
    }

    #[test]
    fn paused_name_and_temporary_rate_limit_get_different_advice() {
        assert!(
            problem_failure("rateLimited", "visit the link to unpause").message.ends_with("`jaco certificate retry`")
        );
        assert!(problem_failure("rateLimited", "too many orders").message.ends_with("when the rate limit allows it"));
    }

    #[test]
    fn ca_message_is_truncated_and_stripped_of_control_characters() {
        assert_eq!(problem_failure("dns", "a\n\u{1b}[2Jb").message, "the CA reports: a  [2Jb");
        assert_eq!(problem_failure("dns", &"ä".repeat(5000)).message.chars().count(), MAX_CHARACTERS);
    }
}
