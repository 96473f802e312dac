//! Tests that unauthenticated clients on the open ports are disconnected or rejected, and do not disrupt the cluster.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use jaco_lab::{Project, announce, pause};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::fixture::Fixture;
use crate::support::cluster::{Cluster, DOWN_AFTER, expect_error};
use crate::support::workload::{apply, idle_project};

/// The ports that are exposed to the network.
const PORTS: [u16; 2] = [7000, 7001];

/// The ingress port, which serves unauthenticated clients. The ingress closes connections that send no complete
/// request.
const INGRESS: u16 = 80;

/// The server must close the connection of a client that sends nothing valid within this time.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks that the leader is unchanged, all nodes are ready, and a write is accepted quickly.
fn check_healthy(cluster: &Cluster<'_>, leader: usize) -> anyhow::Result<()> {
    let begin = Instant::now();
    apply(cluster.host(2), &idle_project("unharmed")?)?;
    ensure!(begin.elapsed() < Duration::from_secs(5), "a write took {:?}", begin.elapsed());
    ensure!(cluster.leader(&[1, 2, 3])? == leader, "another one leads");
    for number in 1..=3 {
        ensure!(cluster.host(number).jacod().is_running(), "the daemon of host{number} ended");
        let log = cluster.host(number).jacod().logs();
        ensure!(!log.contains("panicked"), "{}", cluster.host(number).jacod().log_tail(50));
    }
    cluster.wait_ready(&[1, 2, 3])
}

/// Sends `text`, one byte at a time if `slowly` is set, and waits until the server closes the connection.
fn wait_for_close(address: SocketAddr, text: &[u8], slowly: bool) -> anyhow::Result<Duration> {
    let begin = Instant::now();
    let mut stream = TcpStream::connect_timeout(&address, Duration::from_secs(5))?;
    let mut rest = text;
    let mut response = [0; 1024];
    loop {
        ensure!(begin.elapsed() < CLOSE_TIMEOUT, "{address} still listens after {CLOSE_TIMEOUT:?}");
        let length = if slowly { rest.len().min(1) } else { rest.len() };
        if length > 0 && stream.write_all(&rest[..length]).is_err() {
            return Ok(begin.elapsed());
        }
        rest = &rest[length..];
        stream.set_read_timeout(Some(Duration::from_millis(500)))?;
        match stream.read(&mut response) {
            Ok(0) => return Ok(begin.elapsed()),
            Ok(_) => {}
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
            Err(_) => return Ok(begin.elapsed()),
        }
    }
}

