use std::sync::Arc;

use jaco_state::{MemoryStore, Store, SystemClock, Transaction};
use jaco_types::{CertificateFailure, EncryptedValue, NodeId, NodeState};

use super::*;

const NOW: u64 = 20_000 * DAY_MS;

fn source() -> CertificateSource {
    CertificateSource::Acme { directory: LETS_ENCRYPT.to_owned() }
}

fn issued(lifetime: u64) -> IssuedCertificate {
    let (chain, issuer, serial, key) =
        (String::new(), String::new(), "01".to_owned(), EncryptedValue { epoch: 1, bytes: String::new() });
    IssuedCertificate {
        chain,
        key,
        issuer,
        serial,
        not_before_ms: NOW,
        not_after_ms: NOW + lifetime,
        stored_at_ms: NOW,
    }
}

fn record(issued: Option<IssuedCertificate>) -> ManagedCertificate {
    ManagedCertificate { issued, source: Some(source()), ..ManagedCertificate::new(Domain::new("a.org").unwrap()) }
}

#[test]
fn renewal_at_two_thirds_of_lifetime_leaves_time_to_retry_before_the_warning() {
    for lifetime in [90 * DAY_MS, 64 * DAY_MS, 45 * DAY_MS, 6 * DAY_MS, 10 * MINUTE_MS] {
        let due = next_attempt_ms(&record(Some(issued(lifetime))), &source(), 1, NOW);
        assert_eq!(due, NOW + lifetime * 2 / 3);
        assert!(!is_overdue(&issued(lifetime), due + backoff_ms(9, Some(&issued(lifetime)), due)));
        assert!(is_overdue(&issued(lifetime), NOW + lifetime * 6 / 7));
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
fn new_settings_end_the_backoff_but_not_a_delay_requested_by_the_ca() {
    assert_eq!(
        [1, 2, 3, 24, 25, 99].map(|count| backoff_ms(count, None, NOW) / MINUTE_MS),
        [15, 30, 60, 60, 120, 1440]
    );
    let busy = |class, failures| busy_ca_delay_ms(class, Some(std::time::Duration::from_secs(7)), failures);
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
    assert_eq!(orders_paused_until(&[NOW; MAX_NEW_ORDERS - 1], NOW), None);
    assert_eq!(orders_paused_until(&[NOW; MAX_NEW_ORDERS], NOW), Some(NOW + ORDER_WINDOW_MS));
    assert_eq!(orders_paused_until(&[NOW; MAX_NEW_ORDERS], NOW + ORDER_WINDOW_MS), None);
}

#[test]
fn a_clock_from_before_the_root_is_not_credible() {
    assert_eq!([NOW - 1, NOW].map(|now| is_clock_plausible(&View::default(), &issued(DAY_MS), now)), [false, true]);
}

fn view_with(fill: impl FnOnce(&mut Transaction) -> &mut Transaction) -> View {
    let store = MemoryStore::new(Arc::new(SystemClock::new()));
    store.commit(fill(&mut Transaction::new("test")).clone()).unwrap();
    store.view()
}

fn settings(ca: &str) -> AcmeSettings {
    AcmeSettings { enabled: true, ca: ca.to_owned(), ..AcmeSettings::default() }
}

/// Returns a domain's certificate source, or the result that blocks it.
fn source_of(view: &View, name: &str, tls: RouteTls, now_ms: u64) -> &'static str {
    match provisioning(view, &Domain::new(name).unwrap(), tls, now_ms) {
        Provisioning::Custom(_) => "custom",
        Provisioning::Managed(CertificateSource::Acme { .. }) => "acme",
        Provisioning::Managed(CertificateSource::Internal { .. }) => "internal",
        Provisioning::Blocked { result, .. } => result,
    }
}

#[test]
fn domain_is_ordered_only_from_a_ca_that_can_validate_it() {
    let of_all = |settings: AcmeSettings| {
        let view = view_with(|transaction| transaction.put(settings));
        ["a.org", "a.lan", "nas", "192.0.2.1"].map(|name| source_of(&view, name, RouteTls::Auto, NOW))
    };
    assert_eq!(of_all(settings(LETS_ENCRYPT)), ["acme", "not_public", "not_public", "not_a_name"]);
    assert_eq!(of_all(settings("https://ca.lan/")), ["acme", "acme", "acme", "not_a_name"]);
    assert_eq!(of_all(AcmeSettings { enabled: false, ..settings(LETS_ENCRYPT) })[..3], ["acme_disabled"; 3]);
    assert_eq!(source_of(&View::default(), "a.org", RouteTls::Auto, NOW), "upgrade_pending");
}

#[test]
fn internal_ca_signs_within_its_zones_even_without_acme() {
    let authority = InternalAuthority { domains: vec![Domain::new("a.lan").unwrap()], root: issued(DAY_MS) };
    let settings = AcmeSettings { enabled: false, ..settings(LETS_ENCRYPT) };
    let view = view_with(|transaction| transaction.put(settings).put(authority));
    assert_eq!(
        ["a.lan", "*.x.a.lan", "ba.lan", "lan"].map(|name| source_of(&view, name, RouteTls::Internal, NOW)),
        ["internal", "internal", "no_authority", "no_authority"]
    );
}

#[test]
fn expiring_custom_certificate_is_replaced_if_a_ca_is_available() {
    let around = |name: &str, lifetime, left| {
        let domain = Domain::new(name).unwrap();
        let custom = CustomCertificate { name: domain.clone(), domains: vec![domain], issued: issued(lifetime) };
        let view = view_with(|transaction| transaction.put(settings(LETS_ENCRYPT)).put(custom));
        [left + 1, left].map(|left| source_of(&view, name, RouteTls::Auto, NOW + lifetime - left))
    };
    assert_eq!(around("a.org", 90 * DAY_MS, 3 * DAY_MS), ["custom", "acme"]);
    assert_eq!(around("a.org", 6 * DAY_MS, DAY_MS), ["custom", "acme"]);
    assert_eq!(around("a.lan", 90 * DAY_MS, 0), ["custom", "custom"]);
}

#[test]
fn a_clock_is_credible_until_most_nodes_disagree_with_it() {
    let with_disagreeing = |count| {
        let status = |id| NodeStatus {
            id: NodeId(id),
            state: NodeState::Ready,
            details: if id <= count { [(CLOCK_SKEW_DETAIL.to_owned(), String::new())].into() } else { [].into() },
            short_silences: Default::default(),
        };
        let view = view_with(|transaction| (1..=4).fold(transaction, |transaction, id| transaction.put(status(id))));
        is_clock_plausible(&view, &issued(DAY_MS), NOW)
    };
    assert_eq!([0, 2, 3].map(with_disagreeing), [true, true, false]);
}

#[test]
fn future_timestamps_delay_nothing() {
    let ahead = NOW + 400 * DAY_MS;
    let failure = CertificateFailure {
        class: FailureClass::RateLimited,
        message: String::new(),
        count: 1,
        at_ms: ahead,
        backoff_until_ms: ahead + 9,
        retry_not_before_ms: ahead + 5,
        source: source(),
        settings_version: 1,
    };
    assert_eq!(next_attempt_ms(&ManagedCertificate { failure: Some(failure), ..record(None) }, &source(), 1, NOW), 0);
    assert_eq!(orders_paused_until(&[ahead; MAX_NEW_ORDERS], NOW), None);
    let internal = CertificateSource::Internal { root: "01".to_owned() };
    let signed_ahead = ManagedCertificate {
        source: Some(internal.clone()),
        ..record(Some(IssuedCertificate { stored_at_ms: ahead, ..issued(30 * DAY_MS) }))
    };
    assert_eq!(next_attempt_ms(&signed_ahead, &internal, 1, NOW), 0);
}

#[test]
fn the_time_that_the_ca_suggests_counts_once_the_certificate_has_its_minimum_age() {
    let due = |suggested_ms| {
        let record =
            ManagedCertificate { suggested_renewal_ms: Some(suggested_ms), ..record(Some(issued(90 * DAY_MS))) };
        next_attempt_ms(&record, &source(), 1, NOW) - NOW
    };
    assert_eq!([0, NOW + DAY_MS, NOW + 70 * DAY_MS].map(due), [6 * HOUR_MS, DAY_MS, 70 * DAY_MS]);
}

#[test]
fn staging_is_for_new_single_names_at_its_production_ca() {
    let applies = |settings: &AcmeSettings, record: &ManagedCertificate| Staging::default().applies(settings, record);
    let usual = settings(LETS_ENCRYPT);
    assert!(applies(&usual, &record(None)));
    assert!(!applies(&usual, &ManagedCertificate { staging_done: true, ..record(None) }));
    assert!(!applies(&usual, &ManagedCertificate::new(Domain::new("*.a.org").unwrap())));
    assert!(!applies(&settings("https://ca.lan/"), &record(None)));
    assert!(!applies(&AcmeSettings { skip_staging: true, ..usual }, &record(None)));
}
