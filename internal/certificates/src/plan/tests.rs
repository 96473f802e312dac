use jaco_types::SealedValue;

use super::*;

const NOW: u64 = 20_000 * DAY_MS;

fn source() -> CertificateSource {
    CertificateSource::Acme { directory: LETS_ENCRYPT.to_owned() }
}

fn issued(life: u64) -> IssuedCertificate {
    let (chain, issuer, serial, key) =
        (String::new(), String::new(), "01".to_owned(), SealedValue { epoch: 1, bytes: String::new() });
    IssuedCertificate { chain, key, issuer, serial, not_before_ms: NOW, not_after_ms: NOW + life, stored_at_ms: NOW }
}

fn record(issued: Option<IssuedCertificate>) -> ManagedCertificate {
    ManagedCertificate { issued, source: Some(source()), ..ManagedCertificate::new(Domain::new("a.org").unwrap()) }
}

#[test]
fn every_life_is_renewed_at_two_thirds_with_time_for_failures_before_the_warning() {
    for life in [90 * DAY_MS, 64 * DAY_MS, 45 * DAY_MS, 6 * DAY_MS, 10 * MINUTE_MS] {
        let due = next_attempt_ms(&record(Some(issued(life))), &source(), 1, NOW);
        assert_eq!(due, NOW + life * 2 / 3);
        assert!(!is_overdue(&issued(life), due + backoff_ms(9, Some(&issued(life)), due)));
        assert!(is_overdue(&issued(life), NOW + life * 6 / 7));
    }
}

#[test]
fn a_wrong_clock_causes_neither_a_flood_of_orders_nor_an_expiry() {
    let ahead = NOW + 400 * DAY_MS;
    let record = record(Some(IssuedCertificate { stored_at_ms: ahead, ..issued(90 * DAY_MS) }));
    assert_eq!(next_attempt_ms(&record, &source(), 1, ahead), ahead + 6 * HOUR_MS);
    assert_eq!(next_attempt_ms(&record, &source(), 1, NOW), NOW + 60 * DAY_MS);
}

#[test]
fn new_settings_end_the_backoff_but_not_the_wait_that_the_ca_asked_for() {
    assert_eq!(
        [1, 2, 3, 24, 25, 99].map(|count| backoff_ms(count, None, NOW) / MINUTE_MS),
        [15, 30, 60, 60, 120, 1440]
    );
    let busy = |class, failures| pause_of_busy_ca(class, Some(std::time::Duration::from_secs(7)), failures);
    assert_eq!(busy(FailureClass::CaUnreachable, 1), Some(7_000));
    assert_eq!([busy(FailureClass::CaUnreachable, 6), busy(FailureClass::Validation, 1)], [None, None]);
    let failure = CertificateFailure {
        class: FailureClass::RateLimited,
        message: String::new(),
        count: 1,
        at_ms: NOW,
        backoff_until_ms: NOW + 9,
        retry_not_before_ms: NOW + 5,
        source: source(),
        settings_version: 1,
    };
    let record = ManagedCertificate { failure: Some(failure), ..record(None) };
    assert_eq!([1, 2].map(|version| next_attempt_ms(&record, &source(), version, NOW)), [NOW + 9, NOW + 5]);
    assert_eq!(next_attempt_ms(&record, &CertificateSource::Acme { directory: "other".into() }, 2, NOW), 0);
}

#[test]
fn the_suggested_window_is_spread_and_never_too_late() {
    let of = |serial: u32| {
        time_in_window(&IssuedCertificate { serial: serial.to_string(), ..issued(DAY_MS) }, NOW, NOW + HOUR_MS)
    };
    assert!(of(1) != of(2) && (0..50).all(|serial| (NOW..NOW + HOUR_MS).contains(&of(serial))));
    assert_eq!(time_in_window(&issued(10 * DAY_MS), NOW + 20 * DAY_MS, NOW), NOW + 8 * DAY_MS);
}

#[test]
fn an_account_stays_below_the_limit_of_orders() {
    assert_eq!(orders_paused_until(&[NOW; NEW_ORDERS - 1], NOW), None);
    assert_eq!(orders_paused_until(&[NOW; NEW_ORDERS], NOW), Some(NOW + ORDER_WINDOW_MS));
    assert_eq!(orders_paused_until(&[NOW; NEW_ORDERS], NOW + ORDER_WINDOW_MS), None);
}

#[test]
fn a_clock_from_before_the_root_is_not_credible() {
    assert_eq!([NOW - 1, NOW].map(|now| is_clock_credible(&View::default(), &issued(DAY_MS), now)), [false, true]);
}
