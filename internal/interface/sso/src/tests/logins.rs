//! Tests which ID tokens lead to a login.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jaco_proto::v1;
use jaco_state::Store;
use jaco_types::{ErrorCode, Role, Token, UserError};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::json;

use super::provider::{Key, Rig};

#[track_caller]
fn assert_rejected(result: Result<Token, UserError>, reason: &str) {
    let error = result.expect_err(reason);
    assert!(error.code == ErrorCode::TokenInvalid && error.message.contains(reason), "{reason}: {error}");
}

#[tokio::test]
async fn a_person_gets_a_token_for_twelve_hours_and_appears_in_the_audit_log() {
    let rig = Rig::new().await;
    let request = rig.authorize(&json!({}));
    let token = rig.log_in(&request).await.unwrap();
    assert!(token.identity.as_str().starts_with("sso:corp:ada@example.org:"), "{}", token.identity);
    assert_eq!((token.role, token.expires_at_ms), (Role::Admin, Some((rig.now() + 12 * 3600) * 1000)));
    let event = format!("{:?}", rig.cluster.view().audit().next_back().unwrap());
    assert!(
        ["sso_login", token.identity.as_str(), "u1", "192.0.2.1"].iter().all(|part| event.contains(part)),
        "{event}"
    );
    let served = rig.served.lock().unwrap();
    let redeemed = served.requests.iter().find(|request| request.starts_with("POST /token")).unwrap();
    // "jaco:a+b"
    assert!(
        redeemed.contains("Basic amFjbzphK2I=") && redeemed.contains(&format!("code_verifier={}", request.verifier))
    );
}

#[tokio::test]
async fn only_a_verified_address_names_a_login() {
    let rig = Rig::new().await;
    let request = rig.authorize(&json!({"email_verified": false, "preferred_username": "ada@example.org"}));
    let identity = rig.log_in(&request).await.unwrap().identity;
    assert!(identity.as_str().starts_with("sso:corp:ada_example.org:"), "{identity}");
}

#[tokio::test]
async fn a_job_gets_a_scoped_token_for_an_hour() {
    let rig = Rig::new().await;
    let token = rig.exchange(&rig.key.sign(&rig.job(&json!({})))).await.unwrap();
    assert!(token.identity.as_str().starts_with("sso:ci:acme/shop:"));
    assert_eq!((token.role, token.deployments.to_string()), (Role::Deployer, "shop".to_owned()));
    assert_eq!(token.expires_at_ms, Some((rig.now() + 3600) * 1000));
}

#[tokio::test]
async fn a_wrong_issuer_audience_or_time_is_rejected() {
    let rig = Rig::new().await;
    let now = rig.now();
    for (changes, reason) in [
        (json!({"iss": "https://other.example.org"}), "other.example.org"),
        (json!({"aud": "jaco:another-cluster"}), "audience is not"),
        (json!({"aud": null}), "no `aud` claim"),
        (json!({"sub": null}), "no `sub` claim"),
        (json!({"exp": null}), "no `exp` claim"),
        (json!({"iat": null}), "no `iat` claim"),
        (json!({"exp": now - 60}), "has expired"),
        (json!({"nbf": now + 61}), "not valid yet"),
        (json!({"iat": now + 61}), "not valid yet"),
        (json!({"iat": now - 3600}), "an hour old"),
    ] {
        assert_rejected(rig.exchange(&rig.key.sign(&rig.job(&changes))).await, reason);
    }
    for (changes, reason) in [
        (json!({"iss": "https://other.example.org"}), "issuer is not"),
        (json!({"aud": "other"}), "audience is not"),
        (json!({"aud": ["jaco", "other"], "azp": "other"}), "another client"),
        (json!({"nonce": "other"}), "another login"),
        (json!({"nonce": null}), "another login"),
    ] {
        assert_rejected(rig.log_in(&rig.authorize(&changes)).await, reason);
    }
    assert_eq!(rig.cluster.view().count::<Token>(), 0);
}

#[tokio::test]
async fn a_wrong_algorithm_or_signature_is_rejected() {
    let rig = Rig::new().await;
    let claims = rig.job(&json!({}));
    let public_key = serde_json::to_vec(&rig.key.public()).unwrap();
    let hmac =
        jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &EncodingKey::from_secret(&public_key).unwrap());
    assert_rejected(rig.exchange(&hmac.unwrap()).await, "signed with HS256");
    let signed = rig.key.sign(&claims);
    let [header, payload, signature] = Vec::from_iter(signed.split('.'))[..] else { panic!("{signed}") };
    let encode = |value: serde_json::Value| URL_SAFE_NO_PAD.encode(value.to_string());
    assert_rejected(rig.exchange(&format!("{}.{payload}.", encode(json!({"alg": "none"})))).await, "not a signed JWT");
    for forged in [
        format!("{}.{payload}.{signature}", encode(json!({"alg": "RS256", "kid": "first"}))),
        format!("{header}.{}.{signature}", encode(rig.job(&json!({})))),
        Key::new("first").sign(&claims),
    ] {
        assert_rejected(rig.exchange(&forged).await, "not signed with one of the provider's keys");
    }
}

