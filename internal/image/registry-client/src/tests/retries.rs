//! Tests registries that rate limit requests, fail temporarily, or are unreachable.

use std::time::Duration;

use tokio::net::TcpSocket;

use super::mock::{Fixture, Reply, Server, assert_message_contains, skip_seconds, upstream_at, with_login};
use crate::RegistryError;

/// Responds to the first request with `first`, and succeeds afterward.
async fn recovering(first: impl Fn() -> Reply + Send + Sync + 'static) -> Server {
    Server::plain(move |request| if request.number == 0 { first() } else { Reply::new(200, "content") }).await
}

#[track_caller]
fn retry_after_of(outcome: Result<String, RegistryError>) -> u64 {
    match outcome {
        Err(RegistryError::RateLimited { retry_after, .. }) => retry_after.as_secs(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn short_retry_after_is_waited_out() {
    let fixture = Fixture::new();
    for (status, retry_after) in [(429, "4"), (503, "4"), (429, "Sun, 06 Nov 1994 08:49:04 GMT")] {
        let date = "Sun, 06 Nov 1994 08:49:00 GMT";
        let busy = move || Reply::new(status, "").header("retry-after", retry_after).header("date", date);
        let registry = recovering(busy).await;
        assert_eq!(fixture.blob(&registry.upstream()).await.unwrap(), "content");
        let requests = registry.requests();
        let waited = requests[1].time - requests[0].time;
        assert!((Duration::from_secs(4)..Duration::from_secs(8)).contains(&waited), "{waited:?}");
    }
}

#[tokio::test]
async fn long_retry_after_fails_immediately_and_blocks_requests_until_it_ends() {
    let fixture = Fixture::new();
    let registry = recovering(|| Reply::error(429, "pull limit").header("retry-after", "600")).await;
    let outcome = fixture.manifest(&registry.upstream()).await;
    assert_message_contains(outcome.as_ref().unwrap_err(), "429 Too Many Requests, pull limit; try again in 10m");
    assert_eq!(retry_after_of(outcome), 600);
    let connections = registry.connections();
    skip_seconds(500).await;
    assert_eq!(retry_after_of(fixture.blob(&registry.upstream()).await), 100);
    assert_eq!(registry.connections(), connections);

    // Each account has its own rate limit.
    fixture.blob(&with_login(registry.upstream(), "secret")).await.unwrap();
    skip_seconds(100).await;
    fixture.blob(&registry.upstream()).await.unwrap();
}

#[tokio::test]
async fn retry_after_is_capped_at_six_hours() {
    let fixture = Fixture::new();
    for seconds in ["18446744073709551615", "99999999999999999999999"] {
        let registry = recovering(move || Reply::new(429, "").header("retry-after", seconds)).await;
        assert_eq!(retry_after_of(fixture.blob(&registry.upstream()).await), 6 * 3600);
    }
}

#[tokio::test]
async fn three_429s_without_retry_after_cause_a_one_minute_delay() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|_| Reply::new(429, "")).await);
    for _ in 0..2 {
        assert_eq!(retry_after_of(fixture.blob(&registry.upstream()).await), 60);
        assert_eq!(registry.requests().len(), 3);
    }
}

#[tokio::test]
async fn transient_failure_is_retried() {
    let fixture = Fixture::new();
    let failures: [fn() -> Reply; 4] =
        [|| Reply::new(500, ""), || Reply::new(502, ""), || Reply::raw(""), || Reply::new(200, "cut").without_last(1)];
    for failure in failures {
        let registry = recovering(failure).await;
        assert_eq!(fixture.manifest(&registry.upstream()).await.unwrap(), "content");
    }
}

#[tokio::test]
async fn an_unreachable_registry_is_left_alone_for_half_a_minute() {
    let fixture = Fixture::new();
    // The socket reserves the port, and refuses connections until it listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let upstream = upstream_at(&socket.local_addr().unwrap().to_string());
    let error = fixture.manifest(&upstream).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert_message_contains(&error, "refused");

    let registry = Server::on(socket.listen(8).unwrap(), |_| Reply::new(200, "content"));
    skip_seconds(25).await;
    assert_eq!(fixture.manifest(&upstream).await.unwrap_err(), error);
    assert_eq!(fixture.blob(&upstream).await.unwrap_err(), error);
    assert!(registry.connections().is_empty());
    skip_seconds(5).await;
    assert_eq!(fixture.blob(&upstream).await.unwrap(), "content");
}

#[tokio::test]
async fn unresponsive_registry_is_unreachable() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|_| Reply::raw("").stalling()).await);
    let error = fixture.manifest(&registry.upstream()).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    assert_message_contains(&error, "no response within 60 s");
    assert_eq!(registry.requests().len(), 1);
}

#[tokio::test]
async fn a_slow_registry_is_waited_for_as_long_as_it_sends() {
    let fixture = Fixture::new();
    let registry = Server::plain(|_| Reply::new(200, "abc").slow(Duration::from_secs(18))).await;
    assert_eq!(fixture.manifest(&registry.upstream()).await.unwrap(), "abc");
    let registry = Server::plain(|_| Reply::new(200, "abc").slow(Duration::from_secs(45))).await;
    assert_eq!(fixture.blob(&registry.upstream()).await.unwrap(), "abc");
    assert_eq!(registry.requests().len(), 1);
}

#[tokio::test]
async fn a_tag_is_checked_without_a_pull_and_not_while_the_registry_limits_requests() {
    let fixture = Fixture::new();
    let registry = Server::plain(|request| match request.number {
        0 => Reply::new(200, "").header("docker-content-digest", super::mock::DIGEST),
        1 => Reply::new(200, "").header("docker-content-digest", "<b>"),
        _ => Reply::new(429, "").header("retry-after", "600"),
    })
    .await;
    let check = async || fixture.client.digest(&registry.upstream(), "1.2").await;
    assert_eq!(check().await.unwrap().as_deref(), Some(super::mock::DIGEST));
    assert_eq!(check().await.unwrap(), None);
    for _ in 0..2 {
        assert!(matches!(check().await, Err(RegistryError::RateLimited { .. })));
    }
    let requests = registry.requests();
    assert!(requests.len() == 3 && requests.iter().all(|request| request.is_head && request.target.ends_with("/1.2")));
}
