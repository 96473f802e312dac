//! Tests startup, shutdown and restart of the ingress, and how it follows the cluster state.

use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use http::{Request, Response};
use hyper::body::Incoming;
use jaco_ingress::{HttpListener, Ingress, Limits, Options};
use jaco_state::{Store, Transaction};
use jaco_testkit::{cluster_store, empty_store, route};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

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
        assert_eq!(ingress.listeners(jaco_ingress::Scheme::Http).unwrap().len(), 2);
        for address in addresses {
            for _ in 0..10 {
                assert_eq!(fetch(address, get("/")).await.status, 200);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_on_the_same_sockets_refuses_no_connection() {
    let replica = Replica::named().await;
    // As in a real restart, the next process starts with the routes of the previous one.
    let dir = tempfile::tempdir().unwrap();
    let cache_file = dir.path().join("routes.json");
    let cached = serde_json::json!({ "version": 1, "table": table(&[replica.address]) });
    std::fs::write(&cache_file, cached.to_string()).unwrap();
    let (mut current, address) = start(&table(&[replica.address]));
    let done = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for number in 0..6 {
        let (done, served) = (Arc::clone(&done), Arc::clone(&served));
        clients.spawn(async move {
            let mut kept: Option<Client> = None;
            while !done.load(Ordering::SeqCst) {
                // Half of the clients keep their connection until a response has `Connection: close`.
                let mut client = match kept.take() {
                    Some(client) => client,
                    None => Client::connect(address).await,
                };
                let reply = Reply::read(client.send(get("/")).await.unwrap()).await;
                assert_eq!(reply.status, 200);
                if number % 2 == 0 && reply.headers.get("connection").is_none_or(|value| value != "close") {
                    kept = Some(client);
                }
                served.fetch_add(1, Ordering::SeqCst);
            }
        });
    }
    for _ in 0..3 {
        let before = served.load(Ordering::SeqCst);
        jaco_testkit::eventually("requests flow", async || served.load(Ordering::SeqCst) > before + 50).await;
        let inherited = current.listeners(jaco_ingress::Scheme::Http).unwrap();
        assert_eq!(inherited.len(), 2);
        let http = inherited.into_iter().map(|socket| HttpListener::Inherited(socket.into())).collect();
        let next = Ingress::start(Options { http, cache_file: Some(cache_file.clone()), ..options() }).unwrap();
        current.stop(TEST_TIMEOUT).await;
        current = next;
    }
    done.store(true, Ordering::SeqCst);
    while let Some(client) = clients.join_next().await {
        client.unwrap();
    }
}

#[tokio::test]
async fn a_start_serves_the_last_known_routes_at_once() {
    let replica = Replica::named().await;
    let dir = tempfile::tempdir().unwrap();
    let cache_file = dir.path().join("ingress/cache/routes.json");
    let with_cache = || Ingress::start(Options { cache_file: Some(cache_file.clone()), ..options() }).unwrap();
    let store = store();
    put_route(&store, "a.example");
    let ingress = with_cache();
    follow_until(&ingress, &store, || cache_file.exists()).await;
    assert_eq!(fetch(ingress.addresses()[0], get("/")).await.status, 503);
    drop(ingress);
    // The cached table with a replica, as a running cluster would have it.
    let text = std::fs::read_to_string(&cache_file).unwrap();
    let endpoint = format!(r#""endpoints":[{{"address":"{}","container":"c"}}]"#, replica.address);
    std::fs::write(&cache_file, text.replace(r#""endpoints":[]"#, &endpoint)).unwrap();

    let ingress = with_cache();
    let address = ingress.addresses()[0];
    assert_eq!(fetch(address, get("/")).await.status, 200);
    // A store without a cluster does not replace the cached routes, but the first view with a cluster does.
    let blank: Arc<dyn Store> = empty_store().store;
    follow(&ingress, &blank, async { assert_eq!(fetch(address, get("/")).await.status, 200) }).await;
    let without_routes = self::store();
    follow(&ingress, &without_routes, async {
        jaco_testkit::eventually("the cache is replaced", async || fetch(address, get("/")).await.status == 404).await;
    })
    .await;
    drop(ingress);

    std::fs::write(&cache_file, "damaged").unwrap();
    assert_eq!(fetch(with_cache().addresses()[0], get("/")).await.status, 404);
}

#[tokio::test]
async fn after_a_boot_a_request_waits_until_a_replica_can_be_reached() {
    let dir = tempfile::tempdir().unwrap();
    let cache_file = dir.path().join("routes.json");
    let cached = serde_json::json!({ "version": 1, "table": table(&[dead_address()]) });
    std::fs::write(&cache_file, cached.to_string()).unwrap();
    let ingress = Ingress::start(Options { cache_file: Some(cache_file), ..options() }).unwrap();
    let replica = Replica::named().await;
    let read_store = async {
        jaco_testkit::eventually("the cached replica fails", async || ingress.stats().upstream_failures > 0).await;
        ingress.apply(&table(&[replica.address]));
    };
    let (reply, ()) = tokio::join!(fetch(ingress.addresses()[0], get("/")), read_store);
    assert_eq!(reply.status, 200);
}

#[tokio::test]
async fn changes_of_the_store_are_served_within_a_second() {
    let store = store();
    let (ingress, address) = start_with(&jaco_ingress::Table::default(), Limits::default());
    follow(&ingress, &store, async {
        for number in 0..5 {
            let domain = format!("n{number}.example");
            put_route(&store, &domain);
            let committed = Instant::now();
            jaco_testkit::eventually("the route is served", async || {
                let mut request = get("/");
                request.headers_mut().insert("host", domain.parse().unwrap());
                fetch(address, request).await.status == 503
            })
            .await;
            assert!(committed.elapsed() < Duration::from_secs(1), "{:?}", committed.elapsed());
        }
        // A steady stream of changes must not delay a new table for long.
        let mut flood = 0;
        let begun = Instant::now();
        jaco_testkit::eventually("a route in a flood is served", async || {
            flood += 1;
            put_route(&store, &format!("flood{flood}.example"));
            let mut request = get("/");
            request.headers_mut().insert("host", "flood1.example".parse().unwrap());
            fetch(address, request).await.status == 503
        })
        .await;
        assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
    })
    .await;
}

fn store() -> Arc<dyn Store> {
    cluster_store(&[]).store
}

fn put_route(store: &Arc<dyn Store>, domain: &str) {
    let mut transaction = Transaction::new("test");
    transaction.put(route(domain, "d", "s", 80));
    // The local store responds immediately.
    let mut proposed = store.propose(transaction);
    let waker = std::task::Waker::noop();
    let polled = proposed.as_mut().poll(&mut std::task::Context::from_waker(waker));
    assert!(matches!(polled, std::task::Poll::Ready(Ok(_))));
}

/// Runs the route loop until `test` completes.
async fn follow(ingress: &Ingress, store: &Arc<dyn Store>, test: impl Future<Output = ()>) {
    let stop = CancellationToken::new();
    let stopper = stop.clone();
    let ((), ()) = tokio::join!(ingress.route_loop(Arc::clone(store), jaco_types::NodeId(1), stop), async move {
        test.await;
        stopper.cancel();
    });
}

async fn follow_until(ingress: &Ingress, store: &Arc<dyn Store>, holds: impl Fn() -> bool) {
    follow(ingress, store, jaco_testkit::eventually("the loop has done it", async || holds())).await;
}
