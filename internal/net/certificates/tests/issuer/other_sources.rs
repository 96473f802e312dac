//! Tests the internal CA, custom certificates, session ticket secrets and settings.

use std::time::Duration;

use jaco_certificates::{Change, LETS_ENCRYPT};
use jaco_identity::WebCertificate;
use jaco_state::{Store, Transaction};
use jaco_types::{CLUSTER_KEY, ClusterMeta, DashboardLogin, ErrorCode, ManagedCertificate, RouteTls, TicketSecrets};

use crate::leader::{Leader, domain};

const DAY_MS: u64 = 86_400_000;

async fn start() -> Leader {
    let mut leader = Leader::new();
    leader.lead(LETS_ENCRYPT, |_| {}).await;
    leader
}

#[tokio::test]
async fn internal_ca_keeps_renewing_for_its_domains_for_a_year() {
    let leader = start().await;
    let create_ca =
        async |zone, replace| leader.change(Change::Authority { domains: vec![domain(zone)], replace }).await;
    leader.route("a.lan", RouteTls::Internal);
    assert!(leader.result("no_authority").await.ends_with("--domains lan`"));
    create_ca("an", false).await.unwrap();
    assert!(leader.result("no_authority").await.ends_with("--domains an,lan`"));
    assert_eq!(create_ca("lan", false).await.unwrap_err().code, ErrorCode::NameConflict);
    create_ca("lan", true).await.unwrap();
    let mut issued = leader.issued("a.lan", "").await;
    for _ in 0..19 {
        leader.clock.advance(Duration::from_millis(20 * DAY_MS));
        assert!(leader.now() < issued.not_after_ms);
        issued = leader.issued("a.lan", &issued.serial).await;
    }
    create_ca("lan", true).await.unwrap();
    assert_ne!(leader.issued("a.lan", &issued.serial).await.issuer, issued.issuer);
    leader.route("a.lan", RouteTls::Off);
    leader.passes().await;
    assert_eq!(leader.store.view().count::<ManagedCertificate>(), 0);
}

#[tokio::test]
async fn the_ticket_secret_costs_one_write_a_day_while_a_route_has_tls() {
    let leader = start().await;
    let writes_after = async |hours| {
        let before = leader.store.view().index();
        leader.clock.advance(Duration::from_hours(hours));
        leader.passes().await;
        leader.store.view().index() - before
    };
    assert_eq!(writes_after(48).await, 0);
    leader.route("a.lan", RouteTls::Auto);
    for (hours, writes) in [(0, 1), (23, 0), (1, 1), (24, 1)] {
        assert_eq!(writes_after(hours).await, writes);
    }
    assert_eq!(leader.store.view().get::<TicketSecrets>(CLUSTER_KEY).unwrap().secrets.len(), 2);
    leader.result("not_public").await;
}

#[tokio::test]
async fn custom_certificates_are_validated_limited_and_monitored_for_expiry() {
    let leader = start().await;
    let issue = |name: &str, at| leader.ca_root.issue(&domain(name), at).unwrap();
    let good = issue("*.a.lan", leader.now());
    for (bad, reason) in [
        (WebCertificate { key: leader.ca_root.key.clone(), ..good.clone() }, "does not match"),
        (WebCertificate { chain: good.chain.repeat(2), ..good.clone() }, "do not include the issuer"),
        (WebCertificate { chain: good.chain.repeat(99), ..good.clone() }, "limit"),
        (issue("a.lan", leader.now() - 31 * DAY_MS), "expired at"),
        (issue("a.lan", leader.now() + DAY_MS), "is not valid until"),
        (leader.ca_root.clone(), "no DNS name"),
    ] {
        let error = leader.change(Change::Add(bad)).await.unwrap_err();
        assert!(error.code == ErrorCode::ValidationFailed && error.message.contains(reason), "{error}");
    }
    leader.change(Change::Add(WebCertificate { chain: good.chain + good.key.reveal(), key: good.key })).await.unwrap();
    assert!(!leader.store.view().custom_certificate(&domain("x.a.lan")).unwrap().issued.chain.contains("PRIVATE"));
    leader.route("x.a.lan", RouteTls::Auto);
    assert_eq!(leader.result("issued").await, "");
    leader.clock.advance(Duration::from_millis(26 * DAY_MS));
    assert!(leader.result("issued").await.contains("jaco certificate add"));
    for number in 1..=256 {
        assert_eq!(
            leader.change(Change::Add(issue(&format!("{number}.lan"), leader.now()))).await.is_ok(),
            number < 256
        );
    }
    assert!(leader.change(Change::Remove(domain("x.a.lan"))).await.unwrap_err().message.contains("*.a.lan"));
    leader.change(Change::Remove(domain("*.a.lan"))).await.unwrap();
    leader.result("not_public").await;
}

