//! Tests which replica receives a request, and what happens when a replica fails or is withdrawn.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{Request, Response};
use http_body::Frame;
use hyper::body::Incoming;
use jaco_ingress::{Limits, UpstreamProtocol, WithdrawalResult};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use crate::support::*;

#[tokio::test]
async fn requests_spread_over_the_replicas() {
    let replicas = [Replica::named().await, Replica::named().await, Replica::named().await];
    let (_ingress, address) = start(&table(&replicas.each_ref().map(|replica| replica.address)));
    let mut client = Client::connect(address).await;
    for _ in 0..300 {
        assert_eq!(client.get("/").await.status, 200);
    }
    let counts = replicas.each_ref().map(Replica::count);
    // Requests arrive one at a time, so all replicas are idle and each choice is random. 40 is 7 standard deviations
    // below the mean of 100.
    assert!(counts.iter().all(|count| *count > 40), "{counts:?}");
}

#[tokio::test]
async fn a_slow_replica_gets_fewer_requests() {
    let finish = Arc::new(Notify::new());
    let held = Arc::clone(&finish);
    let slow = Replica::start(move |_| {
        let held = Arc::clone(&held);
        async move {
            held.notified().await;
            Response::new(empty())
        }
    })
    .await;
    let fast = Replica::named().await;
    let (_ingress, address) = start(&table(&[slow.address, fast.address]));
    let mut stuck = JoinSet::new();
    while slow.count() == 0 {
        stuck.spawn(fetch(address, get("/")));
        let sent = stuck.len();
        jaco_testkit::eventually("the request arrived", async || slow.count() + fast.count() >= sent).await;
    }
    let before = fast.count();
    let mut client = Client::connect(address).await;
    for _ in 0..50 {
        assert_eq!(client.get("/").await.status, 200);
    }
    assert_eq!(fast.count() - before, 50, "a replica with a request in flight was preferred to an idle one");
    finish.notify_waiters();
}

#[tokio::test]
async fn refused_connection_is_retried_elsewhere_and_the_replica_is_ejected() {
    let dead = dead_address();
    let replica = Replica::named().await;
    let (ingress, address) = start(&table(&[dead, replica.address]));
    for _ in 0..50 {
        let reply = fetch(address, request("POST", "/", text("body"))).await;
        assert_eq!(reply.text(), replica.address.to_string());
    }
    let stats = ingress.stats();
    assert!((1..=2).contains(&stats.upstream_failures), "not left out: {stats:?}");
    assert_eq!(stats.retries, stats.upstream_failures);
    assert_eq!(stats.finished.requests[1], 50);
}

#[tokio::test]
async fn last_replica_is_used_even_when_ejected() {
    let address_later = dead_address();
    let (_ingress, address) = start(&table(&[address_later]));
    assert_eq!(fetch(address, get("/")).await.status, 502);
    let _replica = Replica::start_at(address_later, |_| async { Response::new(text("back")) }).await;
    assert_eq!(fetch(address, get("/")).await.text(), "back");
}

/// Starts a server that reads each request and closes the connection without responding.
async fn closing_server(tasks: &mut JoinSet<()>) -> (std::net::SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let seen = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&seen);
    tasks.spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut buffer = [0; 4096];
            if stream.read(&mut buffer).await.unwrap_or(0) > 0 {
                counter.fetch_add(1, Ordering::SeqCst);
            }
        }
    });
    (address, seen)
}

#[tokio::test]
async fn connection_lost_before_the_response_retries_only_idempotent_requests() {
    let mut tasks = JoinSet::new();
    let (bad, seen) = closing_server(&mut tasks).await;
    let good = Replica::named().await;
    let limits = Limits { ejection_period: Duration::ZERO, ..Limits::default() };
    let (_ingress, address) = start_with(&table(&[bad, good.address]), limits);
    for _ in 0..30 {
        assert_eq!(fetch(address, get("/")).await.status, 200);
    }
    assert!(seen.load(Ordering::SeqCst) > 0, "the silent one was never chosen");
    let before = seen.load(Ordering::SeqCst);
    let mut failed = 0;
    for _ in 0..30 {
        failed += usize::from(fetch(address, request("POST", "/", text("once"))).await.status == 502);
    }
    assert_eq!(seen.load(Ordering::SeqCst) - before, failed, "a request with a body was sent twice");
    assert!(failed > 0);
}

