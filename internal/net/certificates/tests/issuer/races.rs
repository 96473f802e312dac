//! Tests changes that are committed between the time the issuer or a command makes a decision and the time it writes.

use jaco_certificates::{Change, LETS_ENCRYPT};
use jaco_state::{MemoryStore, Store, Transaction, Write};
use jaco_testkit::{FaultyStore, claim, route};
use jaco_types::{
    AcmeAccount, Claim, ClaimKind, CustomCertificate, DashboardSite, Kind, ManagedCertificate, Route, RouteTls,
};
use serde_json::json;

use crate::ca::{CaRequest, CaResponse, ScriptedCa};
use crate::leader::{Leader, domain};

fn deletes(transaction: &Transaction, deleted: Kind) -> bool {
    transaction.writes.iter().any(|write| matches!(write, Write::Delete { kind, .. } if *kind == deleted))
}

/// Makes the certificate for `a.lan` unused, and commits `comeback` just before it is deleted.
async fn assert_certificate_stays(comeback: Transaction) {
    let mut leader = Leader::new();
    let store = FaultyStore::new(leader.store.clone());
    store.inject_race(
        |proposal| deletes(proposal, Kind::ManagedCertificate),
        move |store| _ = store.commit(comeback).unwrap(),
    );
    leader.lead(LETS_ENCRYPT, |issuer| issuer.store = store).await;
    leader.change(Change::Authority { domains: vec![domain("lan")], replace: false }).await.unwrap();
    leader.route("a.lan", RouteTls::Internal);
    let serial = leader.issued("a.lan", "").await.serial;

    leader.route("a.lan", RouteTls::Off);
    leader.passes().await;
    let view = leader.store.view();
    assert!(view.certificate_domains().contains_key(&domain("a.lan")), "no deletion was proposed");
    let issued = view.get::<ManagedCertificate>("a.lan").and_then(|record| record.issued.as_ref());
    assert_eq!(issued.map(|issued| &issued.serial), Some(&serial));
}

#[tokio::test]
async fn a_route_that_comes_back_during_the_deletion_keeps_its_certificate() {
    let mut apply = Transaction::new("local");
    apply.put(Route { tls: RouteTls::Internal, ..route("a.lan", "d", "s", 80) });
    apply.put(Claim { detail: RouteTls::Internal.as_str().to_owned(), ..claim(ClaimKind::Domain, "a.lan", "d") });
    assert_certificate_stays(apply).await;
}

#[tokio::test]
async fn a_dashboard_that_takes_the_domain_during_the_deletion_keeps_its_certificate() {
    let mut setting = Transaction::new("local");
    setting.put(DashboardSite { domain: Some(domain("a.lan")), tls: RouteTls::Internal, serves_api: false });
    assert_certificate_stays(setting).await;
}

const OTHER_ACCOUNT: &str = "https://ca.example/account/of-another-job";

/// Changes the URL of the only account, like a job that was rejected a moment earlier and has created a new account.
fn replace_account(store: &MemoryStore) {
    let rejected = store.view().list::<AcmeAccount>().next().unwrap().clone();
    let mut transaction = Transaction::new("local");
    transaction.put(AcmeAccount { url: OTHER_ACCOUNT.to_owned(), ..rejected });
    store.commit(transaction).unwrap();
}

/// Rejects the account on the first order, and ends the attempt on the second.
fn reject_account_once(request: &CaRequest<'_>) -> CaResponse {
    match (request.path, request.number) {
        ("/account", number) => {
            CaResponse::created(&format!("{}/account/{number}", request.base), json!({"status": "valid"}))
        }
        (_, 1) => CaResponse::problem("accountDoesNotExist", ""),
        (_, _) => CaResponse::problem("caa", ""),
    }
}

/// Lets a job make one attempt, whose second try must find the other job's account.
async fn assert_other_account_stays(leader: &Leader, ca: &ScriptedCa) {
    leader.route("shop.example", RouteTls::Auto);
    leader.result("caa").await;
    let accounts: Vec<String> = leader.store.view().list::<AcmeAccount>().map(|account| account.url.clone()).collect();
    assert_eq!(accounts, [OTHER_ACCOUNT]);
    assert_eq!(ca.requests(), ["/account", "/order", "/order"]);
}

#[tokio::test]
async fn account_that_replaces_the_rejected_one_during_the_order_is_kept() {
    let mut leader = Leader::new();
    let store = leader.store.clone();
    let script = move |request: &CaRequest<'_>| {
        if request.path == "/order" && request.number == 1 {
            replace_account(&store);
        }
        reject_account_once(request)
    };
    let ca = ScriptedCa::start(&leader, script).await;
    leader.lead(&ca.directory, |_| {}).await;
    assert_other_account_stays(&leader, &ca).await;
}

#[tokio::test]
async fn account_that_replaces_the_rejected_one_during_deletion_is_kept() {
    let mut leader = Leader::new();
    let store = FaultyStore::new(leader.store.clone());
    store.inject_race(|proposal| deletes(proposal, Kind::AcmeAccount), replace_account);
    let ca = ScriptedCa::start(&leader, reject_account_once).await;
    leader.lead(&ca.directory, |issuer| issuer.store = store).await;
    assert_other_account_stays(&leader, &ca).await;
}

#[tokio::test]
async fn a_custom_certificate_does_not_replace_a_wider_one_that_is_added_at_the_same_moment() {
    let leader = Leader::new();
    let add_narrow = Change::Add(leader.ca_root.issue(&domain("a.lan"), leader.now()).unwrap());
    leader.change(Change::Add(leader.ca_root.issue(&domain("a.lan"), leader.now()).unwrap())).await.unwrap();
    leader.route("www.a.lan", RouteTls::Auto);
    let stored = || leader.store.view().get::<CustomCertificate>("a.lan").unwrap().clone();
    let wide = CustomCertificate { domains: vec![domain("a.lan"), domain("www.a.lan")], ..stored() };
    let mut add_wide = Transaction::new("local");
    add_wide.put(wide.clone());
    let store = FaultyStore::new(leader.store.clone());
    store.inject_race(|_| true, move |store| _ = store.commit(add_wide).unwrap());

    let error = add_narrow.commit(&*store, &leader.sealing, "local", None, leader.now()).await.unwrap_err();
    assert!(error.message.starts_with("this certificate would replace the one that serves www.a.lan"), "{error}");
    assert_eq!(stored(), wide);
}