#[tokio::test]
async fn settings_change_all_or_not_at_all() {
    let leader = start().await;
    let index = leader.store.view().index();
    for bad in [
        ("acme_ca", "http://a"),
        ("acme_email", "a"),
        ("acme_ca_root", "a"),
        ("acme_eab_key_id", "a"),
        ("node_down_after", "1s"),
        ("acme_dns_hook", "/bin/sh"),
        ("ipam_pool", ""),
    ] {
        assert_eq!(leader.set(&[("acme_enabled", "false"), bad]).await.unwrap_err().code, ErrorCode::ValidationFailed);
    }
    assert_eq!(leader.store.view().index(), index);
    leader.set(&[("node_down_after", "1m")]).await.unwrap();
    assert_eq!(leader.store.view().cluster().unwrap().node_down_after_ms, 60_000);
}

#[tokio::test]
async fn a_managed_certificate_takes_over_from_a_forgotten_custom_one() {
    let leader = start().await;
    leader.change(Change::Authority { domains: vec![domain("lan")], replace: false }).await.unwrap();
    leader.change(Change::Add(leader.ca_root.issue(&domain("a.lan"), leader.now()).unwrap())).await.unwrap();
    leader.route("a.lan", RouteTls::Internal);
    leader.passes().await;
    assert_eq!(leader.store.view().count::<ManagedCertificate>(), 0);
    leader.clock.advance(Duration::from_millis(28 * DAY_MS));
    leader.issued("a.lan", "").await;
    assert!(leader.store.view().custom_certificate(&domain("a.lan")).is_none());
}

#[tokio::test]
async fn the_dashboard_gets_a_free_domain_with_a_certificate_once_every_node_is_upgraded() {
    let leader = start().await;
    let set = async |domain| leader.set(&[("dashboard_domain", domain)]).await.map_err(|error| error.code);
    assert_eq!(set("jaco.lan").await, Err(ErrorCode::VersionIncompatible));
    let cluster = leader.store.view().cluster().unwrap().clone();
    let upgraded = ClusterMeta { feature_level: ClusterMeta::DASHBOARD_LEVEL, ..cluster };
    leader.store.commit(Transaction::new("local").put(upgraded).clone()).unwrap();
    leader.route("taken.lan", RouteTls::Off);
    leader.route("*.own-tls.lan", RouteTls::Passthrough);
    for domain in ["taken.lan", "jaco.own-tls.lan"] {
        assert_eq!(set(domain).await, Err(ErrorCode::RouteConflict), "{domain}");
    }
    for domain in ["*.lan", "10.0.0.1", "https://jaco.lan", "jaco.lan:8443"] {
        assert_eq!(set(domain).await, Err(ErrorCode::ValidationFailed), "{domain}");
    }
    set("JACO.lan").await.unwrap();
    assert!(leader.result("not_public").await.contains("dashboard_tls=internal"));
    leader.set(&[("dashboard_tls", "internal")]).await.unwrap();
    leader.change(Change::Authority { domains: vec![domain("lan")], replace: false }).await.unwrap();
    leader.issued("jaco.lan", "").await;

    let login = DashboardLogin {
        hash: "h".into(),
        is_link: false,
        identity: "local".into(),
        token_hash: None,
        expires_at_ms: u64::MAX,
    };
    leader.store.commit(Transaction::new("local").put(login).clone()).unwrap();
    leader.set(&[("dashboard_api", "true")]).await.unwrap();
    assert_eq!(leader.store.view().count::<DashboardLogin>(), 1);
    set("").await.unwrap();
    assert_eq!(leader.store.view().count::<DashboardLogin>(), 0);
}
