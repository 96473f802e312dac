//! Tests startup and shutdown of the ingress.

use std::net::TcpListener;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::{Request, Response};
use hyper::body::Incoming;
use jaco_ingress::{HttpListener, Ingress, Limits, Options};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::support::*;

#[tokio::test]
async fn a_stop_finishes_what_is_in_flight_and_closes_what_is_idle() {
    let replica = Replica::start(|_: Request<Incoming>| async {
        tokio::time::sleep(Duration::from_millis(900)).await;
        Response::new(text("late"))
    })
    .await;
    let (ingress, address) = start(&table(&[replica.address]));
    let mut idle = Client::connect(address).await;
    assert_eq!(idle.get("/").await.text(), "late");
    let mut busy = JoinSet::new();
    busy.spawn(fetch(address, get("/")));
    jaco_testkit::eventually("the request is in flight", async || replica.count() == 2).await;
    let begun = Instant::now();
    ingress.stop(TEST_TIMEOUT).await;
    assert!(begun.elapsed() < Duration::from_secs(5), "an idle connection held the stop up: {:?}", begun.elapsed());
    assert_eq!(busy.join_next().await.unwrap().unwrap().text(), "late");
    assert!(idle.send(get("/")).await.is_err());
    assert!(TcpStream::connect(address).await.is_err(), "the socket is still open");
}

/// The first GOAWAY still allows all streams, so that a request in transit is not lost. The second follows a ping.
#[tokio::test]
async fn a_stop_sends_an_http2_client_a_goaway_in_two_phases() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    const SETTINGS: u8 = 4;
    const PING: u8 = 6;
    const GOAWAY: u8 = 7;
    async fn next_of(stream: &mut TcpStream, kind: u8) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            stream.read_exact(&mut payload).await.unwrap();
            if head[3] == kind {
                return payload;
            }
        }
    }
    let (ingress, address) = start(&table(&[]));
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    // The second frame of this kind acknowledges the client's settings.
    while !next_of(&mut stream, SETTINGS).await.is_empty() {}
    let client = async {
        assert_eq!(next_of(&mut stream, GOAWAY).await[..4], i32::MAX.to_be_bytes());
        let ping = next_of(&mut stream, PING).await;
        stream.write_all(&[&[0, 0, 8, PING, 1, 0, 0, 0, 0], &ping[..]].concat()).await.unwrap();
        assert_eq!(next_of(&mut stream, GOAWAY).await[..4], [0; 4]);
    };
    tokio::join!(ingress.stop(TEST_TIMEOUT), client);
}

#[tokio::test]
async fn a_stop_ends_at_its_deadline() {
    let replica = Replica::start(|_: Request<Incoming>| std::future::pending::<Response<TestBody>>()).await;
    let (ingress, address) = start(&table(&[replica.address]));
    let mut busy = JoinSet::new();
    busy.spawn(async move { Client::connect(address).await.send(get("/")).await.is_err() });
    jaco_testkit::eventually("the request is in flight", async || replica.count() == 1).await;
    let begun = Instant::now();
    ingress.stop(Duration::from_millis(700)).await;
    assert!(begun.elapsed() < Duration::from_secs(5), "{:?}", begun.elapsed());
    assert!(busy.join_next().await.unwrap().unwrap());
}

#[test]
fn address_in_use_is_an_error() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let http = vec![HttpListener::Bind(taken.local_addr().unwrap())];
    assert!(Ingress::start(Options::new(http)).is_err());
}

#[test]
fn a_second_ingress_does_not_share_the_address_of_a_first() {
    let first = Ingress::start(Options::new(vec![HttpListener::Bind("127.0.0.1:0".parse().unwrap())])).unwrap();
    let http = first.addresses().iter().copied().map(HttpListener::Bind).collect();
    assert!(Ingress::start(Options::new(http)).is_err());
}

#[tokio::test]
async fn every_inherited_socket_is_served_by_any_number_of_workers() {
    let replica = Replica::named().await;
    for workers in [1, 2, 3] {
        let sockets: Vec<TcpListener> = (0..2).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let addresses: Vec<_> = sockets.iter().map(|socket| socket.local_addr().unwrap()).collect();
        let http = sockets.into_iter().map(HttpListener::Inherited).collect();
        let ingress = Ingress::start(Options { workers, ..Options::new(http) }).unwrap();
        ingress.apply(&table(&[replica.address]));
        assert_eq!(ingress.addresses(), addresses);
        for address in addresses {
            for _ in 0..10 {
                assert_eq!(fetch(address, get("/")).await.status, 200);
            }
        }
    }
}

#[tokio::test]
async fn after_a_boot_a_request_waits_until_a_replica_can_be_reached() {
    let ingress = Ingress::start(Options { table: Some(table(&[dead_address()])), ..options() }).unwrap();
    let replica = Replica::named().await;
    let read_store = async {
        jaco_testkit::eventually("the cached replica fails", async || ingress.stats().upstream_failures > 0).await;
        ingress.apply(&table(&[replica.address]));
    };
    let (reply, ()) = tokio::join!(fetch(ingress.addresses()[0], get("/")), read_store);
    assert_eq!(reply.status, 200);
}

#[tokio::test]
async fn health_check_reports_the_table_age_and_fails_while_the_table_is_outdated() {
    let ingress = Ingress::start(Options { max_table_age: Some(Duration::from_secs(1)), ..options() }).unwrap();
    ingress.apply(&table(&[]));
    let health = async || {
        let reply = fetch(ingress.addresses()[0], get("/.well-known/jaco/health")).await;
        (reply.status, reply.headers["jaco-table-age"].to_str().unwrap().parse::<u64>().unwrap())
    };
    jaco_testkit::eventually("the table is outdated", async || matches!(health().await, (503, 1..))).await;
    jaco_testkit::eventually("the table is current", async || {
        ingress.reset_table_age();
        health().await == (200, 0)
    })
    .await;
}

#[tokio::test]
async fn during_a_mesh_outage_a_request_waits_for_its_remote_replica() {
    let address = dead_address();
    let mut remote = table(&[address]);
    remote.backends[0].endpoints[0].remote = Some(jaco_types::NodeId(2));
    let (ingress, ingress_address) = start(&remote);
    assert_eq!(fetch(ingress_address, get("/")).await.status, 502);
    ingress.expect_mesh_outage();
    let replica = Replica::named().await;
    let mesh_returns = async {
        jaco_testkit::eventually("the request is retried", async || ingress.stats().upstream_failures > 2).await;
        ingress.apply(&table(&[replica.address]));
    };
    let (reply, ()) = tokio::join!(fetch(ingress_address, get("/")), mesh_returns);
    assert_eq!(reply.status, 200);
}

#[tokio::test]
async fn a_mesh_outage_closes_the_idle_connections_to_remote_replicas() {
    let replica = Replica::named().await;
    let mut remote = table(&[replica.address]);
    remote.backends[0].endpoints[0].remote = Some(jaco_types::NodeId(2));
    let limits = Limits { upstream_idle_timeout: Duration::from_secs(3600), ..Limits::default() };
    let (ingress, address) = start_with(&remote, limits);
    assert_eq!(fetch(address, get("/")).await.status, 200);
    assert_eq!(replica.connections.load(Ordering::SeqCst), 1);
    jaco_testkit::eventually("the idle connection is closed", async || {
        // The connection may enter the pool only after the client has its response.
        ingress.expect_mesh_outage();
        replica.connections.load(Ordering::SeqCst) == 0
    })
    .await;
}
