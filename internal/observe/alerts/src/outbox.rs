//! Sends each target one message at a time, with rate limiting and retry backoff. A target that hangs does not block
//! the others.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jaco_state::BoxFuture;
use jaco_types::{DeliveryFailure, TargetTest};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::courier::Undelivered;
use crate::message::Notice;

/// The delay after a message. Alerts that become due in the meantime are batched. The strictest service, a Telegram
/// group, accepts 20 messages per minute.
const GAP: Duration = Duration::from_secs(30);
const HEARTBEAT: Duration = Duration::from_secs(60);
/// The retry delay doubles with each failure, from the initial value up to the maximum.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
const LONGEST_PAUSE: Duration = Duration::from_mins(5);
/// The retry delay after a failure that an operator must fix.
const PAUSE_FOR_OPERATOR: Duration = Duration::from_mins(15);

/// A message in flight.
pub(crate) struct Parcel {
    /// Same as [`jaco_types::AlertTarget::id`].
    pub(crate) target: String,
    /// Empty for a heartbeat.
    pub(crate) notices: Vec<Notice>,
}

#[derive(Default)]
struct Pace {
    is_sending: bool,
    not_before: Option<Instant>,
    failures: u32,
}

#[derive(Default)]
pub(crate) struct Outbox {
    /// The last failure, by target.
    pub(crate) failures: BTreeMap<String, DeliveryFailure>,
    /// The number of the last processed test, by target.
    pub(crate) tests: BTreeMap<String, u64>,
    /// Whether `failures` or `tests` differ from the stored state.
    pub(crate) is_changed: bool,
    paces: BTreeMap<String, Pace>,
    sending: JoinSet<(Parcel, Result<(), Undelivered>)>,
}

impl Outbox {
    pub(crate) fn new(failures: BTreeMap<String, DeliveryFailure>, tests: BTreeMap<String, u64>) -> Outbox {
        Outbox { failures, tests, ..Outbox::default() }
    }

    /// Discards the state of all targets other than `targets`.
    pub(crate) fn keep(&mut self, targets: &BTreeSet<String>) {
        let before = self.failures.len();
        self.failures.retain(|target, _| targets.contains(target));
        self.paces.retain(|target, _| targets.contains(target));
        self.tests.retain(|target, _| targets.contains(target));
        self.is_changed |= self.failures.len() != before;
    }

    /// Processes a test result like a delivery. A successful test ends the retry backoff, because an operator has fixed
    /// the target.
    pub(crate) fn heed(&mut self, target: &str, test: &TargetTest, now_ms: u64) {
        if self.tests.insert(target.to_owned(), test.number) == Some(test.number) {
            return;
        }
        self.is_changed = true;
        if let Some(reason) = test.failure.clone() {
            self.failures.entry(target.to_owned()).or_insert(DeliveryFailure {
                reason,
                since_ms: now_ms,
                is_final: false,
            });
        } else if self.failures.remove(target).is_some()
            && let Some(pace) = self.paces.get_mut(target)
        {
            (pace.not_before, pace.failures) = (None, 0);
        }
    }

    pub(crate) fn is_ready_for(&self, target: &str) -> bool {
        let waits = |pace: &Pace| pace.is_sending || pace.not_before.is_some_and(|time| Instant::now() < time);
        !self.paces.get(target).is_some_and(waits) && !self.failures.get(target).is_some_and(|failure| failure.is_final)
    }

    pub(crate) fn is_sending_to(&self, target: &str) -> bool {
        self.paces.get(target).is_some_and(|pace| pace.is_sending)
    }

    pub(crate) fn send(&mut self, parcel: Parcel, delivery: BoxFuture<'static, Result<(), Undelivered>>) {
        self.paces.entry(parcel.target.clone()).or_default().is_sending = true;
        self.sending.spawn(async move { (parcel, delivery.await) });
    }

    /// Waits for a delivery to finish. Cancel safe.
    pub(crate) async fn next(&mut self) -> (Parcel, Result<(), Undelivered>) {
        match self.sending.join_next().await {
            Some(Ok(ended)) => ended,
            // Otherwise its target would wait forever. The supervisor restarts the sender.
            Some(Err(error)) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => std::future::pending().await,
        }
    }

    /// Records the result of a delivery.
    pub(crate) fn settle(&mut self, parcel: &Parcel, outcome: &Result<(), Undelivered>, now_ms: u64) {
        let pace = self.paces.entry(parcel.target.clone()).or_default();
        let backoff = FIRST_PAUSE.saturating_mul(1 << pace.failures.min(16)).min(LONGEST_PAUSE);
        let is_heartbeat = parcel.notices.is_empty();
        let pause = match outcome {
            // A longer delay would make the heartbeat service report the cluster as down.
            Err(Undelivered::Later(_, asked)) if is_heartbeat => backoff.min(HEARTBEAT).max(asked.unwrap_or_default()),
            Ok(()) | Err(Undelivered::Refused(_) | Undelivered::Gone(_)) if is_heartbeat => HEARTBEAT,
            Ok(()) => GAP,
            Err(Undelivered::Later(_, asked)) => backoff.max(asked.unwrap_or_default()),
            Err(Undelivered::Refused(_) | Undelivered::Gone(_)) => PAUSE_FOR_OPERATOR,
        };
        let failures = if outcome.is_ok() { 0 } else { pace.failures.saturating_add(1) };
        *pace = Pace { is_sending: false, not_before: Some(Instant::now() + pause), failures };

        let before = self.failures.remove(&parcel.target);
        let failure = outcome.as_ref().err().map(|error| DeliveryFailure {
            reason: error.reason().to_owned(),
            since_ms: before.as_ref().map_or(now_ms, |before| before.since_ms),
            is_final: matches!(error, Undelivered::Gone(_)),
        });
        self.is_changed |= failure != before;
        if let Some(failure) = failure {
            if before.as_ref() != Some(&failure) {
                tracing::warn!(id = parcel.target, reason = failure.reason, "alert delivery failed");
            }
            self.failures.insert(parcel.target.clone(), failure);
        }
    }
}