#[tokio::test]
async fn an_id_token_works_once() {
    let rig = Rig::new().await;
    let claims = rig.job(&json!({"exp": rig.now() + 86_400}));
    rig.exchange(&rig.key.sign(&claims)).await.unwrap();
    // Each ECDSA signature of the same claims differs.
    assert_rejected(rig.exchange(&rig.key.sign(&claims)).await, "already been used");
    for _ in 0..2 {
        rig.cluster.clock.advance(Duration::from_hours(2));
        rig.exchange(&rig.key.sign(&rig.job(&json!({})))).await.unwrap();
    }
    assert_eq!(rig.cluster.view().count::<Token>(), 2, "the first token was not deleted");
    assert_rejected(rig.exchange(&rig.key.sign(&claims)).await, "an hour old");
}

#[tokio::test]
async fn a_retried_request_gets_the_same_token() {
    let rig = Rig::new().await;
    let (id_token, token_hash) = (rig.key.sign(&rig.job(&json!({}))), "a".repeat(64));
    let request = v1::SsoLoginRequest { id_token, token_hash, ..Default::default() };
    assert_eq!(rig.log_in(&request).await.unwrap(), rig.log_in(&request).await.unwrap());
    let other = v1::SsoLoginRequest { id_token: rig.key.sign(&rig.job(&json!({}))), ..request };
    assert_rejected(rig.log_in(&other).await, "already in use");
}

#[tokio::test]
async fn a_response_for_another_login_is_rejected_before_the_provider_is_asked() {
    let rig = Rig::new().await;
    let (own, other) = (rig.authorize(&json!({})), rig.authorize(&json!({})));
    let with_query = |callback_query: String| v1::SsoLoginRequest { callback_query, ..own.clone() };
    assert_rejected(rig.log_in(&with_query(other.callback_query)).await, "another login");
    assert_rejected(rig.log_in(&with_query(format!("{}&iss=x", own.callback_query))).await, "another issuer");
    assert_rejected(
        rig.log_in(&with_query(own.callback_query.replace("code=c1", "error=access_denied"))).await,
        "access_denied",
    );
    // A person's ID token may have been issued to anyone who knows the client ID.
    let id_token = rig.served.lock().unwrap().id_token.clone();
    assert_rejected(
        rig.log_in(&v1::SsoLoginRequest { provider: "corp".into(), id_token, ..own }).await,
        "no such CI provider",
    );
    assert!(!rig.served.lock().unwrap().requests.iter().any(|request| request.starts_with("POST")));
}

#[tokio::test]
async fn a_new_key_works_at_once_and_a_withdrawn_one_not_for_long() {
    let rig = Rig::new().await;
    let (second, unknown) = (Key::new("second"), Key::new("unknown"));
    let exchange = async |key: &Key| rig.exchange(&key.sign(&rig.job(&json!({})))).await;
    exchange(&rig.key).await.unwrap();
    rig.served.lock().unwrap().keys.push(second.public());
    rig.cluster.clock.advance(Duration::from_secs(2));
    exchange(&second).await.unwrap();
    let requests = rig.served.lock().unwrap().requests.len();
    for _ in 0..3 {
        assert_rejected(exchange(&unknown).await, "not signed with");
    }
    assert_eq!(rig.served.lock().unwrap().requests.len(), requests, "strangers can flood the provider");
    rig.served.lock().unwrap().keys.remove(0);
    rig.cluster.clock.advance(Duration::from_mins(5));
    assert_rejected(exchange(&rig.key).await, "not signed with");
}

#[tokio::test]
async fn a_provider_that_is_down_fails_only_new_logins() {
    let rig = Rig::new().await;
    let token = rig.log_in(&rig.authorize(&json!({}))).await.unwrap();
    rig.served.lock().unwrap().is_down = true;
    let error = rig.log_in(&rig.authorize(&json!({}))).await.unwrap_err();
    assert!(error.code == ErrorCode::ProviderFailed && error.message.contains("503"), "{error}");
    assert_eq!(rig.add("other", "jaco").await.unwrap_err().code, ErrorCode::ProviderFailed);
    assert_eq!(Vec::from_iter(rig.cluster.view().list::<Token>()), [&token]);
}

#[test]
fn fuzz_login_requests() {
    jaco_fuzz::fuzz(["eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJhIn0.AA", "code=a&state=b&iss=c"], |data| {
        let text = String::from_utf8_lossy(data);
        drop((crate::id_token::header(&text), crate::id_token::claimed_issuer(&text)));
        assert!(crate::flow::code_of(&text, "verifier", "issuer").is_err());
    });
}
