//! Tests each limit of the API port with real connections. Other callers must still be served.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::Frame;
use jaco_client::{Client, Deadline, RemoteOptions};
use jaco_identity::TlsStream;
use jaco_types::{ClaimKind, Role};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tonic::body::Body;
use tower::{Service, ServiceExt};

use super::tls_server::{TlsServer, connect};
use super::*;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

fn soon() -> Deadline {
    Deadline::after(Duration::from_secs(10))
}

async fn status(client: &Client) -> Result<v1::StatusResponse, UserError> {
    client.status(v1::StatusRequest::default(), soon()).await
}

/// A request that declares a length, sends part of it, and never ends.
struct Unending {
    bytes: Option<Vec<u8>>,
}

impl http_body::Body for Unending {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        match self.bytes.take() {
            Some(bytes) => Poll::Ready(Some(Ok(Frame::data(bytes.into())))),
            None => Poll::Pending,
        }
    }
}

/// Sends an incomplete join request, and returns the error.
async fn partial_join(mut channel: Channel, declared: u32, sent: usize) -> UserError {
    let bytes = [&[0][..], &declared.to_be_bytes(), &vec![0; sent]].concat();
    let request = http::Request::post("http://node/jaco.v1.Cluster/Join")
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(Body::new(Unending { bytes: Some(bytes) }))
        .unwrap();
    let response = channel.ready().await.unwrap().call(request).await.unwrap();
    from_status(&Status::from_header_map(response.headers()).expect("a refusal"))
}

fn limit(error: &UserError) -> (&str, &str) {
    assert_eq!(error.code, ErrorCode::RequestTooLarge, "{error}");
    (&error.details["limit"], &error.details["unit"])
}

#[tokio::test]
async fn anonymous_callers_cannot_fill_memory_with_requests() {
    const MAX_BYTES: usize = 300_000;
    let mut limits = Limits { request_timeout: Duration::from_millis(700), ..Limits::default() };
    limits.anonymous.bytes = MAX_BYTES;
    let server = TlsServer::with_limits(limits, PortLimits::default(), HANDSHAKE_TIMEOUT).await;
    let error = partial_join(server.anonymous().await, 8 << 20, 0).await;
    assert_eq!(limit(&error), ("65536", "bytes"), "told before anything is sent");

    let mut joins = tokio::task::JoinSet::new();
    for _ in 0..12 {
        let channel = server.anonymous().await;
        for _ in 0..4 {
            joins.spawn(partial_join(channel.clone(), 60_000, 59_000));
        }
    }
    let mut rejections = std::collections::BTreeMap::new();
    let mut held = 0;
    while let Some(error) = joins.join_next().await {
        // At each response, other requests are still in flight.
        held = held.max(server.api.call_limits().anonymous.bytes_held());
        let error = error.unwrap();
        let (limit, unit) = limit(&error);
        *rejections.entry(format!("{limit} {unit}")).or_insert(0) += 1;
    }
    assert!(held <= MAX_BYTES, "{held}");
    assert!(rejections["300000 bytes"] > 30, "of 2.8 MB there is room for a tenth: {rejections:?}");
    assert!(rejections["0.7 seconds"] > 0, "and those are given up in time: {rejections:?}");
    let free = async || server.api.call_limits().anonymous.bytes_held() == 0;
    jaco_testkit::eventually("nothing is held for them", free).await;
    server.shutdown().await;
}

