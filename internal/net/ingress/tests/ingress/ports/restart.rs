//! Tests that a restart keeps the sockets of published ports.

use std::collections::BTreeMap;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64};

use jaco_ingress::{PortKeeper, PortRule, PortSocket, Table};

use super::*;

/// Keeps duplicates, as a service manager does.
#[derive(Debug, Default)]
struct Keeper(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    sockets: BTreeMap<(Protocol, u16), OwnedFd>,
    forgotten: Vec<(Protocol, u16)>,
}

impl PortKeeper for Keeper {
    fn keep(&self, protocol: Protocol, port: u16, sockets: &[BorrowedFd<'_>]) {
        let socket = sockets[0].try_clone_to_owned().unwrap();
        self.0.lock().unwrap().sockets.insert((protocol, port), socket);
    }

    fn forget(&self, protocol: Protocol, port: u16) {
        let mut kept = self.0.lock().unwrap();
        kept.sockets.remove(&(protocol, port));
        kept.forgotten.push((protocol, port));
    }
}

impl Keeper {
    /// Returns the sockets for the next process. The keeper still holds them.
    fn inherited(&self) -> Vec<PortSocket> {
        let kept = self.0.lock().unwrap();
        let duplicates = kept.sockets.iter().map(|((protocol, _), socket)| {
            let socket = socket.try_clone().unwrap();
            match protocol {
                Protocol::Tcp => PortSocket::Tcp(socket.into()),
                Protocol::Udp => PortSocket::Udp(socket.into()),
            }
        });
        duplicates.collect()
    }

    fn keeps(&self, protocol: Protocol, port: u16) -> bool {
        self.0.lock().unwrap().sockets.contains_key(&(protocol, port))
    }

    fn forgotten(&self) -> Vec<(Protocol, u16)> {
        self.0.lock().unwrap().forgotten.clone()
    }
}

/// Starts an ingress with the keeper's sockets, as a new process would.
fn take_over(keeper: &Arc<Keeper>, table: Option<Table>) -> Ingress {
    Ingress::start(Options {
        http: Vec::new(),
        ports: keeper.inherited(),
        port_keeper: Arc::clone(keeper) as Arc<dyn PortKeeper>,
        table,
        ..options()
    })
    .unwrap()
}

async fn is_refused(port: u16) -> bool {
    TcpStream::connect(("127.0.0.1", port)).await.is_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_refuses_no_connection_to_a_port() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    let port = free_port();
    let table = port_table(Protocol::Tcp, port, &[replica]);
    let keeper = Arc::new(Keeper::default());
    let mut current = take_over(&keeper, None);
    current.apply(&table);
    jaco_testkit::eventually("the port is open", async || keeper.keeps(Protocol::Tcp, port)).await;
    let done = Arc::new(AtomicBool::new(false));
    let served = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for _ in 0..6 {
        let (done, served) = (Arc::clone(&done), Arc::clone(&served));
        clients.spawn(async move {
            while !done.load(Ordering::SeqCst) {
                let mut stream = TcpStream::connect(("127.0.0.1", port)).await.expect("a connection was refused");
                greeting(&mut stream).await;
                stream.write_all(b"abc").await.unwrap();
                stream.shutdown().await.unwrap();
                let mut response = String::new();
                stream.read_to_string(&mut response).await.unwrap();
                assert_eq!(response, "3");
                served.fetch_add(1, Ordering::SeqCst);
            }
        });
    }
    for _ in 0..4 {
        let before = served.load(Ordering::SeqCst);
        jaco_testkit::eventually("connections are served", async || {
            assert!(clients.try_join_next().is_none(), "a client has ended");
            served.load(Ordering::SeqCst) > before + 50
        })
        .await;
        // No process accepts connections between the stop and the next start, so they wait.
        current.stop(TEST_TIMEOUT).await;
        let waiting = TcpStream::connect(("127.0.0.1", port)).await;
        current = take_over(&keeper, Some(table.clone()));
        greeting(&mut waiting.unwrap()).await;
        current.apply(&table);
    }
    done.store(true, Ordering::SeqCst);
    while let Some(client) = clients.join_next().await {
        client.unwrap();
    }
    assert_eq!(keeper.forgotten(), []);
}

#[tokio::test]
async fn datagrams_wait_for_the_next_process() {
    let mut replicas = JoinSet::new();
    let (replica, _) = udp_responder(&mut replicas).await;
    let port = free_port();
    let table = port_table(Protocol::Udp, port, &[replica]);
    let keeper = Arc::new(Keeper::default());
    let ingress = take_over(&keeper, None);
    ingress.apply(&table);
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    query(&client, port, b"x").await;
    // Use a new socket. `query` may send a datagram twice, and its late responses must not be mistaken for the responses
    // below.
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    ingress.stop(TEST_TIMEOUT).await;
    for length in 1..=3 {
        client.send_to(&vec![1; length], ("127.0.0.1", port)).await.unwrap();
    }
    let _ingress = take_over(&keeper, Some(table));
    let mut lengths = Vec::new();
    for _ in 0..3 {
        let mut response = [0; 100];
        let received = tokio::time::timeout(TEST_TIMEOUT, client.recv_from(&mut response)).await.expect("no answer");
        let (length, from) = received.unwrap();
        assert_eq!(from.port(), port);
        lengths.push(String::from_utf8_lossy(&response[..length]).into_owned());
    }
    lengths.sort();
    assert_eq!(lengths, [1, 2, 3].map(|length| format!("{} {length}", replica.port())));
}

#[tokio::test]
async fn the_keeper_forgets_a_port_that_leaves_the_table_but_not_at_a_stop() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    let (leaving, staying) = (free_port(), free_port());
    let keeper = Arc::new(Keeper::default());
    let ingress = take_over(&keeper, None);
    let mut table = port_table(Protocol::Tcp, leaving, &[replica]);
    table.ports.push(PortRule {
        protocol: Protocol::Tcp,
        host_port: staying,
        backend: 0,
        addresses: Default::default(),
    });
    table.ports.push(PortRule {
        protocol: Protocol::Udp,
        host_port: leaving,
        backend: 0,
        addresses: Default::default(),
    });
    ingress.apply(&table);
    jaco_testkit::eventually("all are kept", async || keeper.inherited().len() == 3).await;
    // A service manager may be slow to close its duplicates. They must not queue connections.
    let slow = keeper.inherited();
    greeting(&mut connect(leaving).await).await;
    ingress.apply(&port_table(Protocol::Tcp, staying, &[replica]));
    jaco_testkit::eventually("the port is closed", async || is_refused(leaving).await).await;
    jaco_testkit::eventually("both are forgotten", async || keeper.forgotten().len() == 2).await;
    assert_eq!(keeper.forgotten(), [(Protocol::Tcp, leaving), (Protocol::Udp, leaving)]);
    // Nor may they block the next listener.
    ingress.apply(&table);
    greeting(&mut connect(leaving).await).await;
    drop(slow);
    jaco_testkit::eventually("all are kept again", async || keeper.inherited().len() == 3).await;

