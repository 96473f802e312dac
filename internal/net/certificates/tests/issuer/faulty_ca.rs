//! Tests the issuer against CAs that misbehave.

use std::time::Duration;

use jaco_certificates::Change;
use jaco_state::{Store, Transaction};
use jaco_types::RouteTls::{self, Auto};
use jaco_types::{AcmeAccount, CertificateSource, FailureClass, ManagedCertificate};
use serde_json::json;

use crate::ca::{CaRequest, CaResponse, ScriptedCa};
use crate::leader::{Leader, domain};

const NAME: &str = "shop.example";
const HOUR_MS: u64 = 3_600_000;

async fn start(script: fn(&CaRequest<'_>) -> CaResponse) -> (Leader, ScriptedCa) {
    let mut leader = Leader::new();
    let ca = ScriptedCa::start(&leader, script).await;
    leader.lead(&ca.directory, |_| {}).await;
    leader.route(NAME, Auto);
    (leader, ca)
}

/// Waits for the domain's record after this many consecutive failures.
async fn after_failures(leader: &Leader, count: u32) -> ManagedCertificate {
    leader.record_with(NAME, |record| (record.failure.as_ref()?.count == count).then(|| record.clone())).await
}

fn new_account(request: &CaRequest<'_>) -> CaResponse {
    CaResponse::created(&format!("{}/account/{}", request.base, request.number), json!({"status": "valid"}))
}

/// Accepts every order, completes none, and requests another poll in a day.
fn never_finishing(request: &CaRequest<'_>) -> CaResponse {
    let order = json!({"status": "processing", "authorizations": [], "finalize": request.base});
    match request.path {
        "/account" => new_account(request),
        "/order" => CaResponse::created(&format!("{}/order/{}", request.base, request.number), order),
        _ => CaResponse { status: 200, fields: "Retry-After: 86400\r\n".to_owned(), body: order },
    }
}

#[tokio::test]
async fn stuck_order_is_resumed_twice_and_then_replaced() {
    let (leader, ca) = start(never_finishing).await;
    let mut kept_orders = Vec::new();
    for count in 1..=3 {
        let record = after_failures(&leader, count).await;
        let failure = record.failure.unwrap();
        assert_eq!(failure.class, FailureClass::CaUnreachable);
        assert_eq!(failure.retry_not_before_ms, leader.now() + HOUR_MS, "the CA has asked for a day");
        kept_orders.push(record.order.is_some());
        assert_eq!(ca.requests().iter().filter(|path| *path == "/order").count(), 1);
        leader.clock.advance(Duration::from_hours(1));
    }
    assert_eq!(kept_orders, [true, true, false]);
    after_failures(&leader, 4).await;
    assert!(ca.requests().ends_with(&["/order".to_owned(), "/order/2".to_owned()]), "{:?}", ca.requests());
}

#[tokio::test]
async fn a_deactivated_account_is_replaced_within_the_attempt() {
    let (leader, ca) = start(|request| match (request.path, request.number) {
        ("/account", _) => new_account(request),
        (_, 1) => CaResponse::problem("unauthorized", ""),
        (_, _) => CaResponse::problem("caa", ""),
    })
    .await;
    assert_eq!(after_failures(&leader, 1).await.failure.unwrap().class, FailureClass::Caa);
    assert_eq!(ca.requests(), ["/account", "/order", "/account", "/order"]);
    let accounts: Vec<String> = leader.store.view().list::<AcmeAccount>().map(|account| account.url.clone()).collect();
    assert_eq!(accounts, [ca.directory.replace("/directory", "/account/2")]);
}

#[tokio::test]
async fn ca_that_rejects_every_account_is_backed_off_after_three_accounts() {
    let (leader, ca) = start(|request| match request.path {
        "/account" => new_account(request),
        _ => CaResponse::problem("unauthorized", ""),
    })
    .await;
    let failure = after_failures(&leader, 1).await.failure.unwrap();
    assert_eq!((failure.class, failure.backoff_until_ms), (FailureClass::Protocol, leader.now() + HOUR_MS / 4));
    assert_eq!(ca.requests(), ["/account", "/order"].repeat(3));
    assert_eq!(leader.store.view().count::<AcmeAccount>(), 0);
}

#[tokio::test]
async fn manual_retry_drops_the_stored_order() {
    let (leader, ca) = start(|request| match request.path {
        "/order/1" => CaResponse::problem("serverInternal", ""),
        _ => never_finishing(request),
    })
    .await;
    assert!(after_failures(&leader, 1).await.order.unwrap().url.ends_with("/order/1"));
    leader.change(Change::Retry(domain(NAME))).await.unwrap();
    assert!(after_failures(&leader, 2).await.order.unwrap().url.ends_with("/order/2"), "{:?}", ca.requests());
}

/// Interrupts the first try, and rejects the resumed order's next step because an earlier request has just completed
/// it.
fn overtaking(request: &CaRequest<'_>, status: &str) -> CaResponse {
    let url = |path: &str| format!("{}/{path}", request.base);
    let order = |status: &str| json!({"status": status, "authorizations": [url("authz")], "finalize": url("step"), "certificate": url("chain")});
    let body = match (request.path, request.number) {
        ("/account", _) => return new_account(request),
        ("/order", _) | ("/order/1", 1) => order(status),
        ("/order/1", _) => order("valid"),
        ("/authz", _) => {
            let challenge = json!({"type": "http-01", "url": url("step"), "token": "t", "status": "pending"});
            json!({"identifier": {"type": "dns", "value": NAME}, "status": "pending", "challenges": [challenge]})
        }
        ("/step", 1) => return CaResponse::problem("serverInternal", ""),
        ("/step", _) => return CaResponse::problem(if status == "ready" { "orderNotReady" } else { "malformed" }, ""),
        _ => json!("this CA signs nothing"),
    };
    CaResponse::created(&url("order/1"), body)
}

#[tokio::test]
async fn a_resumed_order_continues_when_the_ca_has_just_validated_or_finalized_it() {
    let scripts: [fn(&CaRequest<'_>) -> CaResponse; 2] =
        [|request| overtaking(request, "pending"), |request| overtaking(request, "ready")];
    for script in scripts {
        let (leader, ca) = start(script).await;
        after_failures(&leader, 1).await;
        let request = ca.requests();
        assert_eq!(request.last().unwrap(), "/chain", "{request:?}");
        assert_eq!(request.iter().filter(|path| *path == "/order").count(), 1);
    }
}

#[tokio::test]
async fn a_renewal_names_the_old_certificate_until_an_order_with_it_fails() {
    let mut leader = Leader::new();
    let (sender, replacing) = std::sync::mpsc::channel();
    let script = move |request: &CaRequest<'_>| match (request.path, request.number) {
        ("/account", 2..) => new_account(request),
        ("/order", _) => {
            sender.send(request.payload["replaces"].is_string()).unwrap();
            CaResponse::problem("serverInternal", "")
        }
        _ => CaResponse::problem("serverInternal", ""),
    };
    let ca = ScriptedCa::start(&leader, script).await;
    leader.lead(&ca.directory, |_| {}).await;
    leader.change(Change::Authority { domains: vec![domain("example")], replace: false }).await.unwrap();
    leader.route(NAME, RouteTls::Internal);
    let record = leader.record_with(NAME, |record| record.issued.is_some().then(|| record.clone())).await;
    leader.stop().await;

    let source = Some(CertificateSource::Acme { directory: ca.directory.clone() });
    let issued = record.issued.clone().unwrap();
    leader.store.commit(Transaction::new("local").put(ManagedCertificate { source, ..record }).clone()).unwrap();
    leader.route(NAME, Auto);
    leader.clock.set_wall(issued.not_before_ms + issued.lifetime_ms() * 9 / 10);
    leader.lead(&ca.directory, |_| {}).await;
    after_failures(&leader, 1).await;
    assert_eq!(Vec::from_iter(replacing.try_iter()), [true, false]);
}