#[tokio::test]
async fn a_small_join_is_served_while_anonymous_callers_use_all_their_bytes() {
    let mut limits = Limits::default();
    limits.anonymous.bytes = 50_000;
    let server = TlsServer::with_limits(limits, PortLimits::default(), HANDSHAKE_TIMEOUT).await;
    let mut joins = tokio::task::JoinSet::new();
    joins.spawn(partial_join(server.anonymous().await, 60_000, 50_000));
    let full = async || server.api.call_limits().anonymous.bytes_held() > 40_000;
    jaco_testkit::eventually("the strangers' share is used up", full).await;
    let mut joiner = ClusterClient::new(server.anonymous().await);
    let rejected = code(joiner.join(v1::JoinRequest { secret: "a".repeat(64), ..Default::default() }).await);
    assert_eq!(rejected, ErrorCode::CsrInvalid, "it was read");
    status(&server.client(&server.operator("eve", Role::Viewer)).await).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn an_unauthenticated_connection_allows_only_a_few_concurrent_calls() {
    let server = TlsServer::cluster().await;
    let channel = server.anonymous().await;
    let mut joins = tokio::task::JoinSet::new();
    for _ in 0..5 {
        joins.spawn(partial_join(channel.clone(), 100, 1));
    }
    let error = joins.join_next().await.unwrap().unwrap();
    assert_eq!(limit(&error), ("4", "calls"));
    server.shutdown().await;
}

#[tokio::test]
async fn the_largest_valid_apply_is_accepted() {
    let server = TlsServer::cluster().await;
    let client = server.client(&server.operator("dan", Role::Deployer)).await;
    let padded = |text: &str| {
        let rest = jaco_proto::MAX_MANIFEST_BYTES - text.len() - 2;
        format!("{text}#{}\n", "x".repeat(rest))
    };
    let request = v1::ApplyRequest { jaco_yaml: padded(JACO), compose_yaml: padded(COMPOSE), ..Default::default() };
    assert_eq!(client.apply(request, soon()).await.unwrap().applied_revision, 1);
    server.shutdown().await;
}

/// Returns whether the peer closes the connection within the timeout.
async fn is_closed(stream: &mut TlsStream<TcpStream>) -> bool {
    let end = async { while stream.read(&mut [0; 1024]).await.is_ok_and(|bytes| bytes > 0) {} };
    tokio::time::timeout(Duration::from_secs(5), end).await.is_ok()
}

#[tokio::test]
async fn an_idle_connection_is_closed_but_a_watch_stays_open() {
    let short = Duration::from_millis(300);
    let ports = PortLimits { auth_timeout: short, idle_timeout: short, ..PortLimits::default() };
    let server = TlsServer::with_limits(Limits::default(), ports, HANDSHAKE_TIMEOUT).await;
    let client = server.client(&server.operator("eve", Role::Viewer)).await;
    let request = v1::SubscribeRequest { kinds: vec!["Deployment".into()], ..Default::default() };
    let mut watch = client.subscribe(request, soon()).await.unwrap();
    assert!(watch.next().await.unwrap().is_some());
    for _ in 0..3 {
        assert!(is_closed(&mut server.tls().await).await, "a stranger keeps its place");
    }
    let spec = jaco_testkit::deployment_spec("shop", [("web", jaco_testkit::service("web:1", 1))]);
    server.store.write(|transaction| jaco_testkit::deployed(spec).put_into(transaction)).unwrap();
    assert!(watch.next().await.unwrap().is_some(), "longer than a connection may be idle");
    server.shutdown().await;
}

#[tokio::test]
async fn anonymous_callers_using_all_permits_lock_out_neither_operators_nor_nodes() {
    let ports = PortLimits { connections: 12, per_address: 4, handshakes: 8, ..PortLimits::default() };
    let server = TlsServer::start(ports, HANDSHAKE_TIMEOUT).await;
    let token = server.operator("eve", Role::Viewer);
    let known = server.client(&token).await;
    status(&known).await.unwrap();
    let (mut anonymous, mut idle) = (Vec::new(), Vec::new());
    for host in 1..=6 {
        for _ in 0..4 {
            anonymous.push(server.tls_from(host).await);
        }
        // The same number of connections never start a handshake.
        for _ in 0..4 {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, host], 0).into()).unwrap();
            idle.push(socket.connect(server.address).await.unwrap());
        }
    }
    assert!(is_closed(&mut anonymous[0]).await, "the oldest made room");
    status(&known).await.expect("somebody known has lost its place");
    status(&server.client(&token).await).await.expect("an operator does not come in");
    let renewed = server.renew_expired(&[]).await.expect("a node cannot renew its certificate");
    assert!(renewed.certificate.contains("BEGIN CERTIFICATE"));
    server.shutdown().await;
}

/// All users in an office may share one address.
#[tokio::test]
async fn a_viewer_with_many_connections_locks_out_no_other_user_of_its_address() {
    let ports = PortLimits { per_address: 4, per_identity: 2, ..PortLimits::default() };
    let server = TlsServer::start(ports, HANDSHAKE_TIMEOUT).await;
    let (viewer, admin) = (server.operator("eve", Role::Viewer), server.operator("kim", Role::Admin));
    let mut held = Vec::new();
    for _ in 0..8 {
        held.push(server.client(&viewer).await);
        status(held.last().unwrap()).await.unwrap();
    }
    let admin = server.client(&admin).await;
    status(&admin).await.expect("the viewer has all places");
    status(&held[0]).await.expect("an identity keeps its first connections");
    server.shutdown().await;
}