/// Clients send random bytes, another protocol, nothing at all, half a handshake, or a handshake one byte at a time.
pub(crate) fn garbage_and_slow_clients_harm_nobody(fixture: &mut Fixture) -> anyhow::Result<()> {
    let cluster = fixture.cluster();
    let leader = cluster.leader(&[1, 2, 3])?;
    let target = cluster.host(leader).address();
    let noise: Vec<u8> = (0..20_000_u32).map(|n| (n.wrapping_mul(2_654_435_761) >> 13) as u8).collect();
    // The beginning of a 16 KiB TLS record, without the rest.
    let half = [0x16, 3, 1, 0x40, 0, 1, 0, 0x3f, 0xfc, 3, 3];
    let clients: Vec<(&str, Vec<u8>, bool)> = vec![
        ("noise", noise, false),
        ("HTTP", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(), false),
        ("HTTP/2 without TLS", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec(), false),
        ("nothing", Vec::new(), false),
        ("half a handshake", half.to_vec(), false),
        ("a slow handshake", half.iter().copied().chain([0; 200]).collect(), true),
    ];
    let ingress_clients = [
        ("noise", clients[0].1.clone(), false),
        ("nothing", Vec::new(), false),
        ("half a request", b"GET / HTTP/1.1\r\nHost: w".to_vec(), false),
        ("a slow request", b"GET / HTTP/1.1\r\nHost: ".iter().copied().chain([b'x'; 200]).collect(), true),
    ];
    let longest = fixture.lab.network().inside(|| {
        std::thread::scope(|scope| {
            let mut waits = Vec::new();
            let clients_of = |port: u16| if port == INGRESS { &ingress_clients[..] } else { &clients[..] };
            for port in PORTS.into_iter().chain([INGRESS]) {
                for (what, text, slowly) in clients_of(port) {
                    let address = SocketAddr::from((target, port));
                    let work =
                        move || wait_for_close(address, text, *slowly).with_context(|| format!("{what} on {port}"));
                    // The new threads inherit this thread's network namespace.
                    waits.push(scope.spawn(work));
                }
            }
            let ends =
                waits.into_iter().map(|wait| wait.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
            let times = ends.collect::<anyhow::Result<Vec<Duration>>>()?;
            anyhow::Ok(times.into_iter().max().unwrap_or_default())
        })
    })??;
    announce(&format!("all were closed within {longest:.1?}"));
    check_healthy(&cluster, leader)
}

/// Opens 10,000 connections to each port of the leader, and holds them for longer than `node_down_after`.
pub(crate) fn ten_thousand_connections_harm_nobody(fixture: &mut Fixture) -> anyhow::Result<()> {
    const CONNECTIONS: usize = 10_000;
    let cluster = fixture.cluster();
    let leader = cluster.leader(&[1, 2, 3])?;
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum.map_or(Some(65_536), |maximum| Some(maximum.min(65_536)));
    setrlimit(Resource::Nofile, Rlimit { ..limit }).context("the limit of open files")?;
    for port in PORTS {
        let address = SocketAddr::from((cluster.host(leader).address(), port));
        let held = fixture.lab.network().inside(|| flood(address, CONNECTIONS))?;
        announce(&format!("{} connections of {CONNECTIONS} were made to port {port}", held.len()));
        let end = Instant::now() + DOWN_AFTER + Duration::from_secs(2);
        while Instant::now() < end {
            let begin = Instant::now();
            apply(cluster.host(2), &idle_project("meanwhile")?)?;
            ensure!(begin.elapsed() < Duration::from_secs(5), "a write took {:?} meanwhile", begin.elapsed());
            pause();
        }
        ensure!(cluster.leader(&[1, 2, 3])? == leader, "another one leads");
        drop(held);
        check_healthy(&cluster, leader)?;
    }
    Ok(())
}

/// Opens as many connections as the server accepts within ten seconds, from several clients in parallel.
fn flood(address: SocketAddr, count: usize) -> Vec<TcpStream> {
    const CLIENTS: usize = 16;
    let end = Instant::now() + Duration::from_secs(10);
    let connect = move || {
        let mut held = Vec::with_capacity(count / CLIENTS);
        while held.len() < count / CLIENTS && Instant::now() < end {
            // The kernel retransmits the SYN after a second. Wait longer than that, because a full accept queue is not
            // a refused connection.
            held.extend(TcpStream::connect_timeout(&address, Duration::from_millis(1500)));
        }
        held
    };
    // The new threads inherit this thread's network namespace.
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(connect)).collect();
        let held = clients.into_iter().map(|client| client.join().unwrap_or_default());
        held.flatten().collect()
    })
}

/// An apply that exceeds the transaction size limit is rejected with a specific error, both on a follower's socket and
/// over TLS, and leaves no trace.
pub(crate) fn an_oversized_request_is_rejected(fixture: &mut Fixture) -> anyhow::Result<()> {
    let cluster = fixture.cluster();
    let leader = cluster.leader(&[1, 2, 3])?;
    let follower = cluster.host(leader % 3 + 1);
    let server = format!("{}:7000", cluster.host(leader).address());
    let text = |field: &str| cluster.init_output[field].as_str().unwrap_or_default().to_owned();
    let (token, fingerprint) = (text("operator_token"), text("ca_fingerprint"));
    let remote = ["--server", &server, "--token", &token, "--ca-fingerprint", &fingerprint];
    for mebibytes in [2, 20] {
        let value = "x".repeat(mebibytes << 20);
        let compose =
            format!("services:\n  none:\n    image: jaco.test/web:1\n    environment:\n      LARGE: {value}\n");
        let project = Project::new("deployment: large\nservices:\n  - name: none\n    replicas: 0\n", &compose)?;
        for connection_args in [&[][..], &remote] {
            let mut arguments = connection_args.to_vec();
            let path = project.jaco();
            arguments.extend(["apply", &path]);
            expect_error(follower, &arguments, 3, &["request_too_large"])
                .with_context(|| format!("{mebibytes} MiB"))?;
        }
    }
    expect_error(follower, &["get", "deployment", "large"], 4, &["deployment_not_found"])?;
    check_healthy(&cluster, leader)
}
