//! Tests anonymous, Basic and Bearer authentication.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::join_all;

use super::mock::{DIGEST, Fixture, Reply, Server, assert_message_contains, skip_seconds, with_login};
use crate::{RegistryError, Repository, Upstream};

/// `deploy:secret`.
const BASIC: &str = "Basic ZGVwbG95OnNlY3JldA==";

async fn basic_registry(accepted: String) -> Server {
    Server::plain(move |request| match request.header("authorization") {
        sent if sent == accepted => Reply::new(200, "content"),
        _ => Reply::challenge("Basic realm=\"Bearer, realm=x\""),
    })
    .await
}

/// Issues the tokens `t0`, `t1` and so on, each valid for five minutes.
async fn token_server() -> Server {
    Server::plain(|request| Reply::new(200, &format!(r#"{{"token":"t{}","expires_in":300}}"#, request.number))).await
}

async fn bearer_registry(tokens: &Server) -> Server {
    let challenge = format!(r#"Bearer realm="{}/token",service="a, b",scope="repository:team/app:pull""#, tokens.url);
    Server::plain(move |request| match request.header("authorization") {
        sent if sent.starts_with("Bearer t") => Reply::new(200, "content"),
        _ => Reply::challenge(&challenge),
    })
    .await
}

#[tokio::test]
async fn public_registry_receives_no_credentials() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|request| Reply::new(200, &request.target)).await);
    let upstream = with_login(registry.upstream(), "secret");
    assert_eq!(fixture.manifest(&upstream).await.unwrap(), "/v2/team/app/manifests/1.0");
    assert_eq!(fixture.blob(&upstream).await.unwrap(), format!("/v2/team/app/blobs/{DIGEST}"));
    assert_eq!(registry.headers("authorization"), ["", ""]);
    assert_eq!(registry.headers("host")[0], registry.host);
    assert!(registry.headers("accept")[0].contains("application/vnd.oci.image.index.v1+json"));
}

#[tokio::test]
async fn basic_is_sent_after_the_first_challenge() {
    let (fixture, registry) = (Fixture::new(), basic_registry(BASIC.to_owned()).await);
    let upstream = with_login(registry.upstream(), "secret");
    assert_eq!(fixture.manifest(&upstream).await.unwrap(), "content");
    assert_eq!(fixture.blob(&upstream).await.unwrap(), "content");
    assert_eq!(registry.headers("authorization"), ["", BASIC, BASIC]);
}

#[tokio::test]
async fn missing_or_wrong_credentials_fail_without_a_retry() {
    let (fixture, registry) = (Fixture::new(), basic_registry(BASIC.to_owned()).await);
    assert_message_contains(
        &fixture.manifest(&registry.upstream()).await.unwrap_err(),
        "requires credentials for team/app",
    );
    for (seconds, requests) in [(0, 3), (5, 5)] {
        skip_seconds(seconds).await;
        let error = fixture.manifest(&with_login(registry.upstream(), "wrong")).await.unwrap_err();
        assert!(matches!(error, RegistryError::Unauthorized { .. }), "{error}");
        assert_message_contains(&error, "rejected the credentials of deploy");
        assert_eq!(registry.requests().len(), requests);
    }
}

#[tokio::test]
async fn a_password_may_have_any_character() {
    let fixture = Fixture::new();
    for password in [String::new(), ('\0'..='\u{ff}').chain("密码🔑".chars()).collect(), "{\n \"k\": 1}".repeat(300)]
    {
        let basic = format!("Basic {}", BASE64_STANDARD.encode(format!("deploy:{password}")));
        let tokens = token_server().await;
        for registry in [basic_registry(basic.clone()).await, bearer_registry(&tokens).await] {
            assert_eq!(fixture.manifest(&with_login(registry.upstream(), &password)).await.unwrap(), "content");
        }
        assert_eq!(tokens.headers("authorization"), [basic]);
    }
}

#[tokio::test]
async fn token_is_cached_until_shortly_before_it_expires() {
    let (fixture, tokens) = (Fixture::new(), token_server().await);
    let registry = bearer_registry(&tokens).await;
    for seconds in [0, 280, 15] {
        skip_seconds(seconds).await;
        assert_eq!(fixture.blob(&registry.upstream()).await.unwrap(), "content");
    }
    assert_eq!(registry.headers("authorization"), ["", "Bearer t0", "Bearer t0", "", "Bearer t1"]);
    assert_eq!(tokens.headers("authorization"), ["", ""]);
    assert_eq!(tokens.requests()[0].target, "/token?service=a%2C+b&scope=repository%3Ateam%2Fapp%3Apull");
}

#[tokio::test]
async fn token_is_cached_per_credentials_and_repository() {
    let (fixture, tokens) = (Fixture::new(), token_server().await);
    let registry = bearer_registry(&tokens).await;
    let repository = Repository::of(&format!("{}/other", registry.host)).unwrap();
    for upstream in
        [with_login(registry.upstream(), "secret"), registry.upstream(), Upstream { repository, ..registry.upstream() }]
    {
        fixture.manifest(&upstream).await.unwrap();
    }
    assert_eq!(registry.headers("authorization"), ["", "Bearer t0", "", "Bearer t1", "", "Bearer t2"]);
    assert_eq!(tokens.headers("authorization"), [BASIC, "", ""]);
}

#[tokio::test]
async fn rejected_token_is_replaced_once() {
    let (fixture, tokens) = (Fixture::new(), token_server().await);
    let challenge = format!("Basic realm=x, bearer Realm=\"{}\"", tokens.url);
    let registry = Server::plain(move |request| match request.number {
        1 | 3 => Reply::new(200, "content"),
        _ => Reply::challenge(&challenge),
    })
    .await;
    fixture.manifest(&registry.upstream()).await.unwrap();
    fixture.manifest(&registry.upstream()).await.unwrap();
    assert_message_contains(&fixture.manifest(&registry.upstream()).await.unwrap_err(), "requires credentials");
    let sent = ["", "Bearer t0", "Bearer t0", "Bearer t1", "Bearer t1", "Bearer t2"];
    assert_eq!(registry.headers("authorization"), sent);
}

#[tokio::test]
async fn concurrent_downloads_request_one_token() {
    let (fixture, tokens) = (Fixture::new(), token_server().await);
    let registry = bearer_registry(&tokens).await;
    let upstream = registry.upstream();
    for round in 1..=2 {
        let blobs = join_all((0..8).map(|_| fixture.blob(&upstream))).await;
        assert_eq!(blobs, vec![Ok("content".to_owned()); 8]);
        assert_eq!(tokens.requests().len(), round);
        skip_seconds(300).await;
    }
}

#[tokio::test]
async fn concurrent_downloads_send_a_wrong_password_once() {
    let (fixture, tokens) = (Fixture::new(), Server::plain(|_| Reply::error(401, "incorrect login")).await);
    let registry = bearer_registry(&tokens).await;
    let upstream = with_login(registry.upstream(), "wrong");
    for blob in join_all((0..8).map(|_| fixture.blob(&upstream))).await {
        assert_message_contains(&blob.unwrap_err(), "401 Unauthorized, incorrect login");
    }
    assert_eq!(tokens.requests().len(), 1);
}

#[tokio::test]
async fn concurrent_downloads_try_a_basic_password_once() {
    let (fixture, registry) = (Fixture::new(), basic_registry(BASIC.to_owned()).await);
    let upstream = with_login(registry.upstream(), "wrong");
    for blob in join_all((0..8).map(|_| fixture.blob(&upstream))).await {
        assert_message_contains(&blob.unwrap_err(), "rejected the credentials of deploy");
    }
    assert_eq!(registry.headers("authorization").iter().filter(|sent| !sent.is_empty()).count(), 1);

    let upstream = with_login(registry.upstream(), "secret");
    assert_eq!(join_all((0..8).map(|_| fixture.blob(&upstream))).await, vec![Ok("content".to_owned()); 8]);
}

#[tokio::test]
async fn rejected_password_is_not_sent_again() {
    let fixture = Fixture::new();
    let registry = Server::plain(|request| match request.number {
        1 => Reply::new(200, "content"),
        _ => Reply::challenge("Basic"),
    })
    .await;
    let upstream = with_login(registry.upstream(), "secret");
    fixture.manifest(&upstream).await.unwrap();
    for _ in 0..2 {
        assert_message_contains(&fixture.manifest(&upstream).await.unwrap_err(), "rejected the credentials of deploy");
    }
    assert_eq!(registry.headers("authorization"), ["", BASIC, BASIC, ""]);
}

#[tokio::test]
async fn a_token_has_one_of_two_keys_and_fits_in_a_header() {
    let fixture = Fixture::new();
    let invalid = ["<html>", "[]", r#"{"token":""}"#, r#"{"token":"t\r\nx: y"}"#].map(|body| (body, false));
    for (body, is_valid) in invalid.into_iter().chain([(r#"{"token":"","access_token":"t"}"#, true)]) {
        let tokens = Server::plain(move |_| Reply::new(200, body)).await;
        let registry = bearer_registry(&tokens).await;
        let outcome = fixture.manifest(&registry.upstream()).await;
        assert_eq!(outcome.is_ok(), is_valid, "{body}");
        if let Err(error) = outcome {
            assert_message_contains(&error, "without a valid token");
        }
    }
}

#[tokio::test]
async fn errors_redact_secrets_even_if_one_is_part_of_another() {
    let fixture = Fixture::new();
    let tokens = Server::plain(|_| Reply::new(200, r#"{"token":"head-secret-tail"}"#)).await;
    let challenge = format!("Bearer realm=\"{}\"", tokens.url);
    let registry = Server::plain(move |request| match request.header("authorization") {
        "" => Reply::challenge(&challenge),
        sent => Reply::error(403, &format!("{sent}\n{BASIC} \u{1b}secret")),
    })
    .await;
    let upstream = with_login(registry.upstream(), "secret");
    assert_message_contains(
        &fixture.manifest(&upstream).await.unwrap_err(),
        "(403 Forbidden, Bearer *** Basic *** ***)",
    );
    assert!(!format!("{upstream:?}").contains("secret"));
}
