//! Tests the rules, and what changing them does to existing logins.

use jaco_proto::v1::Role::{Admin, Deployer, Viewer};
use jaco_proto::v1::SsoDisallowRequest;
use jaco_state::Store;
use jaco_types::{ErrorCode, Token};
use serde_json::{Value, json};

use super::provider::{Rig, rule};

/// Returns what a person with these claims may do, or the error code.
async fn access(rig: &Rig, claims: Value) -> String {
    let login = rig.log_in(&rig.authorize(&claims)).await;
    login.map_or_else(|error| error.code.to_string(), |token| format!("{} {}", token.role, token.deployments))
}

#[tokio::test]
async fn nobody_gets_in_without_a_matching_rule() {
    let rig = Rig::new().await;
    rig.allow("corp", rule(&[("email", "ada@example.org")], Viewer, &[])).await.unwrap();
    assert_eq!(access(&rig, json!({"groups": null})).await, "viewer ");
    for groups in [json!(null), json!([]), json!(["ops2", "Ops"]), json!("dev,ops"), json!({"ops": true})] {
        assert_eq!(access(&rig, json!({"groups": groups, "email_verified": false})).await, "permission_denied");
    }
    for changes in [json!({"ref": "feature"}), json!({"repository_id": "8"}), json!({"ref": null, "groups": ["ops"]})] {
        assert_eq!(
            rig.exchange(&rig.key.sign(&rig.job(&changes))).await.unwrap_err().code,
            ErrorCode::PermissionDenied
        );
    }
}

#[tokio::test]
async fn the_highest_role_wins_with_only_its_own_deployments() {
    let rig = Rig::new().await;
    for (group, role, deployments) in
        [("all", Viewer, &[][..]), ("a", Deployer, &["shop"]), ("b", Deployer, &["blog--*"])]
    {
        rig.allow("corp", rule(&[("groups", group)], role, deployments)).await.unwrap();
    }
    assert_eq!(access(&rig, json!({"groups": ["all", "a"]})).await, "deployer shop");
    assert_eq!(access(&rig, json!({"groups": ["a", "b"]})).await, "deployer shop,blog--*");
    assert_eq!(access(&rig, json!({"groups": ["a", "ops"]})).await, "admin ");
}

#[tokio::test]
async fn groups_may_come_from_the_userinfo_of_the_same_person() {
    let rig = Rig::new().await;
    rig.served.lock().unwrap().userinfo = json!({"sub": "u1", "groups": ["ops"]});
    assert_eq!(access(&rig, json!({"groups": null})).await, "admin ");
    assert_eq!(access(&rig, json!({"groups": null, "sub": "u2"})).await, "permission_denied");
}

#[tokio::test]
async fn a_rule_that_would_grant_too_much_is_rejected() {
    let rig = Rig::new().await;
    for (provider, rule, reason) in [
        ("corp", rule(&[], Viewer, &[]), "claims"),
        ("corp", rule(&[("groups", "a")], Admin, &["shop"]), "cannot grant admin"),
        ("ci", rule(&[("repository_id", "7"), ("ref", "main")], Deployer, &[]), "--deployment"),
        ("ci", rule(&[("repository", "acme/shop"), ("ref", "main")], Deployer, &["shop"]), "repository_id"),
        ("ci", rule(&[("project_id", "7")], Deployer, &["shop"]), "every branch"),
    ] {
        assert!(rig.allow(provider, rule).await.unwrap_err().message.contains(reason), "{reason}");
    }
    rig.allow("ci", rule(&[("project_id", "7")], Deployer, &["shop--*"])).await.unwrap();
    assert_eq!(rig.add("ci", "jaco").await.unwrap_err().code, ErrorCode::NameConflict);
    assert_eq!(rig.add("corp", "new-client").await.unwrap().rules.len(), 1);
}

#[tokio::test]
async fn removing_or_narrowing_a_rule_ends_the_logins_of_its_provider() {
    let rig = Rig::new().await;
    let active = || rig.cluster.view().list::<Token>().filter(|token| token.revoked_at_ms.is_none()).count();
    rig.exchange(&rig.key.sign(&rig.job(&json!({})))).await.unwrap();
    access(&rig, json!({})).await;
    rig.allow("corp", rule(&[("groups", "ops")], Admin, &[])).await.unwrap();
    assert_eq!(active(), 2);
    rig.allow("corp", rule(&[("groups", "ops")], Viewer, &[])).await.unwrap();
    assert_eq!((active(), access(&rig, json!({})).await), (1, "viewer ".to_owned()));
    let claims = [("groups".to_owned(), "ops".to_owned())].into();
    rig.sso
        .disallow(&SsoDisallowRequest { provider: "corp".into(), claims, request_id: None }, "local", None)
        .await
        .unwrap();
    assert_eq!(active(), 1);
    rig.sso.remove("ci", "local", None).await.unwrap();
    assert_eq!(active(), 0);
}
