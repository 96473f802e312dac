use std::time::Duration;

use jaco_types::FailureClass::{CaUnreachable, Caa, DnsSetup, NameNotFound, Protocol, RateLimited, Validation};
use jaco_types::{AcmeOrder, CertificateSource, Domain, EncryptedValue};

use super::*;
use crate::plan::DAY_MS;

const NOW: u64 = 20_000 * DAY_MS;

/// A domain that has a stored order at the start of each attempt.
struct Attempts {
    record: ManagedCertificate,
    goal: JobParams,
    on_staging: bool,
}

impl Attempts {
    fn new() -> Self {
        let goal =
            JobParams { source: CertificateSource::Acme { directory: "a".into() }, term: 1, settings_version: 7 };
        Attempts { record: ManagedCertificate::new(Domain::new("a.org").unwrap()), goal, on_staging: false }
    }

    fn on_staging() -> Self {
        Attempts { on_staging: true, ..Attempts::new() }
    }

    /// Records a failure, and returns whether it is audited.
    fn fail(&mut self, class: FailureClass, retry_after: Option<Duration>) -> bool {
        let key = EncryptedValue { epoch: 1, bytes: String::new() };
        self.record.order = Some(AcmeOrder { account: "a".into(), url: "u".into(), key, key_authorization: None });
        let failure = Failure { retry_after, ..Failure::new(class, "why") };
        let attempt = FailedAttempt { failure: &failure, params: &self.goal, on_staging: self.on_staging, at_ms: NOW };
        let is_audited = attempt.is_audited(&self.record);
        attempt.write_to(&mut self.record);
        is_audited
    }

    /// Records a failure, and returns the delay until the next attempt.
    fn delay_after(&mut self, class: FailureClass, retry_after: Option<Duration>) -> Duration {
        self.fail(class, retry_after);
        let due_ms = plan::next_attempt_ms(&self.record, &self.goal.source, self.goal.settings_version, NOW);
        Duration::from_millis(due_ms.saturating_sub(NOW))
    }
}

#[test]
fn only_an_outage_of_the_ca_keeps_the_order_and_only_twice() {
    let mut attempts = Attempts::new();
    let kept = [CaUnreachable; 4].map(|class| {
        attempts.fail(class, None);
        attempts.record.order.is_some()
    });
    assert_eq!(kept, [true, true, false, false]);
    for class in [NameNotFound, Validation, Caa, RateLimited, DnsSetup, Protocol] {
        let mut attempts = Attempts::new();
        attempts.fail(class, None);
        assert_eq!(attempts.record.order, None, "{class:?}");
    }
}

#[test]
fn only_a_rate_limit_can_request_a_delay_over_an_hour() {
    let [week, hour] = [7 * 24, 1].map(Duration::from_hours);
    let delays = [RateLimited, CaUnreachable, Protocol].map(|class| Attempts::new().delay_after(class, Some(week)));
    assert_eq!(delays, [week, hour, hour]);
}

#[test]
fn busy_ca_sets_the_first_five_delays() {
    let mut attempts = Attempts::new();
    let delays = [1, 30, 30, 30, 30, 30]
        .map(|seconds| attempts.delay_after(CaUnreachable, Some(Duration::from_secs(seconds))).as_secs());
    assert_eq!(delays, [5, 30, 30, 30, 30, 3600]);
}

#[test]
fn backoff_grows_per_ca_and_a_missing_name_does_not_count() {
    let mut attempts = Attempts::new();
    let minutes =
        [Validation, NameNotFound, Caa, Protocol].map(|class| attempts.delay_after(class, None).as_secs() / 60);
    assert_eq!(minutes, [15, 0, 30, 60]);
    attempts.goal.source = CertificateSource::Acme { directory: "b".into() };
    assert_eq!(attempts.delay_after(Validation, None), Duration::from_mins(15));
}

#[test]
fn a_failure_is_audited_three_times_and_again_when_its_class_changes() {
    let mut attempts = Attempts::new();
    let audited = [Caa, Caa, Caa, Caa, Protocol, Protocol].map(|class| attempts.fail(class, None));
    assert_eq!(audited, [true, true, true, false, true, false]);
}

#[test]
fn staging_ends_with_the_third_failed_validation_or_with_any_fault_of_its_own() {
    let mut attempts = Attempts::on_staging();
    let steps = [NameNotFound, Validation, Caa, Validation]
        .map(|class| (attempts.delay_after(class, None).as_secs() / 60, attempts.record.staging_done));
    assert_eq!(steps, [(0, false), (5, false), (5, false), (0, true)]);
    for class in [CaUnreachable, RateLimited, Protocol] {
        let mut attempts = Attempts::on_staging();
        attempts.fail(class, Some(Duration::from_hours(1)));
        let ManagedCertificate { staging_done, order, failure, .. } = attempts.record;
        assert_eq!((staging_done, order, failure), (true, None, None), "{class:?}");
    }
}
