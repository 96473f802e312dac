//! Tests the issuer against CAs that misbehave.

use std::time::Duration;

use jaco_certificates::Change;
use jaco_state::Store;
use jaco_types::{AcmeAccount, FailureClass, ManagedCertificate, RouteTls::Auto};
use serde_json::json;

use crate::ca::{Answer, Asked, ScriptedCa};
use crate::leader::{Leader, domain};

const NAME: &str = "shop.example";
const HOUR_MS: u64 = 3_600_000;

async fn start(script: fn(&Asked<'_>) -> Answer) -> (Leader, ScriptedCa) {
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

fn new_account(asked: &Asked<'_>) -> Answer {
    Answer::created(&format!("{}/account/{}", asked.base, asked.number), json!({"status": "valid"}))
}

/// Accepts every order, completes none, and requests another poll in a day.
fn never_finishing(asked: &Asked<'_>) -> Answer {
    let order = json!({"status": "processing", "authorizations": [], "finalize": asked.base});
    match asked.path {
        "/account" => new_account(asked),
        "/order" => Answer::created(&format!("{}/order/{}", asked.base, asked.number), order),
        _ => Answer { status: 200, fields: "Retry-After: 86400\r\n".to_owned(), body: order },
    }
}

#[tokio::test]
async fn a_stuck_order_is_resumed_twice_and_then_given_up_for_a_new_one() {
    let (leader, ca) = start(never_finishing).await;
    let mut kept_orders = Vec::new();
    for count in 1..=3 {
        let record = after_failures(&leader, count).await;
        let failure = record.failure.unwrap();
        assert_eq!(failure.class, FailureClass::CaUnreachable);
        assert_eq!(failure.retry_not_before_ms, leader.now() + HOUR_MS, "the CA has asked for a day");
        kept_orders.push(record.order.is_some());
        assert_eq!(ca.asked().iter().filter(|path| *path == "/order").count(), 1);
        leader.clock.advance(Duration::from_hours(1));
    }
    assert_eq!(kept_orders, [true, true, false]);
    after_failures(&leader, 4).await;
    assert!(ca.asked().ends_with(&["/order".to_owned(), "/order/2".to_owned()]), "{:?}", ca.asked());
}

#[tokio::test]
async fn a_deactivated_account_is_replaced_within_the_attempt() {
    let (leader, ca) = start(|asked| match (asked.path, asked.number) {
        ("/account", _) => new_account(asked),
        (_, 1) => Answer::problem("unauthorized", ""),
        (_, _) => Answer::problem("caa", ""),
    })
    .await;
    assert_eq!(after_failures(&leader, 1).await.failure.unwrap().class, FailureClass::Caa);
    assert_eq!(ca.asked(), ["/account", "/order", "/account", "/order"]);
    let accounts: Vec<String> = leader.store.view().list::<AcmeAccount>().map(|account| account.url.clone()).collect();
    assert_eq!(accounts, [ca.directory.replace("/directory", "/account/2")]);
}

#[tokio::test]
async fn a_ca_that_refuses_every_account_gets_three_and_is_backed_off() {
    let (leader, ca) = start(|asked| match asked.path {
        "/account" => new_account(asked),
        _ => Answer::problem("unauthorized", ""),
    })
    .await;
    let failure = after_failures(&leader, 1).await.failure.unwrap();
    assert_eq!((failure.class, failure.backoff_until_ms), (FailureClass::Protocol, leader.now() + HOUR_MS / 4));
    assert_eq!(ca.asked(), ["/account", "/order"].repeat(3));
    assert_eq!(leader.store.view().count::<AcmeAccount>(), 0);
}

#[tokio::test]
async fn a_retry_of_the_operator_drops_the_stored_order() {
    let (leader, ca) = start(|asked| match asked.path {
        "/order/1" => Answer::problem("serverInternal", ""),
        _ => never_finishing(asked),
    })
    .await;
    assert!(after_failures(&leader, 1).await.order.unwrap().url.ends_with("/order/1"));
    leader.change(Change::Retry(domain(NAME))).await.unwrap();
    assert!(after_failures(&leader, 2).await.order.unwrap().url.ends_with("/order/2"), "{:?}", ca.asked());
}

/// Interrupts the first try, and rejects the resumed order's next step because an earlier request has just completed
/// it.
fn overtaking(asked: &Asked<'_>, status: &str) -> Answer {
    let url = |path: &str| format!("{}/{path}", asked.base);
    let order = |status: &str| json!({"status": status, "authorizations": [url("authz")], "finalize": url("step"), "certificate": url("chain")});
    let body = match (asked.path, asked.number) {
        ("/account", _) => return new_account(asked),
        ("/order", _) | ("/order/1", 1) => order(status),
        ("/order/1", _) => order("valid"),
        ("/authz", _) => {
            let challenge = json!({"type": "http-01", "url": url("step"), "token": "t", "status": "pending"});
            json!({"identifier": {"type": "dns", "value": NAME}, "status": "pending", "challenges": [challenge]})
        }
        ("/step", 1) => return Answer::problem("serverInternal", ""),
        ("/step", _) => return Answer::problem(if status == "ready" { "orderNotReady" } else { "malformed" }, ""),
        _ => json!("this CA signs nothing"),
    };
    Answer::created(&url("order/1"), body)
}

#[tokio::test]
async fn a_resumed_order_continues_when_the_ca_has_just_validated_or_finalized_it() {
    let scripts: [fn(&Asked<'_>) -> Answer; 2] =
        [|asked| overtaking(asked, "pending"), |asked| overtaking(asked, "ready")];
    for script in scripts {
        let (leader, ca) = start(script).await;
        after_failures(&leader, 1).await;
        let asked = ca.asked();
        assert_eq!(asked.last().unwrap(), "/chain", "{asked:?}");
        assert_eq!(asked.iter().filter(|path| *path == "/order").count(), 1);
    }
}
