//! Tests orders, renewals and their failures.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use jaco_certificates::{Change, Staging};
use jaco_failover::{Caller, Hook};
use jaco_identity::{SystemWallClock, WallClock};
use jaco_proto::v1::DnsLoginRequest;
use jaco_state::{BoxFuture, Commit, MemoryStore, ProposeError, Store, Transaction, Write};
use jaco_testkit::{AsStore, Knot, StoreWrapper, has_executables};
use jaco_types::{AcmeAccount, ClusterMeta, Entity, ErrorCode, ManagedCertificate, RouteTls::Auto};
use serde_json::{Value, json};

use crate::ca::{INSTALLED, Pebble, ScriptedCa, newest_pebble, post};
use crate::leader::{Leader, domain, until};

const NAME: &str = "shop.example";
const WILDCARD: &str = "*.shop.example";

async fn start(bin_dir: &str, config: Value) -> (Leader, Pebble) {
    let mut leader = Leader::new();
    let pebble = Pebble::start(bin_dir, &leader, config).await;
    leader.lead(&pebble.directory, |_| {}).await;
    (leader, pebble)
}

/// Drops the renewal times that the CA suggests. Pebble supports ARI since version 2.6, and has no setting to disable
/// it.
struct WithoutAri(Arc<MemoryStore>);

impl StoreWrapper for WithoutAri {
    fn inner(&self) -> &dyn Store {
        &*self.0
    }

    fn propose(&self, mut transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        for write in &mut transaction.writes {
            if let Write::Put(Entity::ManagedCertificate(record)) = write {
                record.suggested_renewal_ms = None;
            }
        }
        self.0.propose(transaction)
    }
}

/// Pebble dates certificates by the system clock. The test clock is therefore reset after each renewal, so that the new
/// certificate has its full lifetime.
#[tokio::test]
async fn six_day_and_ten_minute_certificates_are_renewed_in_time_twice() {
    if !has_executables(&["/usr/bin/pebble"]) {
        return;
    }
    for seconds in [6 * 86_400, 600] {
        let (mut leader, pebble) = start(INSTALLED, json!({"certificateValidityPeriod": seconds})).await;
        let store = Arc::new(AsStore(WithoutAri(leader.store.clone())));
        leader.lead(&pebble.directory, |issuer| issuer.store = store).await;
        leader.route(NAME, Auto);
        let mut issued = leader.issued(NAME, "").await;
        for (orders, percent) in [(1, 68), (2, 80)] {
            leader.clock.set_wall(issued.not_before_ms + issued.lifetime_ms() * 65 / 100);
            leader.passes().await;
            assert_eq!(pebble.orders(), orders);
            leader.clock.set_wall(issued.not_before_ms + issued.lifetime_ms() * percent / 100);
            issued = leader.issued(NAME, &issued.serial).await;
            leader.clock.set_wall(SystemWallClock.now_ms());
        }
        drop(pebble);
        leader.clock.set_wall(issued.not_before_ms + issued.lifetime_ms() * 95 / 100);
        assert!(leader.result("ca_unreachable").await.contains("expires at"));
        assert_eq!(leader.issued(NAME, "").await, issued, "the old certificate stays");
    }
}

#[tokio::test]
async fn many_domains_share_one_account_and_each_has_one_order() {
    if !has_executables(&["/usr/bin/pebble"]) {
        return;
    }
    let (leader, pebble) = start(INSTALLED, json!({})).await;
    let names: Vec<_> = (0..10).map(|number| format!("{number}.{NAME}")).collect();
    names.iter().for_each(|name| leader.route(name, Auto));
    for name in &names {
        leader.issued(name, "").await;
    }
    assert_eq!(
        (pebble.orders(), pebble.logged("accounts in memory"), leader.store.view().count::<AcmeAccount>()),
        (10, 1, 1)
    );
}

#[tokio::test]
async fn a_domain_that_does_not_point_here_is_explained_and_backed_off_by_every_leader() {
    if !has_executables(&["/usr/bin/pebble"]) {
        return;
    }
    let (mut leader, pebble) = start(INSTALLED, json!({})).await;
    leader.network.names_exist.store(false, SeqCst);
    leader.network.points_here.store(false, SeqCst);
    leader.route(NAME, Auto);
    leader.result("name_not_found").await;
    leader.passes().await;
    let index = leader.store.view().index();
    leader.clock.advance(Duration::from_secs(30));
    leader.passes().await;
    assert_eq!(
        (pebble.orders(), leader.store.view().index()),
        (0, index),
        "waiting for a name costs no order and no write"
    );
    leader.network.names_exist.store(true, SeqCst);
    for (count, minutes) in [(1, 15), (2, 30), (3, 60), (4, 60)] {
        leader.clock.advance(Duration::from_mins(1));
        let failure =
            leader.record_with(NAME, |record| record.failure.clone().filter(|failure| failure.count == count)).await;
        assert!(failure.message.contains("127.0.0.1, where a different server responds"), "{failure:?}");
        leader.clock.advance(Duration::from_mins(minutes - 1));
        leader.lead("", |_| {}).await;
        assert_eq!(pebble.orders(), count as usize);
    }
    leader.network.points_here.store(true, SeqCst);
    leader.change(Change::Retry(domain(NAME))).await.unwrap();
    leader.issued(NAME, "").await;
}

