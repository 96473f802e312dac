//! Tests requests against loopback servers that send canned responses.

mod proxy;

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::{Client, NoReply, REQUEST_TIMEOUT, Reply, Request, parse_url};

const WEB: [&str; 2] = ["https", "http"];

/// Returns the reply, and the request as the server received it. The server keeps the connection open.
async fn send(url: &str, response: &str) -> (Result<Reply, NoReply>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = parse_url(&url.replace("HOST", &listener.local_addr().unwrap().to_string()), WEB).unwrap();
    let serve = async {
        let (mut stream, mut head) = (listener.accept().await.unwrap().0, vec![0; 4096]);
        let length = stream.read(&mut head).await.unwrap();
        drop(stream.write_all(response.as_bytes()).await);
        if response.is_empty() {
            tokio::time::pause();
        }
        (stream, String::from_utf8_lossy(&head[..length]).into_owned())
    };
    let client = Client::default();
    let (reply, (_open, head)) = tokio::join!(client.send(Request::post(url, "text/plain", "hello"), ""), serve);
    (reply, head)
}

#[tokio::test]
async fn url_credentials_are_sent_as_a_header() {
    let (reply, head) = send("http://me:p%2Fw@HOST/hook?a=b", "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
    assert_eq!(reply.unwrap().body, "ok");
    assert!(head.starts_with("POST /hook?a=b HTTP/1.1\r\n") && head.contains("Basic bWU6cC93\r\n"), "{head}");
    assert!(!head.contains("me:"), "{head}");
}

#[tokio::test]
async fn a_redirect_is_not_followed_and_server_text_is_not_quoted() {
    let (reply, _) =
        send("http://HOST/", "HTTP/1.1 307 inner words\r\nlocation: /b\r\ncontent-length: 0\r\n\r\n").await;
    assert_eq!(reply.unwrap().status_text(), "the server returned 307 Temporary Redirect (redirects are not followed)");
    let (reply, _) = send("http://HOST/secret", "SSH-2.0-inner words\r\n").await;
    let error = reply.err().unwrap().to_string();
    assert!(!error.contains("inner") && !error.contains("secret"), "{error}");
}

#[tokio::test]
async fn the_status_counts_although_the_body_is_endless() {
    let response = format!("HTTP/1.1 429 Slow\r\nretry-after: 7\r\n\r\n{}", "x".repeat(100_000));
    let reply = send("http://HOST/", &response).await.0.unwrap();
    assert_eq!((reply.status.as_u16(), reply.retry_after, reply.body.len()), (429, Some(Duration::from_secs(7)), 0));
}

#[tokio::test]
async fn a_hanging_server_times_out() {
    let error = send("http://HOST/", "").await.0.err().unwrap();
    assert_eq!(error.to_string(), format!("no response within {} s", REQUEST_TIMEOUT.as_secs()));
}

#[tokio::test]
async fn https_sends_nothing_in_plaintext() {
    let (reply, head) = send("https://HOST/secret", "HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
    assert!(reply.is_err() && !head.contains("secret"));
}

#[test]
fn an_invalid_url_is_rejected_without_quoting_it() {
    for (text, expected) in [
        ("example.com/hunter2", "must start with https:// or http://"),
        ("file:///hunter2", "must start with"),
        ("https://a/hunter2\nhttps://b/", "line break"),
        ("https://me:hunter2/x@example.com/", "encode / as %2F"),
        ("https://me:12#hunter2@example.com/", "contains a #"),
        (&format!("https://a/{}", "hunter2".repeat(300)), "longer than 2048 bytes"),
    ] {
        let error = parse_url(text, WEB).unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}
