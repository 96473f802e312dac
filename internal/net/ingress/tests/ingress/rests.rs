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

pub(crate) fn resting_soon() -> Limits {
    Limits { rest_after: Duration::from_millis(20), ..Limits::default() }
}

/// Starts a replica that responds with the path and a newline.
pub(crate) async fn naming_the_path() -> Replica {
    Replica::start(|request: Request<Incoming>| async move { Response::new(text(format!("{}\n", request.uri()))) })
        .await
}

/// Reads a response from that replica, and checks that the connection stays open.
pub(crate) async fn expect_answer(stream: &mut (impl AsyncRead + Unpin), path: &str) {
    let mut answer = String::new();
    while !answer.ends_with(&format!("\r\n\r\n{path}\n")) {
        let byte = timeout(PATIENCE, stream.read_u8()).await.expect("no answer");
        answer.push(byte.unwrap_or_else(|error| panic!("{error} after {answer}")).into());
    }
    assert!(answer.starts_with("HTTP/1.1 200") && !answer.contains("connection: close"), "{answer}");
}

async fn rested(ingress: &Ingress, address: SocketAddr, sent: &str) -> TcpStream {
    let before = ingress.stats().rests;
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(sent.as_bytes()).await.unwrap();
    expect_answer(&mut stream, "/first").await;
    until(|| ingress.stats().rests > before).await;
    stream
}

#[tokio::test]
async fn a_request_may_begin_before_a_rest_and_end_after_it() {
    let replica = naming_the_path().await;
    let second = "GET /second HTTP/1.1\r\nHost: a.example\r\n\r\n";
    for early_bytes in [0, 1, 15] {
        let (ingress, address) = start_with(&table(&[replica.address]), resting_soon());
        let (early, late) = second.split_at(early_bytes);
        let mut stream = rested(&ingress, address, &format!("{REQUEST}{early}")).await;
        tokio::time::sleep(4 * resting_soon().rest_after).await;
        stream.write_all(late.as_bytes()).await.unwrap();
        expect_answer(&mut stream, "/second").await;
        assert_eq!(ingress.stats().connections, 1);
    }
}

#[tokio::test]
async fn a_resting_connection_ends_with_its_client_its_time_and_the_ingress() {
    let replica = naming_the_path().await;
    let is_closed = async |mut stream: TcpStream| timeout(PATIENCE, stream.read(&mut [0])).await.unwrap().unwrap() == 0;
    let (ingress, address) = start_with(&table(&[replica.address]), resting_soon());
    drop(rested(&ingress, address, REQUEST).await);
    until(|| ingress.stats().active_connections == 0).await;

    let stream = rested(&ingress, address, REQUEST).await;
    timeout(PATIENCE, ingress.stop(2 * PATIENCE)).await.expect("it held the stop up");
    assert!(is_closed(stream).await);

    let limits = Limits { idle_timeout: Duration::from_secs(1), ..resting_soon() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    assert!(is_closed(rested(&ingress, address, REQUEST).await).await);
}

#[tokio::test]
async fn a_connection_does_not_rest_while_its_answer_is_awaited_or_not_taken() {
    const BYTES: usize = 16 << 20;
    let replica = Replica::start(|_: Request<Incoming>| async {
        tokio::time::sleep(5 * resting_soon().rest_after).await;
        Response::new(text("x".repeat(BYTES)))
    })
    .await;
    let (ingress, address) = start_with(&table(&[replica.address]), resting_soon());
    let mut client = Client::connect(address).await;
    let answer = client.send(get("/")).await.unwrap();
    tokio::time::sleep(5 * resting_soon().rest_after).await;
    assert_eq!(ingress.stats().rests, 0);
    assert_eq!(Reply::read(answer).await.body.len(), BYTES);
    until(|| ingress.stats().rests == 1).await;
    assert_eq!(client.get("/").await.body.len(), BYTES);
}

#[tokio::test]
async fn a_connection_rests_after_an_upload_in_chunks() {
    let replica = Replica::describing().await;
    let (ingress, address) = start_with(&table(&[replica.address]), resting_soon());
    let mut stream = TcpStream::connect(address).await.unwrap();
    let upload = "POST / HTTP/1.1\r\nHost: a.example\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n";
    stream.write_all(upload.as_bytes()).await.unwrap();
    until(|| ingress.stats().rests == 1).await;
    assert_eq!(ingress.stats().finished.requests, [0, 1, 0, 0, 0]);
}

#[tokio::test]
async fn an_empty_line_after_a_request_is_not_the_beginning_of_the_next() {
    let replica = naming_the_path().await;
    let limits = Limits { header_timeout: Duration::from_millis(500), ..resting_soon() };
    let later = 2 * limits.header_timeout;
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut stream = rested(&ingress, address, &format!("{REQUEST}\r\n")).await;
    tokio::time::sleep(later).await;
    stream.write_all(REQUEST.as_bytes()).await.unwrap();
    expect_answer(&mut stream, "/first").await;
}
