//! Sends each target one message at a time, with rate limiting and retry backoff. A target that hangs does not block
//! the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::BoxFuture;
use jaco_types::{DeliveryFailure, TargetTest};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::message::Notice;
use crate::notifier::DeliveryError;

/// The delay after a message. Alerts that become due in the meantime are batched. The strictest service, a Telegram
/// group, accepts 20 messages per minute.
const SEND_INTERVAL: Duration = Duration::from_secs(30);
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(60);
/// The retry delay doubles with each failure, from the initial value up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_mins(5);
/// The retry delay after a failure that an operator must fix.
const REJECTED_RETRY_DELAY: Duration = Duration::from_mins(15);

/// A message in flight.
pub(crate) struct Delivery {
    /// Same as [`jaco_types::AlertTarget::id`].
    pub(crate) target: String,
    /// The alerts that the message reports. Empty for a request to a heartbeat target (a dead man's switch).
    pub(crate) notices: Vec<Notice>,
}

#[derive(Default)]
struct SendState {
    is_sending: bool,
    not_before: Option<Instant>,
    failures: u32,
}

#[derive(Default)]
pub(crate) struct Outbox {
    /// The last failure, by target.
    pub(crate) failures: BTreeMap<String, DeliveryFailure>,
    /// The sequence number of the last `jaco alert test` whose result was applied to `failures`, by target.
    pub(crate) tests: BTreeMap<String, u64>,
    /// Whether `failures` or `tests` differ from the stored state.
    pub(crate) is_dirty: bool,
    states: BTreeMap<String, SendState>,
    sending: JoinSet<(Delivery, Result<(), DeliveryError>)>,
}

impl Outbox {
    pub(crate) fn new(failures: BTreeMap<String, DeliveryFailure>, tests: BTreeMap<String, u64>) -> Outbox {
        Outbox { failures, tests, ..Outbox::default() }
    }

    /// Discards the state of all targets other than `targets`.
    pub(crate) fn retain(&mut self, targets: &BTreeSet<String>) {
        let previous = self.failures.len();
        self.failures.retain(|target, _| targets.contains(target));
        self.states.retain(|target, _| targets.contains(target));
        self.tests.retain(|target, _| targets.contains(target));
        self.is_dirty |= self.failures.len() != previous;
    }

    /// Processes a test result like a delivery. A successful test ends the retry backoff, because an operator has fixed
    /// the target.
    pub(crate) fn record_test(&mut self, target: &str, test: &TargetTest, now_ms: u64) {
        if self.tests.insert(target.to_owned(), test.number) == Some(test.number) {
            return;
        }
        self.is_dirty = true;
        if let Some(reason) = test.failure.clone() {
            self.failures.entry(target.to_owned()).or_insert(DeliveryFailure {
                reason,
                since_ms: now_ms,
                is_final: false,
            });
        } else if self.failures.remove(target).is_some()
            && let Some(state) = self.states.get_mut(target)
        {
            (state.not_before, state.failures) = (None, 0);
        }
    }

    pub(crate) fn is_ready_for(&self, target: &str) -> bool {
        let is_blocked =
            |state: &SendState| state.is_sending || state.not_before.is_some_and(|time| Instant::now() < time);
        !self.states.get(target).is_some_and(is_blocked)
            && !self.failures.get(target).is_some_and(|failure| failure.is_final)
    }

    pub(crate) fn is_sending_to(&self, target: &str) -> bool {
        self.states.get(target).is_some_and(|state| state.is_sending)
    }

    pub(crate) fn send(&mut self, outgoing: Delivery, delivery: BoxFuture<'static, Result<(), DeliveryError>>) {
        self.states.entry(outgoing.target.clone()).or_default().is_sending = true;
        self.sending.spawn(async move { (outgoing, delivery.await) });
    }

    /// Waits for a delivery to finish. Cancel safe.
    pub(crate) async fn next(&mut self) -> (Delivery, Result<(), DeliveryError>) {
        match self.sending.join_next().await {
            Some(Ok(finished)) => finished,
            // Propagate the panic, or the task's target would stay marked as sending forever. The supervisor restarts
            // the sender.
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => std::future::pending().await,
        }
    }

    /// Records the result of a delivery.
    pub(crate) fn record_result(&mut self, outgoing: &Delivery, outcome: &Result<(), DeliveryError>, now_ms: u64) {
        let state = self.states.entry(outgoing.target.clone()).or_default();
        let backoff = INITIAL_BACKOFF.saturating_mul(1 << state.failures.min(16)).min(MAX_BACKOFF);
        let is_heartbeat = outgoing.notices.is_empty();
        let delay = match outcome {
            // Cap the backoff, because a longer delay would make the heartbeat service report the cluster as down.
            Err(DeliveryError::Retryable(_, requested)) if is_heartbeat => {
                backoff.min(HEARTBEAT_INTERVAL).max(requested.unwrap_or_default())
            }
            Ok(()) | Err(DeliveryError::Rejected(_) | DeliveryError::Gone(_)) if is_heartbeat => HEARTBEAT_INTERVAL,
            Ok(()) => SEND_INTERVAL,
            Err(DeliveryError::Retryable(_, requested)) => backoff.max(requested.unwrap_or_default()),
            Err(DeliveryError::Rejected(_) | DeliveryError::Gone(_)) => REJECTED_RETRY_DELAY,
        };
        let failures = if outcome.is_ok() { 0 } else { state.failures.saturating_add(1) };
        *state = SendState { is_sending: false, not_before: Some(Instant::now() + delay), failures };

        let previous = self.failures.remove(&outgoing.target);
        let failure = outcome.as_ref().err().map(|error| DeliveryFailure {
            reason: error.reason().to_owned(),
            since_ms: previous.as_ref().map_or(now_ms, |previous| previous.since_ms),
            is_final: matches!(error, DeliveryError::Gone(_)),
        });
        self.is_dirty |= failure != previous;
        if let Some(failure) = failure {
            if previous.as_ref() != Some(&failure) {
                tracing::warn!(id = outgoing.target, reason = failure.reason, "alert delivery failed");
            }
            self.failures.insert(outgoing.target.clone(), failure);
        }
    }
}
