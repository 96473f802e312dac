//! Tests published ports: how they open and close, and how their connections and datagrams are forwarded.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use jaco_ingress::{Ingress, Limits, Options, WithdrawalResult};
use jaco_types::Protocol;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;

use crate::support::*;

mod client_limits;
mod restart;

/// Starts a TCP server that greets with its port, reads to the end, and responds with the number of bytes.
async fn counting(tasks: &mut JoinSet<()>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tasks.spawn(async move {
        let mut connections = JoinSet::new();
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            connections.spawn(async move {
                let _sent = stream.write_all(format!("{:05}\n", address.port()).as_bytes()).await;
                let mut got = Vec::new();
                let _end = stream.read_to_end(&mut got).await;
                let _sent = stream.write_all(format!("{}", got.len()).as_bytes()).await;
            });
        }
    });
    address
}

async fn greeting(stream: &mut TcpStream) -> u16 {
    let mut greeting = [0; 6];
    tokio::time::timeout(TEST_TIMEOUT, stream.read_exact(&mut greeting)).await.expect("no greeting").unwrap();
    std::str::from_utf8(&greeting).unwrap().trim().parse().unwrap()
}

fn free_port() -> u16 {
    dead_address().port()
}

async fn connect(port: u16) -> TcpStream {
    let mut stream = None;
    jaco_testkit::eventually("the port is open", async || {
        stream = TcpStream::connect(("127.0.0.1", port)).await.ok();
        stream.is_some()
    })
    .await;
    stream.unwrap()
}

fn ingress(limits: Limits) -> Ingress {
    Ingress::start(Options { http: Vec::new(), limits, ..options() }).unwrap()
}

#[tokio::test]
async fn tcp_connections_go_to_the_less_busy_replica_and_half_close_is_passed_on() {
    let mut tasks = JoinSet::new();
    let replicas = [counting(&mut tasks).await, counting(&mut tasks).await];
    let ingress = ingress(Limits::default());
    let port = free_port();
    ingress.apply(&port_table(Protocol::Tcp, port, &replicas));
    let (mut seen, mut streams) = (Vec::new(), Vec::new());
    for _ in 0..6 {
        let mut stream = connect(port).await;
        seen.push(greeting(&mut stream).await);
        streams.push(stream);
    }
    for mut stream in streams {
        stream.write_all(&vec![7; 300_000]).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_eq!(response, "300000");
    }
    for replica in replicas {
        assert_eq!(seen.iter().filter(|port| **port == replica.port()).count(), 3, "{seen:?}");
    }
}

#[tokio::test]
async fn local_replica_wins_a_tie_and_connections_to_a_dead_node_close() {
    let mut tasks = JoinSet::new();
    let (far, near) = (counting(&mut tasks).await, counting(&mut tasks).await);
    let (ingress, port, node) = (ingress(Limits::default()), free_port(), jaco_types::NodeId(2));
    let mut table = port_table(Protocol::Tcp, port, &[far, near]);
    table.backends[0].endpoints[0].remote = Some(node);
    ingress.apply(&table);
    let mut streams = Vec::new();
    for replica in [near, far].repeat(5) {
        let mut stream = connect(port).await;
        assert_eq!(greeting(&mut stream).await, replica.port());
        streams.push(stream);
    }
    ingress.apply(&jaco_ingress::Table { down_nodes: vec![node], ..port_table(Protocol::Tcp, port, &[near]) });
    let _end = tokio::time::timeout(TEST_TIMEOUT, streams[1].read_u8()).await.expect("left open");
    streams[0].shutdown().await.unwrap();
    assert_eq!(streams[0].read_u8().await.unwrap(), b'0');
}