#[tokio::test]
async fn each_viewer_has_its_own_stream_limit() {
    let mut limits = Limits::default();
    (limits.identity.watches, limits.identity.log_streams) = (2, 2);
    let server = TlsServer::with_limits(limits, PortLimits::default(), HANDSHAKE_TIMEOUT).await;
    let spec = jaco_testkit::deployment_spec("shop", [("web", jaco_testkit::service("web:1", 1))]);
    server.store.write(|transaction| jaco_testkit::deployed(spec).put_into(transaction)).unwrap();
    let (eve, kim) = (server.operator("eve", Role::Viewer), server.operator("kim", Role::Viewer));
    // Use two connections, because the limit applies per identity.
    let (eve, again, kim) = (server.client(&eve).await, server.client(&eve).await, server.client(&kim).await);
    let logs =
        || v1::LogsRequest { deployment: "shop".into(), service: "web".into(), follow: true, ..Default::default() };
    let audit = || v1::AuditQueryRequest { follow: true, ..Default::default() };
    let _open = (eve.logs(logs(), soon()).await.unwrap(), again.logs(logs(), soon()).await.unwrap());
    assert_eq!(limit(&eve.logs(logs(), soon()).await.unwrap_err()), ("2", "log_streams"));
    let watch = eve.subscribe(v1::SubscribeRequest::default(), soon()).await.unwrap();
    let _audit = again.audit(audit(), soon()).await.unwrap();
    for error in [
        eve.subscribe(v1::SubscribeRequest::default(), soon()).await.unwrap_err(),
        eve.audit(audit(), soon()).await.unwrap_err(),
    ] {
        assert_eq!(limit(&error), ("2", "watches"));
    }
    kim.logs(logs(), soon()).await.unwrap();
    kim.subscribe(v1::SubscribeRequest::default(), soon()).await.unwrap();
    drop(watch);
    let free = async || eve.audit(audit(), soon()).await.is_ok();
    jaco_testkit::eventually("a watch that ended makes room", free).await;
    server.shutdown().await;
}

#[tokio::test]
async fn the_concurrent_calls_of_an_identity_are_limited() {
    let mut limits = Limits::default();
    limits.identity.calls = 2;
    let server = TlsServer::with_limits(limits, PortLimits::default(), HANDSHAKE_TIMEOUT).await;
    let (eve, kim) = (server.operator("eve", Role::Viewer), server.operator("kim", Role::Viewer));
    let (eve, kim) = (server.client(&eve).await, server.client(&kim).await);
    let subscribe = || eve.subscribe(v1::SubscribeRequest::default(), soon());
    let _open = (subscribe().await.unwrap(), subscribe().await.unwrap());
    assert_eq!(limit(&status(&eve).await.unwrap_err()), ("2", "calls"));
    status(&kim).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn calls_with_wrong_tokens_are_limited_and_those_with_valid_ones_are_not() {
    let mut limits = Limits::default();
    (limits.anonymous.burst, limits.anonymous.interval) = (5, Duration::from_secs(60));
    let server = TlsServer::with_limits(limits, PortLimits::default(), HANDSHAKE_TIMEOUT).await;
    let token = server.operator("eve", Role::Viewer);
    let wrong = RemoteOptions { token: Some("0".repeat(64)), ..server.remote() };
    let guess = connect(wrong).await.unwrap();
    for _ in 0..5 {
        assert_eq!(status(&guess).await.unwrap_err().code, ErrorCode::TokenInvalid);
    }
    assert_eq!(limit(&status(&guess).await.unwrap_err()), ("5", "calls"));
    let mut anonymous = ClusterClient::new(server.anonymous().await);
    assert_eq!(code(anonymous.status(v1::ClusterStatusRequest {}).await), ErrorCode::RequestTooLarge);
    let client = server.client(&token).await;
    for _ in 0..10 {
        status(&client).await.unwrap();
        let level = v1::SetLogLevelRequest { level: "debug".into(), ..Default::default() };
        let rejected = client.set_log_level(level, soon()).await.unwrap_err();
        assert_eq!(rejected.code, ErrorCode::PermissionDenied, "refused, but no stranger");
    }
    server.shutdown().await;
}

/// Returns this process's resident memory, in bytes.
fn resident() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

#[tokio::test]
async fn watches_that_nobody_reads_hold_no_copy_of_the_state() {
    const MIB: usize = 1 << 20;
    let limits = Limits { shutdown_grace_period: Duration::from_millis(20), ..Limits::default() };
    let server = Server::start(cluster_store(&["node-a"]), limits).await;
    for group in 0..16 {
        server.write(|transaction| {
            for number in 0..100 {
                let mut claim = jaco_testkit::claim(ClaimKind::Port, &format!("tcp/{group}.{number}"), "shop");
                claim.detail = "x".repeat(5 * 1024);
                transaction.put(claim);
            }
        });
    }
    // The client's window is small, so the server has to buffer the data.
    let endpoint = tonic::transport::Endpoint::try_from(format!("unix://{}", server.path.display())).unwrap();
    let endpoint = endpoint.initial_stream_window_size(4096).initial_connection_window_size(8 * 1024 * 1024);
    let mut client = WatchClient::new(endpoint.connect().await.unwrap());
    let before = resident();
    let mut unread = Vec::new();
    for _ in 0..64 {
        let mut watch = client.subscribe(v1::SubscribeRequest::default()).await.unwrap().into_inner();
        assert!(watch.message().await.unwrap().is_some(), "the snapshot was begun");
        unread.push(watch);
    }
    let more = resident().saturating_sub(before);
    assert!(more < 160 * MIB, "{} MiB for 64 watches of 8 MiB", more / MIB);
    server.shutdown().await;
}