    ingress.stop(TEST_TIMEOUT).await;
    assert_eq!(keeper.forgotten().len(), 2);
    for port in [leaving, staying] {
        assert!(!is_refused(port).await, "{port} does not wait for the next process");
    }
}

#[tokio::test]
async fn inherited_port_missing_from_the_cluster_state_is_closed() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    let (listed, unlisted) = (free_port(), free_port());
    let keeper = Arc::new(Keeper::default());
    let ingress = take_over(&keeper, None);
    let mut table = port_table(Protocol::Tcp, listed, &[replica]);
    table.ports.push(PortRule {
        protocol: Protocol::Tcp,
        host_port: unlisted,
        backend: 0,
        addresses: Default::default(),
    });
    table.ports.push(PortRule {
        protocol: Protocol::Udp,
        host_port: unlisted,
        backend: 0,
        addresses: Default::default(),
    });
    ingress.apply(&table);
    jaco_testkit::eventually("all are kept", async || keeper.inherited().len() == 3).await;
    ingress.stop(TEST_TIMEOUT).await;

    let table = port_table(Protocol::Tcp, listed, &[replica]);
    let ingress = take_over(&keeper, Some(table.clone()));
    greeting(&mut connect(listed).await).await;
    // The cached table closes no port, because the cluster state may still list it.
    assert!(!is_refused(unlisted).await);
    assert_eq!(keeper.forgotten(), []);
    assert!(!ingress.apply(&table), "the store has the cached table");
    jaco_testkit::eventually("both are forgotten", async || keeper.forgotten().len() == 2).await;
    assert_eq!(keeper.forgotten(), [(Protocol::Tcp, unlisted), (Protocol::Udp, unlisted)]);
    assert!(is_refused(unlisted).await);
    jaco_testkit::eventually("the UDP port is free", async || UdpSocket::bind(("127.0.0.1", unlisted)).await.is_ok())
        .await;
    greeting(&mut connect(listed).await).await;
}

#[tokio::test]
async fn inherited_port_is_served_once_the_cluster_state_lists_it() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    let keeper = Arc::new(Keeper::default());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    keeper.keep(Protocol::Tcp, port, &[std::os::fd::AsFd::as_fd(&listener)]);
    drop(listener);
    let ingress = take_over(&keeper, None);
    let mut waiting = connect(port).await;
    ingress.apply(&port_table(Protocol::Tcp, port, &[replica]));
    assert_eq!(greeting(&mut waiting).await, replica.port());
    assert_eq!(keeper.forgotten(), []);
}

#[tokio::test]
async fn an_inherited_socket_that_cannot_serve_is_replaced() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    let elsewhere = std::net::TcpListener::bind("127.0.0.2:0").unwrap();
    let dead = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    // A service manager that missed the closing of a port still holds such a socket.
    let bound = socket2::SockRef::from(&dead);
    bound.shutdown(std::net::Shutdown::Both).unwrap();
    let ports = [elsewhere.local_addr().unwrap().port(), dead.local_addr().unwrap().port()];
    let keeper = Arc::new(Keeper::default());
    let ingress = Ingress::start(Options {
        http: Vec::new(),
        ports: vec![PortSocket::Tcp(elsewhere), PortSocket::Tcp(dead)],
        port_keeper: Arc::clone(&keeper) as Arc<dyn PortKeeper>,
        ..options()
    })
    .unwrap();
    jaco_testkit::eventually("one is forgotten", async || keeper.forgotten() == [(Protocol::Tcp, ports[1])]).await;
    for port in ports {
        ingress.apply(&port_table(Protocol::Tcp, port, &[replica]));
        assert_eq!(greeting(&mut connect(port).await).await, replica.port());
    }
}
