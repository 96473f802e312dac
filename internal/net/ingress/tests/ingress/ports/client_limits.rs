//! Tests that one client cannot exhaust the connections and flows of published ports.

use tokio::net::TcpSocket;

use super::*;

const SHORT: Duration = Duration::from_millis(200);

/// Connects from this loopback address.
async fn connect_from(client: &str, port: u16) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{client}:0").parse().unwrap()).unwrap();
    socket.connect(([127, 0, 0, 1], port).into()).await.unwrap()
}

async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut nothing = [0; 1];
    matches!(tokio::time::timeout(TEST_TIMEOUT, stream.read(&mut nothing)).await.expect("left open"), Ok(0) | Err(_))
}

#[tokio::test]
async fn one_client_cannot_fill_the_tcp_ports() {
    let mut tasks = JoinSet::new();
    let replica = counting(&mut tasks).await;
    let ingress = ingress(Limits { port_connections_per_client: 3, ..Limits::default() });
    let ports = [free_port(), free_port()];
    let mut table = port_table(Protocol::Tcp, ports[0], &[replica]);
    table.ports.push(jaco_ingress::PortRule { host_port: ports[1], ..table.ports[0].clone() });
    ingress.apply(&table);
    let mut kept = vec![connect(ports[0]).await, connect(ports[0]).await, connect(ports[1]).await];
    for stream in &mut kept {
        greeting(stream).await;
    }
    for port in ports {
        assert!(is_closed(&mut connect(port).await).await);
        greeting(&mut connect_from("127.0.0.2", port).await).await;
    }
    kept.pop();
    jaco_testkit::eventually("there is room again", async || {
        let mut response = [0; 6];
        connect(ports[0]).await.read_exact(&mut response).await.is_ok()
    })
    .await;
}

#[tokio::test]
async fn full_tcp_port_leaves_capacity_for_other_ports() {
    let mut tasks = JoinSet::new();
    let replica = counting(&mut tasks).await;
    let ingress = ingress(Limits { tcp_connections: 2, ..Limits::default() });
    let ports = [free_port(), free_port()];
    let mut table = port_table(Protocol::Tcp, ports[0], &[replica]);
    table.ports.push(jaco_ingress::PortRule { host_port: ports[1], ..table.ports[0].clone() });
    ingress.apply(&table);
    let mut kept = vec![connect(ports[0]).await, connect(ports[0]).await];
    for stream in &mut kept {
        greeting(stream).await;
    }
    let mut waiting = connect(ports[0]).await;
    greeting(&mut connect(ports[1]).await).await;
    assert!(tokio::time::timeout(SHORT, waiting.readable()).await.is_err(), "served above the limit");
    kept.pop();
    greeting(&mut waiting).await;
}

#[tokio::test]
async fn tcp_connection_closes_after_the_idle_timeout() {
    let mut tasks = JoinSet::new();
    let replica = counting(&mut tasks).await;
    let ingress = ingress(Limits { tcp_idle_timeout: SHORT, ..Limits::default() });
    let port = free_port();
    ingress.apply(&port_table(Protocol::Tcp, port, &[replica]));
    let (mut idle, mut busy) = (connect(port).await, connect(port).await);
    greeting(&mut idle).await;
    greeting(&mut busy).await;
    let busy_for = std::time::Instant::now();
    while busy_for.elapsed() < SHORT * 3 {
        busy.write_all(b"x").await.unwrap();
        tokio::time::sleep(SHORT / 8).await;
    }
    assert!(is_closed(&mut idle).await);
    busy.shutdown().await.unwrap();
    let mut response = String::new();
    busy.read_to_string(&mut response).await.unwrap();
    assert!(response.parse::<usize>().unwrap() > 1, "{response}");
}

/// Counts the flows to a replica. Each has one local UDP socket that is connected to the replica.
fn flows_to(replica: SocketAddr) -> usize {
    let SocketAddr::V4(replica) = replica else { panic!("{replica} is no IPv4 address") };
    let remote = format!("{:08X}:{:04X}", u32::from_ne_bytes(replica.ip().octets()), replica.port());
    // The kernel resumes each read at a line number, so lines are repeated or skipped when other sockets open and close
    // in between. A large buffer needs few reads, and a repeated line has the same local address.
    let mut sockets = String::with_capacity(1 << 20);
    std::io::Read::read_to_string(&mut std::fs::File::open("/proc/net/udp").unwrap(), &mut sockets).unwrap();
    let flows = sockets.lines().filter(|line| line.split_whitespace().nth(2) == Some(&remote));
    std::collections::BTreeSet::from_iter(flows.map(|line| line.split_whitespace().nth(1))).len()
}

