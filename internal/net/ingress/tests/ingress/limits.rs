//! Tests the limits for clients that are slow, greedy or idle.

use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use jaco_ingress::{Limits, UpstreamProtocol};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::support::*;

const SHORT: Duration = Duration::from_millis(300);

/// Reads until the ingress closes the connection, and returns how long that took.
async fn closed_after(stream: &mut TcpStream) -> Duration {
    let start = Instant::now();
    let mut response = Vec::new();
    let _end = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut response)).await.expect("never closed");
    start.elapsed()
}

#[tokio::test]
async fn a_client_that_never_finishes_its_head_is_closed() {
    let replica = Replica::named().await;
    let limits = Limits { header_timeout: SHORT, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    for start in ["", "P", "GET / HTTP/1.1\r\nHost: a.example\r\nX-Slow: "] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(start.as_bytes()).await.unwrap();
        let (mut reading, mut writing) = stream.into_split();
        let mut drip = JoinSet::new();
        let is_idle = start.is_empty();
        drip.spawn(async move {
            // An occasional byte must not count as progress.
            while !is_idle && writing.write_all(b"x").await.is_ok() {
                tokio::time::sleep(SHORT / 10).await;
            }
            std::future::pending::<()>().await;
        });
        let begun = Instant::now();
        let mut response = Vec::new();
        let _end = tokio::time::timeout(TEST_TIMEOUT, reading.read_to_end(&mut response)).await.expect("never closed");
        assert!(begun.elapsed() >= SHORT / 2, "{start:?}: closed after {:?}", begun.elapsed());
    }
    jaco_testkit::eventually("no connection is left", async || ingress.stats().active_connections == 0).await;
    assert_eq!(replica.count(), 0);
}