#[tokio::test]
async fn request_to_a_dead_replica_is_retried_when_its_node_is_lost() {
    let (dead, good) = (Replica::start(|_| std::future::pending()).await, Replica::named().await);
    let node = jaco_types::NodeId(2);
    let mut before = table(&[dead.address]);
    before.backends[0].endpoints[0].remote = Some(node);
    let (ingress, address) = start(&before);
    let lose_node = async {
        until(|| dead.count() == 1).await;
        ingress.apply(&table(&[good.address]));
        assert_eq!((fetch(address, get("/")).await.status, good.count()), (200, 1), "only new requests avoid it");
        ingress.apply(&jaco_ingress::Table { down_nodes: vec![node], ..table(&[good.address]) });
    };
    let (reply, ()) = tokio::join!(fetch(address, get("/")), lose_node);
    assert_eq!((reply.status, good.count()), (200, 2));
}

#[tokio::test]
async fn at_most_two_retries() {
    let mut tasks = JoinSet::new();
    let mut seen = Vec::new();
    let mut addresses = Vec::new();
    for _ in 0..5 {
        let (address, counter) = closing_server(&mut tasks).await;
        addresses.push(address);
        seen.push(counter);
    }
    let (_ingress, address) = start(&table(&addresses));
    assert_eq!(fetch(address, get("/")).await.status, 502);
    assert_eq!(seen.iter().map(|seen| seen.load(Ordering::SeqCst)).sum::<usize>(), 3);
}

#[tokio::test]
async fn idle_connections_are_reused_and_dead_ones_cost_no_request() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let replica = listener.local_addr().unwrap();
    let (close, closed) = watch::channel(());
    let accepted = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&accepted);
    let mut tasks = JoinSet::new();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            counter.fetch_add(1, Ordering::SeqCst);
            let mut closed = closed.clone();
            closed.mark_unchanged();
            connections.spawn(async move {
                let mut buffer = [0; 4096];
                loop {
                    tokio::select! {
                        _ = closed.changed() => return,
                        read = stream.read(&mut buffer) => match read {
                            Ok(1..) => stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n\
                                 ok").await.unwrap(),
                            Ok(0) | Err(_) => return,
                        }
                    }
                }
            });
        }
    });
    let (_ingress, address) = start(&table(&[replica]));
    let mut client = Client::connect(address).await;
    for _ in 0..20 {
        assert_eq!(client.get("/").await.status, 200);
    }
    assert_eq!(accepted.load(Ordering::SeqCst), 1);
    for _ in 0..20 {
        // The next request may be sent before the ingress notices that the connection is closed.
        close.send(()).unwrap();
        assert_eq!(client.get("/").await.status, 200);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_request_fails_while_the_table_changes() {
    let replicas = [Replica::named().await, Replica::named().await];
    let addresses = replicas.each_ref().map(|replica| replica.address);
    let (ingress, address) = start(&table(&addresses));
    let done = Arc::new(AtomicBool::new(false));
    let mut clients = JoinSet::new();
    for number in 0..8 {
        let done = Arc::clone(&done);
        clients.spawn(async move {
            let mut client = Client::connect(address).await;
            let mut served = 0;
            while !done.load(Ordering::SeqCst) {
                let request = if number % 2 == 0 { get("/") } else { request("POST", "/", text(vec![b'x'; 10_000])) };
                let reply = Reply::read(client.send(request).await.unwrap()).await;
                assert_eq!(reply.status, 200);
                served += 1;
            }
            served
        });
    }
    let until = Instant::now() + Duration::from_millis(1500);
    let mut swaps = 0;
    while Instant::now() < until {
        let only = addresses[swaps % 2];
        assert!(ingress.apply(&table(&[only])));
        assert!(ingress.apply(&table(&addresses)));
        swaps += 1;
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    done.store(true, Ordering::SeqCst);
    let mut served = 0;
    while let Some(client) = clients.join_next().await {
        served += client.unwrap();
    }
    assert!(swaps > 50 && served > 500, "{swaps} swaps, {served} requests");
    assert_eq!(ingress.stats().finished.requests, [0, served, 0, 0, 0]);
}

/// Starts a replica that responds with one chunk, and sends the rest when the test lets it finish.
async fn held_open() -> (Replica, watch::Sender<bool>) {
    let (finish, may_finish) = watch::channel(false);
    let replica = Replica::start(move |_: Request<Incoming>| {
        let mut may_finish = may_finish.clone();
        async move {
            let (sender, body) = fed_body();
            let mut feed = JoinSet::new();
            feed.spawn(async move {
                let _sent = sender.send(Frame::data(Bytes::from_static(b"begin "))).await;
                drop(may_finish.wait_for(|may_finish| *may_finish).await);
                let _sent = sender.send(Frame::data(Bytes::from_static(b"end"))).await;
            });
            feed.detach_all();
            Response::new(body)
        }
    })
    .await;
    (replica, finish)
}

#[tokio::test]
async fn withdrawn_container_receives_no_new_requests_and_finishes_in_flight_ones() {
    let (leaving, finish) = held_open().await;
    let staying = Replica::named().await;
    let (ingress, address) = start(&table(&[leaving.address]));
    let mut client = Client::connect(address).await;
    let open = client.send(get("/")).await.unwrap();
    ingress.apply(&table(&[leaving.address, staying.address]));

    let withdrawn = ingress.withdraw(&container(leaving.address), TEST_TIMEOUT);
    tokio::pin!(withdrawn);
    let before = leaving.count();
    for _ in 0..30 {
        assert_eq!(fetch(address, get("/")).await.text(), staying.address.to_string());
    }
    assert_eq!(leaving.count(), before);
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut withdrawn).await.is_err(), "it did not wait");
    // The container stays withdrawn while new tables still list it.
    ingress.apply(&table(&[leaving.address]));
    assert_eq!(fetch(address, get("/")).await.status, 503);
    finish.send(true).unwrap();
    assert_eq!(Reply::read(open).await.text(), "begin end");
    assert_eq!(withdrawn.await, WithdrawalResult::Idle);

    // After a table without the container, the next table that lists it restores it.
    ingress.apply(&table(&[]));
    ingress.apply(&table(&[leaving.address]));
    assert_eq!(fetch(address, get("/")).await.status, 200);
}