#[tokio::test]
async fn rate_limit_and_caa_are_reported_and_retry_after_blocks_manual_retry() {
    let mut leader = Leader::new();
    let limited = ScriptedCa::rejecting(&leader, "rateLimited", "Retry-After: 18446744073709551615\r\n").await;
    let forbidden = ScriptedCa::rejecting(&leader, "caa", "").await;
    leader.lead(&limited.directory, |_| {}).await;
    leader.route(NAME, Auto);
    leader.result("rate_limited").await;
    assert_eq!(
        leader.record_with(NAME, |record| record.failure.clone()).await.retry_not_before_ms,
        leader.now() + 7 * 86_400_000
    );
    assert_eq!(leader.change(Change::Retry(domain(NAME))).await.unwrap_err().code, ErrorCode::CertFailed);
    leader.set(&[("acme_ca", &forbidden.directory)]).await.unwrap();
    assert!(leader.result("caa").await.contains("CAA record"));
}

#[tokio::test]
async fn staging_comes_first_and_never_blocks_production_for_ever() {
    if !has_executables(&["/usr/bin/pebble"]) {
        return;
    }
    let (mut leader, production) = start(INSTALLED, json!({})).await;
    let good = Pebble::start(INSTALLED, &leader, json!({"certificateValidityPeriod": 600})).await;
    let blind = Pebble::start(INSTALLED, &leader, json!({"httpPort": 1})).await;
    let broken = ScriptedCa::rejecting(&leader, "malformed", "").await;
    for (before, (directory, held_back)) in
        [(&good.directory, 0), (&broken.directory, 0), (&blind.directory, 2)].into_iter().enumerate()
    {
        let name = format!("{before}.{NAME}");
        leader
            .lead("", |issuer| {
                issuer.staging = Staging { production: production.directory.clone(), directory: directory.clone() }
            })
            .await;
        leader.route(&name, Auto);
        for count in 1..=held_back {
            leader.record_with(&name, |record| record.failure.clone().filter(|failure| failure.count == count)).await;
            assert_eq!(production.orders(), before);
            leader.clock.advance(Duration::from_mins(5));
        }
        assert!(leader.issued(&name, "").await.lifetime_ms() > 600_000, "the certificate of staging is never stored");
    }
    assert_eq!([&good, &blind, &production].map(Pebble::orders), [1, 3, 3]);
}

#[tokio::test]
async fn external_account_can_be_set_after_the_ca_requires_it() {
    if !has_executables(&["/usr/bin/pebble"]) {
        return;
    }
    let key = "a2V5".repeat(12);
    let (leader, _pebble) =
        start(INSTALLED, json!({"externalAccountBindingRequired": true, "externalAccountMACKeys": {"id": key}})).await;
    leader.route(NAME, Auto);
    assert!(leader.result("protocol").await.contains("acme_eab_key_id"));
    leader.set(&[("acme_eab_key_id", "id"), ("acme_eab_hmac_key", &key)]).await.unwrap();
    leader.issued(NAME, "").await;
    let view = leader.store.view();
    let stored =
        format!("{:?}", (Vec::from_iter(view.records().map(|record| &record.body)), Vec::from_iter(view.audit())));
    assert!([&key, "PRIVATE KEY", "pkcs8"].iter().all(|secret| !stored.contains(secret)));
}

