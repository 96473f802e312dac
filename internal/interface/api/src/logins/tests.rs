use jaco_identity::{LoginCode, OperatorToken};
use jaco_state::Store;
use jaco_testkit::{TestStore, cluster_store};
use jaco_types::DashboardSite;

use super::*;
use crate::access::identify::socket_identity;

const ADDRESS: [u8; 4] = [192, 0, 2, 1];

fn cluster() -> TestStore {
    let store = cluster_store(&["node-a"]);
    let site = DashboardSite { domain: Some(Domain::new("jaco.test").unwrap()), ..Default::default() };
    store.write(|transaction| _ = transaction.put(site)).unwrap();
    store
}

async fn link(store: &TestStore, now_ms: u64) -> TokenHash {
    let code = LoginCode::generate().unwrap().hash();
    store.propose(issue_link(&store.view(), &socket_identity(), &code, now_ms).unwrap().unwrap()).await.unwrap();
    code
}

fn plan_login(store: &TestStore, code: &TokenHash, now_ms: u64) -> Result<(TokenHash, Transaction), UserError> {
    let cookie = OperatorToken::generate().unwrap().hash();
    log_in(&store.view(), code, &cookie, ADDRESS.into(), now_ms).map(|transaction| (cookie, transaction))
}

#[tokio::test]
async fn a_link_lasts_a_minute_and_its_login_a_week() {
    let store = cluster();
    let code = link(&store, 1000).await;
    assert!(find(&store.view(), &code, 1000).is_err(), "a link is no cookie");
    assert!(plan_login(&store, &code, 61_000).is_err());
    let (cookie, transaction) = plan_login(&store, &code, 60_999).unwrap();
    store.propose(transaction).await.unwrap();
    assert!(plan_login(&store, &cookie, 61_000).is_err(), "a cookie is no link");
    let end_ms = 60_999 + 7 * 24 * 3_600_000;
    assert!(find(&store.view(), &cookie, end_ms - 1).is_ok() && find(&store.view(), &cookie, end_ms).is_err());
    store.clock.set_wall(end_ms);
    store.write(|transaction| _ = transaction.audit("any", [("of", "the cluster")])).unwrap();
    link(&store, end_ms).await;
    assert_eq!(store.view().count::<DashboardLogin>(), 1, "the next link deletes it");
}

#[tokio::test]
async fn a_node_whose_clock_is_ahead_logs_nobody_out() {
    let store = cluster();
    let now_ms = store.view().now_ms();
    let (cookie, transaction) = plan_login(&store, &link(&store, now_ms).await, now_ms).unwrap();
    store.propose(transaction).await.unwrap();
    link(&store, expiry_ms(2 * SESSION_TTL, now_ms)).await;
    assert!(find(&store.view(), &cookie, now_ms).is_ok());
}

#[test]
fn expired_sessions_do_not_count_toward_the_cluster_limit() {
    let store = cluster();
    let now_ms = store.view().now_ms();
    let code = LoginCode::generate().unwrap().hash();
    let login = |number: usize| DashboardLogin {
        hash: number.to_string(),
        is_link: false,
        identity: LOCAL.to_owned(),
        token_hash: None,
        expires_at_ms: now_ms + 1000,
    };
    store
        .write(|transaction| (0..MAX_LOGINS_PER_CLUSTER).for_each(|number| _ = transaction.put(login(number))))
        .unwrap();
    let one_more = |now_ms| issue_link(&store.view(), &socket_identity(), &code, now_ms);
    assert_eq!(one_more(now_ms).unwrap_err().details["limit"], "2000");
    assert!(one_more(now_ms + 1000).is_ok());
}

#[tokio::test]
async fn only_one_of_two_concurrent_uses_of_a_link_logs_in() {
    let store = cluster();
    let code = link(&store, 0).await;
    let [(_, first), (_, second)] = [0, 1].map(|now_ms| plan_login(&store, &code, now_ms).unwrap());
    assert!(store.propose(first).await.is_ok() && store.propose(second).await.is_err());
}

#[tokio::test]
async fn the_oldest_session_is_evicted_and_unused_links_are_limited() {
    let store = cluster();
    let mut cookies = Vec::new();
    for now_ms in 0..=MAX_SESSIONS_PER_IDENTITY as u64 {
        let (cookie, transaction) = plan_login(&store, &link(&store, now_ms).await, now_ms).unwrap();
        store.propose(transaction).await.unwrap();
        cookies.push(cookie);
    }
    for _ in 0..MAX_LINKS_PER_IDENTITY {
        link(&store, 100).await;
    }
    let view = store.view();
    assert!(
        find(&view, &cookies[0], 100).is_err() && cookies[1..].iter().all(|cookie| find(&view, cookie, 100).is_ok())
    );
    let one_more = |now_ms| issue_link(&view, &socket_identity(), &LoginCode::generate().unwrap().hash(), now_ms);
    assert_eq!(one_more(100).unwrap_err().code, ErrorCode::RequestTooLarge);
    assert!(one_more(60_100).is_ok());
}

#[tokio::test]
async fn using_a_link_during_a_logout_forces_the_logout_to_retry() {
    let store = cluster();
    let code = link(&store, 0).await;
    let view = store.view();
    let logout = log_out(&view, &Vec::from_iter(view.list::<DashboardLogin>())).unwrap();
    store.propose(plan_login(&store, &code, 0).unwrap().1).await.unwrap();
    assert!(store.propose(logout).await.is_err());
}

#[tokio::test]
async fn a_caller_whose_name_was_reissued_cannot_log_in() {
    let store = cluster();
    let new = Token {
        identity: jaco_types::OperatorName::new("ci").unwrap(),
        hash: "new".to_owned(),
        role: jaco_types::Role::Admin,
        allows_privileged: false,
        deployments: Default::default(),
        issued_at_ms: 1,
        revoked_at_ms: None,
        expires_at_ms: None,
        certificate_keys: Default::default(),
    };
    store.write(|transaction| _ = transaction.put(new)).unwrap();
    let earlier = Identity { name: "ci".into(), token_hash: Some("old".to_owned()), ..socket_identity() };
    let code = LoginCode::generate().unwrap().hash();
    store.propose(issue_link(&store.view(), &earlier, &code, 0).unwrap().unwrap()).await.unwrap();
    assert_eq!(plan_login(&store, &code, 0).unwrap_err().code, ErrorCode::TokenRevoked);
}