#[tokio::test]
async fn a_container_that_left_the_table_before_its_withdrawal_may_come_back() {
    let replica = Replica::named().await;
    let (ingress, address) = start(&table(&[replica.address]));
    assert_eq!(fetch(address, get("/")).await.status, 200);
    ingress.apply(&table(&[]));
    assert_eq!(ingress.withdraw(&container(replica.address), TEST_TIMEOUT).await, WithdrawalResult::Idle);
    ingress.apply(&table(&[replica.address]));
    assert_eq!(fetch(address, get("/")).await.status, 200);
}

#[tokio::test]
async fn withdrawal_ends_at_its_deadline_or_when_dropped() {
    let (replica, _finish) = held_open().await;
    let (ingress, address) = start(&table(&[replica.address]));
    let mut client = Client::connect(address).await;
    let _open = client.send(get("/")).await.unwrap();
    let name = container(replica.address);
    drop(ingress.withdraw(&name, TEST_TIMEOUT));
    let mut second = Client::connect(address).await;
    let _open = second.send(get("/")).await.unwrap();
    assert_eq!(replica.count(), 2, "a withdrawal that was given up still holds");
    assert_eq!(ingress.withdraw(&name, Duration::from_millis(30)).await, WithdrawalResult::InFlight(2));
    assert_eq!(fetch(address, get("/")).await.status, 503);
    assert_eq!(ingress.withdraw("unknown", TEST_TIMEOUT).await, WithdrawalResult::Idle);
}

/// Many applications wait for their connections to close before they exit, so idle connections must not delay them.
#[tokio::test]
async fn a_withdrawal_closes_the_idle_connections_to_its_container() {
    for protocol in [UpstreamProtocol::Http1, UpstreamProtocol::H2c] {
        let replica = Replica::named().await;
        let mut table = table(&[replica.address]);
        table.backends[0].protocol = protocol;
        // Longer than this test, so that the connections are not closed by the idle timeout.
        let limits = Limits { upstream_idle_timeout: TEST_TIMEOUT * 3, ..Limits::default() };
        let (ingress, address) = start_with(&table, limits);
        assert_eq!(fetch(address, get("/")).await.status, 200);
        assert_eq!(replica.connections.load(Ordering::SeqCst), 1);
        assert_eq!(ingress.withdraw(&container(replica.address), TEST_TIMEOUT).await, WithdrawalResult::Idle);
        jaco_testkit::eventually("they are closed", async || replica.connections.load(Ordering::SeqCst) == 0).await;
    }
}