#[tokio::test]
async fn a_wildcard_needs_the_hook_which_runs_without_capabilities() {
    if !has_executables(&["/usr/bin/pebble", "curl"]) {
        return;
    }
    let (mut leader, pebble) = start(INSTALLED, json!({})).await;
    leader.route(WILDCARD, Auto);
    assert!(leader.result("dns_setup").await.contains("acme_dns_hook"));
    let dir = tempfile::tempdir().unwrap();
    let hook = dir.path().join("hook");
    let set = format!(r#"curl -fs -d "{{\"host\": \"$2\", \"value\": \"$3\"}}" {}/set-txt"#, pebble.dns_management);
    std::fs::write(&hook, format!("#!/bin/sh\necho $1 $(grep CapPrm /proc/self/status) >>$0.log\n{set}\n")).unwrap();
    std::fs::set_permissions(&hook, PermissionsExt::from_mode(0o755)).unwrap();
    leader.lead("", |issuer| issuer.dns_hook = Some(Hook(hook.clone()))).await;
    leader.clock.advance(Duration::from_mins(15));
    leader.issued(WILDCARD, "").await;
    assert_eq!(
        std::fs::read_to_string(hook.with_extension("log")).unwrap(),
        "present CapPrm: 0000000000000000\ncleanup CapPrm: 0000000000000000\n"
    );
}

async fn log_in(leader: &Leader, knot: &Knot) {
    let cluster = ClusterMeta { feature_level: ClusterMeta::FAILOVER_LEVEL, ..jaco_testkit::cluster_meta() };
    leader.store.commit(Transaction::new("local").put(cluster).clone()).unwrap();
    let [zone, provider, endpoint, secret] = [NAME, "rfc2136", &knot.address.to_string(), Knot::KEY].map(str::to_owned);
    let login = DnsLoginRequest { zone, provider, endpoint, secret, request_id: None };
    leader.dns().login(&login, Caller { identity: "local", request: None }).await.unwrap();
}

#[tokio::test]
async fn a_wildcard_is_issued_with_the_credentials_of_its_zone() {
    if !has_executables(&["/usr/bin/pebble"]) {
        return;
    }
    let Some(knot) = Knot::start("_acme-challenge TXT foreign").await else { return };
    let mut leader = Leader::new();
    log_in(&leader, &knot).await;
    let pebble = Pebble::with_resolver(INSTALLED, &leader, json!({}), Some(knot.address)).await;
    leader.lead(&pebble.directory, |_| {}).await;
    leader.route(WILDCARD, Auto);
    leader.issued(WILDCARD, "").await;
    assert_eq!(knot.query("_acme-challenge.shop.example", "TXT"), "\"foreign\"");
    assert!(knot.serial() >= 3, "the record was added and removed");
}

#[tokio::test]
async fn a_wildcard_is_issued_with_the_one_record_that_the_status_names() {
    let Some(bin_dir) = newest_pebble("a_wildcard_is_issued_with_the_one_record_that_the_status_names") else { return };
    for has_credentials in [false, true] {
        let (leader, pebble) = start(bin_dir, json!({})).await;
        leader.route(WILDCARD, Auto);
        let message = leader.result("dns_setup").await;
        let (host, value) = message.split('`').nth(1).and_then(|record| record.split_once(" TXT ")).expect(&message);
        post(&pebble.dns_management, "set-txt", json!({"host": host, "value": value.trim_matches('"')})).await;
        // Credentials for a DNS server that has stopped must not keep this record from being used.
        if has_credentials {
            let Some(knot) = Knot::start("").await else { return };
            log_in(&leader, &knot).await;
        }
        leader.change(Change::Retry(domain(WILDCARD))).await.unwrap();
        leader.issued(WILDCARD, "").await;
    }
}

#[tokio::test]
async fn a_profile_is_ordered_and_the_ca_can_call_for_an_early_renewal() {
    let Some(bin_dir) = newest_pebble("a_profile_is_ordered_and_the_ca_can_call_for_an_early_renewal") else { return };
    let profiles = json!({"default": {"validityPeriod": 7_776_000}, "short": {"validityPeriod": 518_400}});
    let (leader, pebble) = start(bin_dir, json!({"profiles": profiles})).await;
    leader.set(&[("acme_profile", "short")]).await.unwrap();
    leader.route(NAME, Auto);
    let first = leader.issued(NAME, "").await;
    assert!(leader.record_with(NAME, |record| record.suggested_renewal_ms).await > leader.now() + 86_400_000);
    let now = json!({"suggestedWindow": {"start": "2020-01-01T00:00:00Z", "end": "2020-01-02T00:00:00Z"}});
    post(&pebble.management, "set-renewal-info/", json!({"Certificate": first.chain, "ARIResponse": now.to_string()}))
        .await;
    leader.passes().await;
    leader.clock.advance(Duration::from_hours(7));
    assert!(first.lifetime_ms().max(leader.issued(NAME, &first.serial).await.lifetime_ms()) <= 518_400_000);
    // Pebble cannot find a serial number that needs a leading zero: https://github.com/letsencrypt/pebble/issues/550
    let is_named = || pebble.logged("is a replacement of") > 0 || first.serial.starts_with("00");
    until(|| is_named().then_some(()).ok_or("the order does not name the old certificate")).await;
}

#[tokio::test]
async fn a_certificate_that_the_ca_fails_to_look_up_is_renewed() {
    let Some(bin_dir) = newest_pebble("a_certificate_that_the_ca_fails_to_look_up_is_renewed") else { return };
    let (leader, _pebble) = start(bin_dir, json!({})).await;
    leader.route(NAME, Auto);
    let mut unknown = leader.issued(NAME, "").await;
    // This character is within the serial number.
    let at = "-----BEGIN CERTIFICATE-----\n".len() + 25;
    unknown.chain.replace_range(at..=at, if &unknown.chain[at..=at] == "A" { "B" } else { "A" });
    leader.record_with(NAME, |record| record.suggested_renewal_ms).await;
    let record = leader.record_with(NAME, |record| Some(record.clone())).await;
    let record = ManagedCertificate { issued: Some(unknown.clone()), ..record };
    leader.store.commit(Transaction::new("local").put(record).clone()).unwrap();
    leader.clock.set_wall(unknown.not_before_ms + unknown.lifetime_ms() * 9 / 10);
    assert_ne!(leader.issued(NAME, &unknown.serial).await.chain, unknown.chain);
}