/// Binds a UDP server that never responds.
async fn blackhole() -> UdpSocket {
    UdpSocket::bind("127.0.0.1:0").await.unwrap()
}

/// Sends one datagram from each of `count` ports of one address. Each datagram contains its number.
async fn flood(from: &str, port: u16, count: u8) {
    for number in 0..count {
        let client = UdpSocket::bind((from, 0)).await.unwrap();
        client.send_to(&[number], ("127.0.0.1", port)).await.unwrap();
    }
}

#[tokio::test]
async fn spoofed_datagrams_do_not_evict_a_proven_flow() {
    let mut tasks = JoinSet::new();
    let blackhole = blackhole().await;
    let (responder, senders) = udp_responder(&mut tasks).await;
    let ingress = ingress(Limits { udp_flows: 8, ..Limits::default() });
    let ports = [free_port(), free_port()];
    let mut table = port_table(Protocol::Udp, ports[0], &[blackhole.local_addr().unwrap()]);
    table.ports.push(jaco_ingress::PortRule {
        protocol: Protocol::Udp,
        host_port: ports[1],
        backend: 1,
        addresses: Default::default(),
    });
    table.backends.push(backend(&[responder]));
    ingress.apply(&table);
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    // The second datagram follows a response, which makes the flow proven.
    for _ in 0..2 {
        query(&client, ports[1], b"x").await;
    }
    let served = senders.load(Ordering::SeqCst);
    for number in 0..10 {
        flood(&format!("127.0.1.{number}"), ports[0], 20).await;
        let new = UdpSocket::bind("127.0.0.2:0").await.unwrap();
        query(&new, ports[1], b"x").await;
        query(&client, ports[1], b"x").await;
    }
    assert!(senders.load(Ordering::SeqCst) >= served + 10, "new clients are served");
    jaco_testkit::eventually("the node has no more flows than it may", async || {
        flows_to(blackhole.local_addr().unwrap()) + flows_to(responder) <= 8
    })
    .await;
}

#[tokio::test]
async fn one_client_cannot_take_every_udp_flow() {
    let blackhole = blackhole().await;
    let replica = blackhole.local_addr().unwrap();
    let ingress = ingress(Limits { udp_flows: 100, udp_flows_per_client: 5, ..Limits::default() });
    let port = free_port();
    ingress.apply(&port_table(Protocol::Udp, port, &[replica]));
    let second_client = UdpSocket::bind("127.0.0.2:0").await.unwrap();
    jaco_testkit::eventually("the port is open", async || {
        second_client.send_to(&[0], ("127.0.0.1", port)).await.unwrap();
        flows_to(replica) == 1
    })
    .await;
    flood("127.0.0.1", port, 50).await;
    // Each flow is served and evicts an older one. Datagrams are distinguished by their content, because a new flow may
    // reuse the port of an evicted flow.
    let mut seen = std::collections::HashSet::new();
    while seen.len() < 50 {
        let mut datagram = [0; 1];
        let received = tokio::time::timeout(TEST_TIMEOUT, blackhole.recv_from(&mut datagram)).await;
        received.expect("a datagram is missing").unwrap();
        seen.insert(datagram);
    }
    jaco_testkit::eventually("the client has its share", async || flows_to(replica) == 1 + 5).await;
}

#[tokio::test]
async fn udp_flow_without_a_response_expires_early() {
    let mut tasks = JoinSet::new();
    let blackhole = blackhole().await;
    let (responder, _) = udp_responder(&mut tasks).await;
    let ingress = ingress(Limits { udp_unreplied_timeout: SHORT, ..Limits::default() });
    let ports = [free_port(), free_port()];
    let mut table = port_table(Protocol::Udp, ports[0], &[blackhole.local_addr().unwrap()]);
    table.ports.push(jaco_ingress::PortRule {
        protocol: Protocol::Udp,
        host_port: ports[1],
        backend: 1,
        addresses: Default::default(),
    });
    table.backends.push(backend(&[responder]));
    ingress.apply(&table);
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    query(&client, ports[1], b"x").await;
    flood("127.0.0.1", ports[0], 5).await;
    jaco_testkit::eventually("they have ended", async || flows_to(blackhole.local_addr().unwrap()) == 0).await;
    assert_eq!(flows_to(responder), 1);
}

#[tokio::test]
async fn an_idle_udp_flow_ends() {
    let mut tasks = JoinSet::new();
    let (replica, _) = udp_responder(&mut tasks).await;
    let ingress = ingress(Limits { udp_idle_timeout: SHORT, ..Limits::default() });
    let port = free_port();
    ingress.apply(&port_table(Protocol::Udp, port, &[replica]));
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    query(&client, port, b"x").await;
    jaco_testkit::eventually("it has ended", async || flows_to(replica) == 0).await;
}
