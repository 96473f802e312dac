//! Tests response bodies that are interrupted, stall, or do not match the request.

use super::mock::{DIGEST, Fixture, Reply, Server, assert_message_contains};
use crate::RegistryError;

const BLOB: &str = "0123456789";
/// Four bytes of the blob, with no size and no final chunk.
const BROKEN_CHUNKS: &str = "HTTP/1.1 200 X\r\ntransfer-encoding: chunked\r\n\r\n4\r\n0123\r\n";

fn part(start: usize, end: usize) -> Reply {
    Reply::new(206, &BLOB[start..end]).header("content-range", &format!("bytes {start}-{}/10", end - 1))
}

/// Sends four bytes of the blob, and responds to later requests with `then`.
async fn breaking(then: impl Fn() -> Reply + Send + Sync + 'static) -> Server {
    Server::plain(move |request| if request.number == 0 { Reply::new(200, BLOB).without_last(6) } else { then() }).await
}

#[tokio::test]
async fn a_broken_download_resumes_through_the_registry() {
    let fixture = Fixture::new();
    let storage = Server::plain(|request| match request.number {
        0 => Reply::new(200, BLOB).without_last(6),
        1 => part(4, 10).without_last(3),
        _ => part(7, 10),
    })
    .await;
    let url = storage.url.clone();
    let registry = Server::plain(move |request| Reply::redirect(&format!("{url}/{}", request.number))).await;
    assert_eq!(fixture.blob(&registry.upstream()).await.unwrap(), BLOB);
    assert_eq!(storage.headers("range"), ["", "bytes=4-", "bytes=7-"]);
    assert_eq!(storage.requests()[2].target, "/2");
}

#[tokio::test]
async fn repeated_bytes_are_delivered_once() {
    let fixture = Fixture::new();
    for registry in [breaking(|| Reply::new(200, BLOB)).await, breaking(|| part(2, 10)).await] {
        assert_eq!(fixture.blob(&registry.upstream()).await.unwrap(), BLOB);
    }
}

#[tokio::test]
async fn a_download_without_a_size_resumes_to_its_end() {
    let fixture = Fixture::new();
    let registry = Server::plain(|request| match request.number {
        0 => Reply::raw(BROKEN_CHUNKS),
        1 => part(4, 7),
        _ => part(7, 10),
    })
    .await;
    assert_eq!(fixture.blob(&registry.upstream()).await.unwrap(), BLOB);
}

#[tokio::test]
async fn download_without_a_size_is_not_completed_by_an_ambiguous_partial_response() {
    let fixture = Fixture::new();
    for (range, body, words) in
        [("bytes 4-6/*", "456", "without reporting the size"), ("bytes 0-1/2", "01", "more data than")]
    {
        let registry = Server::plain(move |request| match request.number {
            0 => Reply::raw(BROKEN_CHUNKS),
            _ => Reply::new(206, body).header("content-range", range),
        })
        .await;
        assert_message_contains(&fixture.blob(&registry.upstream()).await.unwrap_err(), words);
    }
}

#[tokio::test]
async fn a_download_that_cannot_be_completed_fails() {
    let fixture = Fixture::new();
    for (registry, words, requests) in [
        (breaking(|| part(5, 10)).await, "resumed at the wrong offset", 2),
        (breaking(|| Reply::new(200, "0123456789+")).await, "more data than it announced", 2),
        (breaking(|| Reply::new(404, "")).await, "has no blob", 2),
        (breaking(|| part(4, 10).without_last(6)).await, "was interrupted after 4 bytes", 6),
        (breaking(|| part(4, 10).without_last(5).stalling()).await, "after 5 bytes: no response within 60 s", 2),
    ] {
        assert_message_contains(&fixture.blob(&registry.upstream()).await.unwrap_err(), words);
        assert_eq!(registry.requests().len(), requests, "{words}");
    }
}

#[tokio::test]
async fn unrequested_partial_response_is_rejected() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|_| part(0, 4)).await);
    assert_message_contains(&fixture.blob(&registry.upstream()).await.unwrap_err(), "only a partial response");
    assert_message_contains(&fixture.manifest(&registry.upstream()).await.unwrap_err(), "only a partial response");
}

#[tokio::test]
async fn only_a_manifest_has_a_limit() {
    const SIZE: usize = 4 * 1024 * 1024 + 1;
    let fixture = Fixture::new();
    let head = || Reply::raw("HTTP/1.1 200 X\r\n\r\n").header("content-length", &SIZE.to_string());
    let registry = Server::plain(move |_| head()).await;
    assert_message_contains(&fixture.manifest(&registry.upstream()).await.unwrap_err(), "larger than 4194304 bytes");
    assert_eq!(fixture.client.blob(&registry.upstream(), DIGEST).await.unwrap().size, Some(SIZE as u64));
}

#[tokio::test]
async fn missing_tag_is_reported_and_an_invalid_one_is_not_requested() {
    let (fixture, registry) = (Fixture::new(), Server::plain(|_| Reply::new(404, "")).await);
    let upstream = registry.upstream();
    let missing =
        RegistryError::NotFound { repository: upstream.repository.to_string(), reference: "tag 1.0".to_owned() };
    assert_eq!(fixture.manifest(&upstream).await, Err(missing));
    assert_message_contains(&fixture.client.manifest(&upstream, "../x").await.unwrap_err(), "is not a tag or digest");
    assert_message_contains(&fixture.client.blob(&upstream, "latest").await.err().unwrap(), "is not a digest");
    assert_eq!(registry.requests().len(), 1);
}