#[tokio::test]
async fn connection_to_a_live_abandoned_node_closes_when_its_replica_is_replaced() {
    let mut tasks = JoinSet::new();
    let (far, node) = (counting(&mut tasks).await, jaco_types::NodeId(2));
    let (ingress, port) = (ingress(Limits::default()), free_port());
    let mut table = port_table(Protocol::Tcp, port, &[far]);
    table.backends[0].endpoints[0].remote = Some(node);
    ingress.apply(&table);
    let (mut kept, mut ended) = (connect(port).await, connect(port).await);
    assert_eq!([greeting(&mut kept).await, greeting(&mut ended).await], [far.port(); 2]);
    table.backends[0].endpoints.clear();
    table.abandoned.insert(node, [container(far)].into());
    ingress.apply(&table);
    kept.shutdown().await.unwrap();
    assert_eq!(kept.read_u8().await.unwrap(), b'0');
    table.abandoned.insert(node, Default::default());
    ingress.apply(&table);
    let _end = tokio::time::timeout(TEST_TIMEOUT, ended.read_u8()).await.expect("left open");
}

#[tokio::test]
async fn unreachable_replica_is_skipped() {
    let mut tasks = JoinSet::new();
    let good = counting(&mut tasks).await;
    let replicas = [dead_address(), good, dead_address()];
    let ingress = ingress(Limits::default());
    let port = free_port();
    ingress.apply(&port_table(Protocol::Tcp, port, &replicas));
    for _ in 0..6 {
        assert_eq!(greeting(&mut connect(port).await).await, good.port());
    }
    // Without any replica, a connection closes immediately.
    ingress.apply(&port_table(Protocol::Tcp, port, &[]));
    let mut response = Vec::new();
    let _end =
        tokio::time::timeout(TEST_TIMEOUT, connect(port).await.read_to_end(&mut response)).await.expect("left open");
    assert!(response.is_empty());
}

#[tokio::test]
async fn a_removed_port_closes_while_its_connections_go_on_for_a_while() {
    let mut tasks = JoinSet::new();
    let replica = counting(&mut tasks).await;
    let ingress = ingress(Limits { port_linger: Duration::from_secs(2), ..Limits::default() });
    let port = free_port();
    ingress.apply(&port_table(Protocol::Tcp, port, &[replica]));
    let mut finishing = connect(port).await;
    let mut staying = connect(port).await;
    greeting(&mut finishing).await;
    greeting(&mut staying).await;
    let removed = std::time::Instant::now();
    ingress.apply(&port_table(Protocol::Tcp, free_port(), &[replica]));
    jaco_testkit::eventually("the port is closed", async || TcpStream::connect(("127.0.0.1", port)).await.is_err())
        .await;
    assert!(removed.elapsed() < Duration::from_secs(2), "{:?}", removed.elapsed());
    finishing.write_all(b"abc").await.unwrap();
    finishing.shutdown().await.unwrap();
    let mut response = String::new();
    finishing.read_to_string(&mut response).await.unwrap();
    assert_eq!(response, "3");
    let _end = tokio::time::timeout(TEST_TIMEOUT, staying.read_to_string(&mut response)).await.expect("never ended");
}

#[tokio::test]
async fn port_in_use_is_reported_and_opened_once_it_is_free() {
    let mut tasks = JoinSet::new();
    let replica = counting(&mut tasks).await;
    let ingress = ingress(Limits::default());
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let udp = UdpSocket::bind(tcp.local_addr().unwrap()).await.unwrap();
        let port = tcp.local_addr().unwrap().port();
        ingress.apply(&port_table(protocol, port, &[replica]));
        jaco_testkit::eventually("it is reported", async || {
            ingress.unavailable_ports().borrow().contains_key(&(protocol, port))
        })
        .await;
        let conditions = ingress.unavailable_ports().borrow().clone();
        assert!(conditions[&(protocol, port)].starts_with("port in use by another process ("), "{conditions:?}");
        drop((tcp, udp));
        jaco_testkit::eventually("the report is gone", async || ingress.unavailable_ports().borrow().is_empty()).await;
        if protocol == Protocol::Tcp {
            assert_eq!(greeting(&mut connect(port).await).await, replica.port());
        }
    }
}