#[tokio::test]
async fn slow_second_head_on_a_keep_alive_connection_is_closed_too() {
    let replica = Replica::named().await;
    let limits = Limits { header_timeout: SHORT, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n").await.unwrap();
    let mut first = [0; 1];
    stream.read_exact(&mut first).await.unwrap();
    jaco_testkit::eventually("the first request is done", async || ingress.stats().finished.requests[1] == 1).await;
    stream.write_all(b"GET / HT").await.unwrap();
    closed_after(&mut stream).await;
    assert_eq!(replica.count(), 1);
}

#[tokio::test]
async fn an_idle_connection_is_closed_and_a_busy_one_is_not() {
    let replica = Replica::start(|_: Request<Incoming>| async {
        tokio::time::sleep(SHORT * 3).await;
        Response::new(text("late"))
    })
    .await;
    let limits = Limits { idle_timeout: SHORT, stall_timeout: SHORT, header_timeout: SHORT, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n").await.unwrap();
    let mut response = String::new();
    tokio::time::timeout(TEST_TIMEOUT, stream.read_to_string(&mut response)).await.expect("never closed").unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("late"), "{response}");
}

#[tokio::test]
async fn a_stalled_upload_is_closed_and_a_slow_one_is_not() {
    let replica = Replica::describing().await;
    let limits = Limits { stall_timeout: SHORT, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 10\r\n\r\nhalf").await.unwrap();
    assert!(closed_after(&mut stream).await >= SHORT / 2);

    let (sender, body) = fed_body();
    let mut client = Client::connect(address).await;
    let feed = async {
        for _ in 0..8 {
            sender.send(Frame::data(Bytes::from_static(b"x"))).await.unwrap();
            tokio::time::sleep(SHORT / 4).await;
        }
        drop(sender);
    };
    let (_, response) = tokio::join!(feed, client.send(request("POST", "/", body)));
    let reply = Reply::read(response.unwrap()).await;
    assert!(reply.text().ends_with("\n\nxxxxxxxx"), "{}", reply.text());
}

#[tokio::test]
async fn upload_that_its_replica_does_not_read_is_closed() {
    let replica = Replica::start(|request: Request<Incoming>| async move {
        let _unread = request;
        std::future::pending::<Response<TestBody>>().await
    })
    .await;
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::H2c] {
        let mut table = table(&[replica.address]);
        table.backends[0].protocol = protocol;
        let (ingress, address) = start_with(&table, Limits { stall_timeout: SHORT, ..Limits::default() });
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 999999999\r\n\r\n").await.unwrap();
        let chunk = vec![b'x'; 64 * 1024];
        // The client always has more to send, so the ingress never waits for the client.
        while tokio::time::timeout(TEST_TIMEOUT, stream.write_all(&chunk)).await.expect("never closed").is_ok() {}
        jaco_testkit::eventually("its memory is given back", async || ingress.stats().active_connections == 0).await;
    }
}

#[tokio::test]
async fn upload_may_stall_while_its_response_makes_progress() {
    let replica = Replica::start(|request: Request<Incoming>| async move {
        let (sender, body) = fed_body();
        let mut responding = JoinSet::new();
        responding.spawn(async move {
            for _ in 0..20 {
                tokio::time::sleep(SHORT / 5).await;
                let _sent = sender.send(Frame::data(Bytes::from_static(b"."))).await;
            }
            let _read_at_last = request.into_body().collect().await;
        });
        responding.detach_all();
        Response::new(body)
    })
    .await;
    let limits = Limits { stall_timeout: SHORT, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    let reply = fetch(address, request("POST", "/", text(vec![b'x'; 8 * 1024 * 1024]))).await;
    assert_eq!(reply.text(), ".".repeat(20));
}

#[tokio::test]
async fn upload_is_closed_if_its_client_disconnects_after_the_response_starts() {
    let replica = Replica::start(|request: Request<Incoming>| async move {
        let (sender, body) = fed_body();
        let mut unread = JoinSet::new();
        unread.spawn(async move {
            let _unread = (request, sender);
            std::future::pending::<()>().await
        });
        unread.detach_all();
        Response::new(body)
    })
    .await;
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::H2c] {
        let mut table = table(&[replica.address]);
        table.backends[0].protocol = protocol;
        let (ingress, address) = start_with(&table, Limits { stall_timeout: SHORT, ..Limits::default() });
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(b"POST / HTTP/1.1\r\nHost: a.example\r\nContent-Length: 999999999\r\n\r\n").await.unwrap();
        assert_ne!(stream.read(&mut [0; 64]).await.unwrap(), 0);
        let chunk = vec![b'x'; 64 * 1024];
        while matches!(tokio::time::timeout(SHORT, stream.write_all(&chunk)).await, Ok(Ok(()))) {}
        drop(stream);
        jaco_testkit::eventually(&format!("{protocol:?}: its memory is given back"), async || {
            ingress.stats().active_connections == 0
        })
        .await;
    }
}

#[tokio::test]
async fn client_that_does_not_read_its_response_is_closed() {
    let replica =
        Replica::start(|_: Request<Incoming>| async { Response::new(text(vec![b'x'; 64 * 1024 * 1024])) }).await;
    let limits = Limits { stall_timeout: SHORT, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: a.example\r\n\r\n").await.unwrap();
    jaco_testkit::eventually("it is connected", async || ingress.stats().active_connections == 1).await;
    jaco_testkit::eventually("it is closed", async || ingress.stats().active_connections == 0).await;
}

#[tokio::test]
async fn heads_over_the_limits_are_431() {
    let replica = Replica::named().await;
    let limits = Limits { header_bytes: 16 * 1024, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    let large = |bytes: usize| {
        format!("GET / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\nX: {}\r\n\r\n", "x".repeat(bytes))
    };
    let many = |count: usize| {
        format!("GET / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n{}\r\n", "X: 1\r\n".repeat(count))
    };
    assert!(raw(address, large(15 * 1024).as_bytes()).await.starts_with("HTTP/1.1 200"));
    assert!(raw(address, large(17 * 1024).as_bytes()).await.starts_with("HTTP/1.1 431"));
    // The replica has its own limit, and receives four more headers than the client sent.
    assert!(raw(address, many(90).as_bytes()).await.starts_with("HTTP/1.1 200"));
    assert!(raw(address, many(99).as_bytes()).await.starts_with("HTTP/1.1 431"));
    assert_eq!(replica.count(), 2);
}

#[tokio::test]
async fn one_client_cannot_take_every_connection() {
    let replica = Replica::named().await;
    let limits = Limits { connections_per_client: 3, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut kept = Vec::new();
    for _ in 0..3 {
        let mut client = Client::connect(address).await;
        assert_eq!(client.get("/").await.status, 200);
        kept.push(client);
    }
    let mut rejected = TcpStream::connect(address).await.unwrap();
    let mut response = String::new();
    rejected.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 429") && response.contains("Server: jaco"), "{response}");
    assert_eq!(ingress.stats().rejected_connections, 1);
    // A client with another address has its own limit.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut second_client = socket.connect(address).await.unwrap();
    second_client.write_all(b"GET / HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    second_client.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    kept.clear();
    jaco_testkit::eventually("the connections are counted out", async || ingress.stats().active_connections == 0).await;
    assert_eq!(fetch(address, get("/")).await.status, 200);
}

#[tokio::test]
async fn slow_upstream_is_504_if_a_timeout_is_set() {
    let replica = Replica::start(|_: Request<Incoming>| std::future::pending::<Response<TestBody>>()).await;
    let limits = Limits { response_timeout: Some(SHORT), ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    assert_eq!(fetch(address, get("/")).await.status, 504);
    assert_eq!(replica.count(), 1);
}
