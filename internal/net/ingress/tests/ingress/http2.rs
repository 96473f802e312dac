//! Tests the limits for HTTP/2 clients: unread responses, cancellations and inactivity.

use std::sync::atomic::Ordering;

use http_body_util::BodyExt;
use jaco_ingress::Limits;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use crate::http2_support::*;
use crate::support::*;

#[tokio::test]
async fn http2_clients_that_read_slowly_hold_little_memory() {
    const CONNECTIONS: usize = 4;
    let replica = replica().await;
    let limits = Limits::default();
    let streams = CONNECTIONS * limits.http2_streams as usize;
    let (ingress, address) = start_with(&table(&[replica.address]), limits.clone());
    let mut slow = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut client = SlowReader::connect(address).await;
        for number in 0..limits.http2_streams {
            client.get("/big", number).await;
        }
        slow.push(client);
    }
    jaco_testkit::eventually("all requests are under way", async || replica.count() == streams).await;
    let mut max_waiting = 0;
    for number in 0..50 {
        for client in &mut slow {
            client.read_a_little().await;
        }
        let reply = fetch(address, get(&format!("/{number}"))).await;
        assert_eq!(reply.text(), format!("/{number}"));
        max_waiting = max_waiting.max(ingress.stats().waiting_bytes);
    }
    // Each response holds one chunk, regardless of its total size.
    assert!(
        max_waiting > 0 && max_waiting <= (streams * limits.chunk_bytes) as u64,
        "{max_waiting} bytes wait for {streams} answers"
    );
    drop(slow);
    jaco_testkit::eventually("nothing is held any more", async || ingress.stats().waiting_bytes == 0).await;
}

#[tokio::test]
async fn only_the_client_over_its_memory_limit_is_rejected() {
    let replica = replica().await;
    // Enough memory for about ten of the requests below.
    let limits = Limits { memory_per_client: 700 * 1024, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut slow = Vec::new();
    for _ in 0..3 {
        let mut client = SlowReader::connect(address).await;
        for number in 0..5 {
            client.get("/big", number).await;
        }
        slow.push(client);
    }
    jaco_testkit::eventually("some are refused, the others under way", async || {
        ingress.stats().finished.requests[3] == 5 && replica.count() == 10
    })
    .await;
    let rejected = fetch(address, get("/")).await;
    assert_eq!((rejected.status, &rejected.headers["server"].to_str().unwrap()), (429, &"jaco"));
    let second_client = TcpSocket::new_v4().unwrap();
    second_client.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut second_client = second_client.connect(address).await.unwrap();
    second_client.write_all(b"GET /other HTTP/1.1\r\nHost: a.example\r\nConnection: close\r\n\r\n").await.unwrap();
    let mut response = String::new();
    second_client.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with("/other"), "{response}");
    drop(slow);
    jaco_testkit::eventually("there is room again", async || fetch(address, get("/")).await.status == 200).await;
}

#[tokio::test]
async fn unread_response_aborts_only_its_own_stream() {
    let replica = replica().await;
    let limits = Limits { stall_timeout: SHORT, upstream_idle: 0, ..Limits::default() };
    let (ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut tasks = JoinSet::new();
    // First the client reads part of the chunk, then none of it.
    for window in [10_000, 0] {
        let mut client = client(address, window, &mut tasks).await;
        let neglected = client.send_request(request_for("/big")).await.unwrap();
        jaco_testkit::eventually("a piece waits", async || ingress.stats().waiting_bytes > 0).await;
        jaco_testkit::eventually("it is given up", async || ingress.stats().waiting_bytes == 0).await;
        jaco_testkit::eventually("its replica is free", async || replica.connections.load(Ordering::SeqCst) == 0).await;
        assert!(neglected.into_body().collect().await.is_err());
        // The connection still works, because a response without a body needs no window.
        let mut head = request_for("/small");
        *head.method_mut() = http::Method::HEAD;
        assert_eq!(client.send_request(head).await.unwrap().status(), 200);
    }
}

#[tokio::test]
async fn idle_client_is_dropped_only_if_it_ignores_pings() {
    let replica = replica().await;
    let limits = Limits { stall_timeout: SHORT, ping_timeout: SHORT, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[replica.address]), limits);
    let mut tasks = JoinSet::new();
    let mut idle = http2(address, &mut tasks).await;
    // Run twice, so that the idle client receives more than one ping.
    for _ in 0..2 {
        let mut unresponsive = SlowReader::connect(address).await;
        let ended = tokio::time::timeout(TEST_TIMEOUT, unresponsive.window_update(1)).await;
        assert_eq!(ended.expect("its connection ends"), None);
    }
    let response = idle.send_request(get("http://gone.example/")).await.unwrap();
    assert_eq!(response.status(), 404);
    assert!(
        response.headers().contains_key("date") && response.headers().contains_key("content-length"),
        "{response:?}"
    );
}

#[tokio::test]
async fn a_client_may_cancel_all_its_requests_at_once_and_none_of_them_reaches_a_replica() {
    let (replica, limits) = (replica().await, Limits::default());
    let (_ingress, address) = start(&table(&[replica.address]));
    let mut client = SlowReader::connect(address).await;
    let mut burst = Vec::new();
    for number in 0..limits.http2_streams {
        burst.extend(SlowReader::head("GET", "/", number, 0x5));
        burst.extend(SlowReader::frame(SlowReader::RESET, 0, 2 * number + 1, &8_u32.to_be_bytes()));
    }
    client.0.write_all(&burst).await.unwrap();
    client.get("/after", limits.http2_streams).await;
    client.read_until(b"/after").await;
    assert_eq!(replica.count(), 1);
}