/// Starts a UDP server that responds with its port and the datagram length, and counts the distinct sender addresses.
async fn udp_responder(tasks: &mut JoinSet<()>) -> (SocketAddr, Arc<AtomicUsize>) {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let senders = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&senders);
    tasks.spawn(async move {
        let mut known = std::collections::HashSet::new();
        let mut buffer = vec![0; 70_000];
        loop {
            let (length, sender) = socket.recv_from(&mut buffer).await.unwrap();
            if known.insert(sender) {
                counter.fetch_add(1, Ordering::SeqCst);
            }
            let response = format!("{} {length}", address.port());
            let _sent = socket.send_to(response.as_bytes(), sender).await;
        }
    });
    (address, senders)
}

/// Sends until a response arrives. Returns the replica's port and the length that it received.
async fn query(client: &UdpSocket, port: u16, datagram: &[u8]) -> (u16, usize) {
    let mut buffer = [0; 100];
    let mut length = 0;
    jaco_testkit::eventually("an answer", async || {
        client.send_to(datagram, ("127.0.0.1", port)).await.unwrap();
        match tokio::time::timeout(Duration::from_millis(200), client.recv_from(&mut buffer)).await {
            Ok(Ok((received, from))) => {
                assert_eq!(from.port(), port, "answered from another address");
                length = received;
                true
            }
            Ok(Err(_)) | Err(_) => false,
        }
    })
    .await;
    let response = std::str::from_utf8(&buffer[..length]).unwrap();
    let (port, length) = response.split_once(' ').unwrap();
    (port.parse().unwrap(), length.parse().unwrap())
}

#[tokio::test]
async fn udp_keeps_one_flow_per_client() {
    let mut tasks = JoinSet::new();
    let (replica_a, senders_a) = udp_responder(&mut tasks).await;
    let (replica_b, senders_b) = udp_responder(&mut tasks).await;
    let ingress = ingress(Limits::default());
    let port = free_port();
    ingress.apply(&port_table(Protocol::Udp, port, &[replica_a, replica_b]));
    let mut seen = std::collections::HashSet::new();
    for _ in 0..4 {
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let (first, _) = query(&client, port, b"x").await;
        for length in [0, 1, 1400, 60_000] {
            assert_eq!(query(&client, port, &vec![1; length]).await, (first, length));
        }
        seen.insert(first);
    }
    assert_eq!(seen.len(), 2, "the flows did not spread");
    assert_eq!(senders_a.load(Ordering::SeqCst) + senders_b.load(Ordering::SeqCst), 4);
}

#[tokio::test]
async fn a_udp_flow_moves_when_its_replica_leaves() {
    let mut tasks = JoinSet::new();
    let (replica_a, _) = udp_responder(&mut tasks).await;
    let (replica_b, _) = udp_responder(&mut tasks).await;
    let ingress = ingress(Limits::default());
    let port = free_port();
    ingress.apply(&port_table(Protocol::Udp, port, &[replica_a, replica_b]));
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (first, _) = query(&client, port, b"x").await;
    let (leaving, staying) = if first == replica_a.port() { (replica_a, replica_b) } else { (replica_b, replica_a) };
    assert_eq!(ingress.withdraw(&container(leaving), TEST_TIMEOUT).await, WithdrawalResult::Idle);
    assert_eq!(query(&client, port, b"x").await.0, staying.port());
    ingress.apply(&port_table(Protocol::Udp, port, &[leaving]));
    // All tables so far have listed the container, so it is still withdrawn. A table without it ends the withdrawal.
    ingress.apply(&port_table(Protocol::Udp, port, &[]));
    ingress.apply(&port_table(Protocol::Udp, port, &[leaving]));
    assert_eq!(query(&client, port, b"x").await.0, leaving.port());
}

#[tokio::test]
async fn a_withdrawal_waits_for_tcp_connections() {
    let mut tasks = JoinSet::new();
    let replica = counting(&mut tasks).await;
    let ingress = ingress(Limits::default());
    let port = free_port();
    ingress.apply(&port_table(Protocol::Tcp, port, &[replica]));
    let mut stream = connect(port).await;
    greeting(&mut stream).await;
    let name = container(replica);
    assert_eq!(ingress.withdraw(&name, Duration::from_millis(50)).await, WithdrawalResult::InFlight(1));
    let (drained, ()) = tokio::join!(ingress.withdraw(&name, TEST_TIMEOUT), async { drop(stream) });
    assert_eq!(drained, WithdrawalResult::Idle);
}

