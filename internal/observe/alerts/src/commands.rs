//! Converts admin commands into transactions. Pure, except for the encryption nonce.

use std::time::Duration;

use jaco_controlplane::Encryption;
use jaco_proto::v1;
use jaco_state::{Growth, Transaction, View};
use jaco_types::{AlertSilence, AlertTarget, ClusterMeta, DeploymentName, TargetTest, UserError};

use crate::error::AlertError;
use crate::silence::is_known_subject;
use crate::target::Target;

const MAX_TARGETS: usize = 16;
const MAX_SILENCES: usize = 100;
/// The maximum duration of a silence, so that a forgotten one eventually expires.
const MAX_SILENCE: Duration = Duration::from_hours(30 * 24);

/// A change to the targets or silences. It does not implement `Debug`, because URLs are secrets.
pub enum Command {
    /// Adds a target. Errors: `validation_failed`, `name_conflict`, `request_too_large`.
    Add(v1::AddAlertTargetRequest),
    /// Removes the target with this name. Errors: `alert_target_not_found`.
    Remove(String),
    /// Creates or ends a silence. Errors: `validation_failed`, `request_too_large`.
    Silence {
        /// What to silence, such as a node or a deployment; see [`AlertSilence::subject`].
        subject: String,
        /// The duration; zero ends the silence.
        duration: Duration,
    },
}

impl Command {
    pub(crate) fn plan(
        &self,
        view: &View,
        encryption: &Encryption,
        identity: &str,
        now_ms: u64,
    ) -> Result<Transaction, UserError> {
        if view.cluster().is_none_or(|cluster| cluster.feature_level < ClusterMeta::ALERTS_LEVEL) {
            return Err(AlertError::OlderNode.into());
        }
        let mut transaction = Transaction::new(identity);
        match self {
            Command::Add(request) => add(&mut transaction, view, encryption, request, now_ms)?,
            Command::Remove(name) => {
                let version =
                    view.version::<AlertTarget>(name).ok_or_else(|| AlertError::NoSuchTarget(name.clone()))?;
                transaction.check_unchanged::<AlertTarget>(name.clone(), Some(version));
                transaction
                    .audit("alert_target_remove", [("target", name.as_str())])
                    .delete::<AlertTarget>(name.clone());
            }
            Command::Silence { subject, duration } if duration.is_zero() => {
                end_silence(&mut transaction, view, subject, now_ms)?
            }
            Command::Silence { subject, duration } => {
                let until_ms = now_ms + check_duration(*duration)?;
                let silence = AlertSilence { subject: subject.clone(), until_ms, identity: identity.to_owned() };
                begin_silence(&mut transaction, view, silence, now_ms)?;
            }
        }
        Ok(transaction)
    }
}

fn add(
    transaction: &mut Transaction,
    view: &View,
    encryption: &Encryption,
    request: &v1::AddAlertTargetRequest,
    now_ms: u64,
) -> Result<(), UserError> {
    let name = &request.name;
    let target = Target::check(request)?;
    if DeploymentName::new(name.as_str()).is_err() {
        return Err(AlertError::InvalidName.into());
    }
    if view.get::<AlertTarget>(name).is_some() {
        return Err(AlertError::NameTaken(name.clone()).into());
    }
    if view.count::<AlertTarget>() >= MAX_TARGETS {
        return Err(AlertError::TooManyTargets { limit: MAX_TARGETS }.into());
    }
    let encryption_failed = |reason: String| AlertError::EncryptionFailed { reason };
    let text = serde_json::to_string(&target).map_err(|error| encryption_failed(error.to_string()))?;
    let settings = encryption.keyring_for(transaction, view)?.encrypt_text::<AlertTarget>(name, &text.into());
    let settings = settings.map_err(|error| encryption_failed(error.to_string()))?;
    transaction.check_unchanged::<AlertTarget>(name.clone(), None).within_quota(Growth::default());
    transaction.audit("alert_target_add", [("target", name.as_str()), ("service", request.service.as_str())]);
    let (name, service) = (name.clone(), request.service.clone());
    transaction.put(AlertTarget { name, service, host: target.host(), settings, added_at_ms: now_ms, last_test: None });
    Ok(())
}

/// Records each target's test result. Skips targets that were replaced in the meantime.
pub(crate) fn record_tests(
    view: &View,
    identity: &str,
    results: &[(&AlertTarget, Option<String>)],
) -> Option<Transaction> {
    let mut transaction = Transaction::new(identity);
    for (tested, failure) in results {
        let Some(target) = view.get::<AlertTarget>(&tested.name).filter(|target| target.id() == tested.id()) else {
            continue;
        };
        let number = target.last_test.as_ref().map_or(1, |test| test.number + 1);
        transaction.check_unchanged::<AlertTarget>(target.name.clone(), view.version::<AlertTarget>(&target.name));
        transaction
            .put(AlertTarget { last_test: Some(TargetTest { number, failure: failure.clone() }), ..target.clone() });
    }
    if transaction.is_empty() { None } else { Some(transaction) }
}

fn check_duration(duration: Duration) -> Result<u64, AlertError> {
    if duration > MAX_SILENCE {
        return Err(AlertError::SilenceTooLong);
    }
    Ok(duration.as_millis() as u64)
}

fn begin_silence(
    transaction: &mut Transaction,
    view: &View,
    silence: AlertSilence,
    now_ms: u64,
) -> Result<(), AlertError> {
    if !is_known_subject(view, &silence.subject) {
        return Err(AlertError::UnknownSubject(silence.subject));
    }
    let others = view.list::<AlertSilence>().filter(|other| other.subject != silence.subject);
    let (active, expired): (Vec<_>, Vec<_>) = others.partition(|other| other.until_ms > now_ms);
    if active.len() >= MAX_SILENCES {
        return Err(AlertError::TooManySilences { limit: MAX_SILENCES });
    }
    for AlertSilence { subject, .. } in expired {
        transaction.check_unchanged::<AlertSilence>(subject.clone(), view.version::<AlertSilence>(subject));
        transaction.delete::<AlertSilence>(subject.clone());
    }
    transaction
        .audit("alert_silence", [("subject", silence.subject.clone()), ("until_ms", silence.until_ms.to_string())]);
    transaction.put(silence);
    Ok(())
}

fn end_silence(transaction: &mut Transaction, view: &View, subject: &str, now_ms: u64) -> Result<(), AlertError> {
    if view.get::<AlertSilence>(subject).is_none_or(|silence| silence.until_ms <= now_ms) {
        return Err(AlertError::NoSuchSilence(subject.to_owned()));
    }
    transaction.audit("alert_silence", [("subject", subject.to_owned()), ("until_ms", now_ms.to_string())]);
    transaction.delete::<AlertSilence>(subject);
    Ok(())
}
