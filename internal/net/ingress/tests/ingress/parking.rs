//! Tests that a client does not notice when its idle HTTP/1 connection is parked, which frees its buffers.

use std::net::SocketAddr;
use std::time::Duration;

use http::{Request, Response};
use hyper::body::Incoming;
use jaco_ingress::{Ingress, Limits};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::support::*;

pub(crate) const REQUEST: &str = "GET /first HTTP/1.1\r\nHost: a.example\r\n\r\n";

pub(crate) fn parking_limits() -> Limits {
    Limits { park_after: Duration::from_millis(20), ..Limits::default() }
}

/// Starts a replica that responds with the path and a newline.
pub(crate) async fn path_echo_replica() -> Replica {
    Replica::start(|request: Request<Incoming>| async move { Response::new(text(format!("{}\n", request.uri()))) })
        .await
}

/// Reads a response from that replica, and checks that the connection stays open.
pub(crate) async fn expect_response(stream: &mut (impl AsyncRead + Unpin), path: &str) {
    let mut response = String::new();
    while !response.ends_with(&format!("\r\n\r\n{path}\n")) {
        let byte = timeout(TEST_TIMEOUT, stream.read_u8()).await.expect("no answer");
        response.push(byte.unwrap_or_else(|error| panic!("{error} after {response}")).into());
    }
    assert!(response.starts_with("HTTP/1.1 200") && !response.contains("connection: close"), "{response}");
}

async fn parked_connection(ingress: &Ingress, address: SocketAddr, sent: &str) -> TcpStream {
    let before = ingress.stats().parks;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(sent.as_bytes()).await.unwrap();
    expect_response(&mut stream, "/first").await;
    until(|| ingress.stats().parks > before).await;
    stream
}

#[tokio::test]
async fn request_may_start_before_parking_and_end_after_it() {
    let replica = path_echo_replica().await;
    let second = "GET /second HTTP/1.1\r\nHost: a.example\r\n\r\n";
    for early_bytes in [0, 1, 15] {
        let (ingress, address) = start_with(&table(&[replica.address]), parking_limits());
        let (early, late) = second.split_at(early_bytes);
        let mut stream = parked_connection(&ingress, address, &format!("{REQUEST}{early}")).await;
        tokio::time::sleep(4 * parking_limits().park_after).await;
        stream.write_all(late.as_bytes()).await.unwrap();
        expect_response(&mut stream, "/second").await;
        assert_eq!(ingress.stats().connections, 1);
    }
}

#[tokio::test]
async fn parked_connection_closes_on_disconnect_idle_timeout_and_shutdown() {
    let replica = path_echo_replica().await;
    let is_closed =
        async |mut stream: TcpStream| timeout(TEST_TIMEOUT, stream.read(&mut [0])).await.unwrap().unwrap() == 0;
    let (ingress, address) = start_with(&table(&[replica.address]), parking_limits());
    drop(parked_connection(&ingress, address, REQUEST).await);
    until(|| ingress.stats().active_connections == 0).await;

    let stream = parked_connection(&ingress, address, REQUEST).await;
    timeout(TEST_TIMEOUT, ingress.stop(2 * TEST_TIMEOUT)).await.expect("it held the stop up");
    assert!(is_closed(stream).await);

    let limits = Limits { idle_timeout: Duration::from_secs(1), ..parking_limits() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    assert!(is_closed(parked_connection(&ingress, address, REQUEST).await).await);
}

#[tokio::test]
async fn connection_is_not_parked_while_its_response_is_pending_or_unread() {
    const BYTES: usize = 16 << 20;
    let replica = Replica::start(|_: Request<Incoming>| async {
        tokio::time::sleep(5 * parking_limits().park_after).await;
        Response::new(text("x".repeat(BYTES)))
    })
    .await;
    let (ingress, address) = start_with(&table(&[replica.address]), parking_limits());
    let mut client = Client::connect(address).await;
    let response = client.send(get("/")).await.unwrap();
    tokio::time::sleep(5 * parking_limits().park_after).await;
    assert_eq!(ingress.stats().parks, 0);
    assert_eq!(Reply::read(response).await.body.len(), BYTES);
    until(|| ingress.stats().parks == 1).await;
    assert_eq!(client.get("/").await.body.len(), BYTES);
}

#[tokio::test]
async fn connection_is_parked_after_a_chunked_upload() {
    let replica = Replica::describing().await;
    let (ingress, address) = start_with(&table(&[replica.address]), parking_limits());
    let mut stream = TcpStream::connect(address).await.unwrap();
    let upload = "POST / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    stream.write_all(upload.as_bytes()).await.unwrap();
    until(|| ingress.stats().parks == 1).await;
    assert_eq!(ingress.stats().finished.requests, [0, 1, 0, 0, 0]);
}

#[tokio::test]
async fn an_empty_line_after_a_request_is_not_the_beginning_of_the_next() {
    let replica = path_echo_replica().await;
    let limits = Limits { header_timeout: Duration::from_millis(500), ..parking_limits() };
    let later = 2 * limits.header_timeout;
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut stream = parked_connection(&ingress, address, &format!("{REQUEST}\r\n")).await;
    tokio::time::sleep(later).await;
    stream.write_all(REQUEST.as_bytes()).await.unwrap();
    expect_response(&mut stream, "/first").await;
}