#[tokio::test]
async fn udp_response_comes_from_the_destination_address() {
    let echo = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (replica, mut tasks) = (echo.local_addr().unwrap(), JoinSet::new());
    tasks.spawn(async move {
        let mut data = [0; 16];
        while let Ok((length, from)) = echo.recv_from(&mut data).await {
            echo.send_to(&data[..length], from).await.unwrap();
        }
    });
    for listens_on in ["0.0.0.0", "::"] {
        let port = free_port();
        let options = Options { http: Vec::new(), port_address: listens_on.parse().unwrap(), ..options() };
        let ingress = Ingress::start(options).unwrap();
        ingress.apply(&port_table(Protocol::Udp, port, &[replica]));
        let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        for last in [2, 3, 1, 2] {
            let destination = SocketAddr::from(([127, 0, 0, last], port));
            jaco_testkit::eventually("the asked address answers", async || {
                client.send_to(b"?", destination).await.unwrap();
                let response = tokio::time::timeout(Duration::from_millis(200), client.recv_from(&mut [0; 16])).await;
                response.is_ok_and(|response| response.unwrap().1 == destination)
            })
            .await;
        }
    }
}

#[tokio::test]
async fn a_port_listens_only_on_its_addresses_and_follows_a_change() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    let (ingress, port) = (Ingress::start(Options { http: Vec::new(), ..options() }).unwrap(), free_port());
    let open_on = async || {
        let mut open = Vec::new();
        for host in 1..=3 {
            open.extend(TcpStream::connect((format!("127.0.0.{host}"), port)).await.map(|_| host));
        }
        open
    };
    let mut table = port_table(Protocol::Tcp, port, &[replica]);
    // The host does not have the last address.
    for (addresses, expected) in [("127.0.0.2 127.0.0.3 192.0.2.77", &[2, 3][..]), ("127.0.0.3", &[3]), ("", &[1])] {
        table.ports[0].addresses.addresses =
            addresses.split_whitespace().map(|address| address.parse().unwrap()).collect();
        ingress.apply(&table);
        jaco_testkit::eventually(addresses, async || open_on().await == expected).await;
    }
}

#[tokio::test]
async fn a_port_that_the_kernel_forwards_is_served_on_loopback_and_still_detects_a_conflict() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    let other_process = TcpListener::bind("127.0.0.2:0").await.unwrap();
    let port = other_process.local_addr().unwrap().port();
    let ingress = Ingress::start(Options { port_address: [0, 0, 0, 0].into(), ..options() }).unwrap();
    let mut table = port_table(Protocol::Tcp, port, &[replica]);
    table.ports[0].addresses.forwarding = jaco_types::Forwarding::DirectOnly;
    ingress.apply(&table);
    jaco_testkit::eventually("it is reported", async || !ingress.unavailable_ports().borrow().is_empty()).await;
    drop(other_process);
    assert_eq!(greeting(&mut connect(port).await).await, replica.port());
    assert!(TcpStream::connect(("127.0.0.2", port)).await.is_err());
}

#[tokio::test]
async fn only_a_proxied_port_leaves_ipv6_to_another_process() {
    let mut replicas = JoinSet::new();
    let replica = counting(&mut replicas).await;
    // A port that the kernel chooses for IPv6 may be in use on IPv4.
    let port = free_port();
    let Ok(_other_process) = TcpListener::bind(("::1", port)).await else {
        return println!("SKIPPED only_a_proxied_port_leaves_ipv6_to_another_process: there is no IPv6");
    };
    let ingress = Ingress::start(Options { port_address: "::".parse().unwrap(), ..options() }).unwrap();
    let mut table = port_table(Protocol::Tcp, port, &[replica]);
    ingress.apply(&table);
    assert_eq!(greeting(&mut connect(port).await).await, replica.port());
    table.ports[0].addresses.forwarding = jaco_types::Forwarding::Direct;
    ingress.apply(&table);
    jaco_testkit::eventually("it is reported", async || !ingress.unavailable_ports().borrow().is_empty()).await;
}
