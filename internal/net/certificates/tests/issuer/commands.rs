//! Tests what operator commands write, and the exact errors with which they are rejected. No issuer runs.

use jaco_certificates::{Change, LETS_ENCRYPT};
use jaco_state::{Store, Transaction};
use jaco_types::{
    AcmeSettings, CLUSTER_KEY, ClusterMeta, CustomCertificate, ErrorCode, InternalAuthority, RouteTls, UserError,
};

use crate::leader::{Leader, domain};

fn with_settings() -> Leader {
    let leader = Leader::new();
    let settings = AcmeSettings { ca: "https://ca.example/".to_owned(), ..AcmeSettings::default() };
    leader.store.commit(Transaction::new("local").put(settings).clone()).unwrap();
    leader
}

async fn add(leader: &Leader, name: &str) -> Result<(), UserError> {
    leader.change(Change::Add(leader.ca_root.issue(&domain(name), leader.now()).unwrap())).await
}

fn custom(leader: &Leader, name: &str) -> CustomCertificate {
    leader.store.view().get::<CustomCertificate>(name).unwrap().clone()
}

#[tokio::test]
async fn custom_certificate_is_not_replaced_by_one_that_leaves_a_route_uncovered() {
    let leader = with_settings();
    add(&leader, "a.lan").await.unwrap();
    let wide = CustomCertificate { domains: vec![domain("a.lan"), domain("*.a.lan")], ..custom(&leader, "a.lan") };
    leader.store.commit(Transaction::new("local").put(wide.clone()).clone()).unwrap();
    leader.route("a.lan", RouteTls::Auto);
    leader.route("www.a.lan", RouteTls::Auto);

    let text = "this certificate would replace the one that serves www.a.lan, but does not cover that domain; if \
                this is intended, run `jaco certificate remove 'a.lan'` first";
    assert_eq!(add(&leader, "a.lan").await, Err(UserError::new(ErrorCode::ValidationFailed, text)));
    assert_eq!(custom(&leader, "a.lan"), wide);
    assert_eq!(add(&leader, "b.lan").await, Ok(()), "under another name it replaces nothing");

    leader.route("www.a.lan", RouteTls::Off);
    add(&leader, "a.lan").await.unwrap();
    assert_eq!(custom(&leader, "a.lan").domains, [domain("a.lan")]);
}

#[tokio::test]
async fn remove_and_retry_name_the_domain_that_they_do_not_find() {
    let leader = with_settings();
    add(&leader, "*.a.lan").await.unwrap();
    for (change, name, text) in [
        (
            Change::Remove as fn(_) -> _,
            "x.a.lan",
            "no custom certificate is named x.a.lan; the certificate that covers this domain is named '*.a.lan'",
        ),
        (
            Change::Remove,
            "b.lan",
            "no custom certificate is named b.lan; certificates that JACO manages are deleted with their routes",
        ),
        (Change::Retry, "b.lan", "b.lan has no failed order to retry; run `jaco certificate list` to see its status"),
    ] {
        let expected = UserError::new(ErrorCode::CertificateNotFound, text).with("domain", name);
        assert_eq!(leader.change(change(domain(name))).await, Err(expected));
    }
}

#[tokio::test]
async fn internal_ca_root_is_kept_unless_explicitly_replaced() {
    let leader = with_settings();
    let create_ca = async |zones: &[&str], replace| {
        let domains = zones.iter().copied().map(domain).collect();
        leader.change(Change::Authority { domains, replace }).await.map_err(|error| error.code)
    };
    let root = || leader.store.view().get::<InternalAuthority>(CLUSTER_KEY).unwrap().root.serial.clone();
    create_ca(&["lan", "corp"], false).await.unwrap();
    let first = root();
    assert_eq!(create_ca(&["corp", "lan"], false).await, Ok(()));
    for other in [&["lan"][..], &["lan", "home"], &["lan", "corp", "home"]] {
        assert_eq!(create_ca(other, false).await, Err(ErrorCode::NameConflict), "{other:?}");
    }
    for invalid in [&[][..], &["*.lan"], &["lan"; 65]] {
        assert_eq!(create_ca(invalid, true).await, Err(ErrorCode::ValidationFailed), "{invalid:?}");
    }
    assert_eq!(root(), first);
    create_ca(&["lan", "corp"], true).await.unwrap();
    assert_ne!(root(), first);
}

#[tokio::test]
async fn rejected_setting_is_named_with_its_problem() {
    let leader = with_settings();
    for (key, value, problem) in [
        ("acme_ca", "https://user@ca.example/", "the value must be an https URL"),
        ("acme_email", "nobody", "the value must be an email address"),
        ("acme_eab_hmac_key", "a+b/", "the value must be base64url-encoded"),
        ("acme_profile", "two words", "the value is too long, or contains spaces or other invalid characters"),
        ("acme_enabled", "yes", "the value must be true or false"),
        ("node_down_after", "11m", "the value must be between 5s and 10m"),
        ("mesh_cidr", "10.0.0.0/16", "this setting cannot be changed after `jaco cluster init`"),
        ("dashboard_api", "yes", "the value must be true or false"),
        ("dashboard_tls", "passthrough", "the value must be auto, internal or off"),
        ("dashboard_domain", "*.lan", "the value must be a single domain name, such as jaco.example.org"),
    ] {
        let expected = UserError::new(ErrorCode::ValidationFailed, format!("{key}: {problem}")).with("field", key);
        assert_eq!(leader.set(&[(key, value)]).await, Err(expected));
    }
    leader.set(&[("acme_ca", "")]).await.unwrap();
    assert_eq!(leader.store.view().get::<AcmeSettings>(CLUSTER_KEY).unwrap().ca, LETS_ENCRYPT);
}

#[tokio::test]
async fn commands_wait_for_the_first_settings_and_for_the_upgrade_of_all_nodes() {
    let leader = Leader::new();
    assert_eq!(leader.set(&[("acme_enabled", "true")]).await.unwrap_err().code, ErrorCode::NoLeader);
    let cluster = leader.store.view().cluster().unwrap().clone();
    let older = ClusterMeta { feature_level: ClusterMeta::HTTPS_LEVEL - 1, ..cluster };
    leader.store.commit(Transaction::new("local").put(older).clone()).unwrap();
    assert_eq!(add(&leader, "a.lan").await.unwrap_err().code, ErrorCode::VersionIncompatible);
}
