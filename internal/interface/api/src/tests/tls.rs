//! Tests the API port: which network callers it serves, and that all others use few resources.

use jaco_client::{Deadline, RemoteOptions};
use jaco_state::Leadership;
use jaco_types::Role;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::tls_server::{TlsServer, connect};
use super::*;

fn soon() -> Deadline {
    Deadline::after(Duration::from_secs(10))
}

async fn status(client: &jaco_client::Client) -> Result<v1::StatusResponse, UserError> {
    client.status(v1::StatusRequest::default(), soon()).await
}

#[tokio::test]
async fn a_token_permits_the_calls_of_its_role() {
    let server = TlsServer::cluster().await;
    let viewer = server.client(&server.operator("eve", Role::Viewer)).await;
    status(&viewer).await.unwrap();
    let request = || v1::ApplyRequest { jaco_yaml: JACO.into(), compose_yaml: COMPOSE.into(), ..Default::default() };
    assert_eq!(viewer.apply(request(), soon()).await.unwrap_err().code, ErrorCode::PermissionDenied);
    let deployer = server.client(&server.operator("dan", Role::Deployer)).await;
    assert_eq!(deployer.apply(request(), soon()).await.unwrap().applied_revision, 1);
    let view = server.store.view();
    let key = DeploymentRevision::key_of(&jaco_testkit::deployment_name("shop"), 1);
    assert_eq!(view.get::<DeploymentRevision>(&key).unwrap().identity, "dan", "what the audit log says");
    let level = v1::SetLogLevelRequest { level: "debug".into(), ..Default::default() };
    assert_eq!(deployer.set_log_level(level, soon()).await.unwrap_err().code, ErrorCode::PermissionDenied);
    server.shutdown().await;
}

/// Returns every record in a watch's initial snapshot, as text.
async fn watched(client: &jaco_client::Client) -> String {
    let mut watch = client.subscribe(v1::SubscribeRequest::default(), soon()).await.unwrap();
    let mut text = String::new();
    loop {
        let event = watch.next().await.unwrap().unwrap().event;
        let Some(v1::subscribe_response::Event::Resync(resync)) = event else { panic!("{event:?}") };
        for change in &resync.entities {
            text.push_str(&String::from_utf8_lossy(change.body.as_deref().unwrap()));
        }
        if !resync.more {
            return text;
        }
    }
}

#[tokio::test]
async fn a_viewer_sees_environment_variable_names_but_never_their_values() {
    let server = TlsServer::cluster().await;
    let compose = |number: u64| {
        format!(
            "services:\n  web:\n    image: a\n    command: [run, --requirepass, planted-option-{number}]\n    environment:\n      \
             LEVEL: planted-plain-{number}\n      DB_PASSWORD: planted-name-{number}\n      URL: a://app:planted-url-{number}@db/app\n"
        )
    };
    let admin = server.client(&server.operator("ann", Role::Admin)).await;
    let deployer = server.client(&server.operator("dan", Role::Deployer)).await;
    let viewer = server.client(&server.operator("eve", Role::Viewer)).await;
    let mut diff = String::new();
    for number in [1, 2] {
        let apply = v1::ApplyRequest { jaco_yaml: JACO.into(), compose_yaml: compose(number), ..Default::default() };
        diff = format!("{:?}", deployer.apply(apply, soon()).await.unwrap().diff);
    }
    assert!(diff.contains("planted-plain-1") && diff.contains("planted-plain-2"), "{diff}");
    for secret in ["planted-name", "planted-url", "planted-option"] {
        assert!(!diff.contains(secret), "{diff}");
    }
    let text = |client: jaco_client::Client, number: u64| async move {
        let request = v1::GetDeploymentRequest { name: "shop".into(), revision: Some(number), with_changes: false };
        let response = client.get_deployment(request, soon()).await.unwrap();
        format!("{}{}{:?}", response.jaco_yaml, response.compose_yaml, response.services)
    };
    for number in [1, 2] {
        for client in [&admin, &deployer] {
            let shown = text(client.clone(), number).await;
            assert!(!shown.contains("planted-name"), "{shown}");
            for value in ["plain", "url", "option"] {
                assert!(shown.contains(&format!("planted-{value}-{number}")), "{shown}");
            }
        }
        let shown = text(viewer.clone(), number).await;
        assert!(!shown.contains("planted") && shown.contains("LEVEL: \"(hidden)\""), "{shown}");
    }
    for client in [&admin, &viewer] {
        assert!(!watched(client).await.contains("planted"));
    }
    let status = format!("{:?}", status(&viewer).await.unwrap());
    assert!(!status.contains("planted"), "{status}");
    let stored: String =
        server.store.view().records().map(|record| String::from_utf8_lossy(&record.body).into_owned()).collect();
    assert!(stored.contains("\"sealed\"") && !stored.contains("planted"), "{stored}");
    server.shutdown().await;
}

#[tokio::test]
async fn an_anonymous_caller_learns_only_whether_there_is_a_cluster() {
    let server = TlsServer::cluster().await;
    let channel = server.anonymous().await;
    let mut cluster = ClusterClient::new(channel.clone());
    let response = cluster.status(v1::ClusterStatusRequest {}).await.unwrap().into_inner();
    assert_eq!(response, v1::ClusterStatusResponse { initialized: true, ..Default::default() });
    let mut deploy = DeployClient::new(channel);
    assert_eq!(code(deploy.status(v1::StatusRequest::default()).await), ErrorCode::TokenInvalid);
    server.shutdown().await;
}

#[tokio::test]
async fn a_revoked_token_is_rejected_and_its_streams_are_closed() {
    let server = TlsServer::cluster().await;
    let (viewer, other) = (server.operator("eve", Role::Viewer), server.operator("kim", Role::Viewer));
    let (viewer, other) = (server.client(&viewer).await, server.client(&other).await);
    let subscribe = || v1::SubscribeRequest { kinds: vec!["Deployment".into()], ..Default::default() };
    let mut watch = viewer.subscribe(subscribe(), soon()).await.unwrap();
    let mut kept = other.subscribe(subscribe(), soon()).await.unwrap();
    let follow = v1::AuditQueryRequest { follow: true, ..Default::default() };
    let mut audit = viewer.audit(follow, soon()).await.unwrap();
    assert!(watch.next().await.unwrap().is_some() && kept.next().await.unwrap().is_some());
    assert!(audit.next().await.unwrap().is_some());
    server.revoke("eve");
    let ended = tokio::time::timeout(Duration::from_secs(5), watch.next()).await.unwrap();
    assert_eq!(ended.unwrap_err().code, ErrorCode::TokenRevoked);
    let ended = tokio::time::timeout(Duration::from_secs(5), async {
        loop {
            match audit.next().await {
                Ok(Some(_)) => {}
                other => return other,
            }
        }
    });
    assert_eq!(ended.await.unwrap().unwrap_err().code, ErrorCode::TokenRevoked);
    assert_eq!(status(&viewer).await.unwrap_err().code, ErrorCode::TokenRevoked);
    let idle = tokio::time::timeout(Duration::from_millis(200), kept.next()).await;
    assert!(idle.is_err(), "{idle:?}: somebody else's stream goes on");
    server.shutdown().await;
}

#[tokio::test]
async fn operator_streams_are_closed_when_the_node_is_partitioned() {
    let server = TlsServer::cluster().await;
    // The authorizer checks again only when the node could be partitioned, so the time without quorum contact must not
    // jump there from zero.
    server.fake.since_quorum_ms.store(4_000, Ordering::Relaxed);
    let viewer = server.client(&server.operator("eve", Role::Viewer)).await;
    let mut watch = viewer.subscribe(v1::SubscribeRequest::default(), soon()).await.unwrap();
    assert!(watch.next().await.unwrap().is_some());
    server.store.set_leadership(Leadership::Follower { leader: None });
    status(&viewer).await.unwrap();
    server.fake.since_quorum_ms.store(5_001, Ordering::Relaxed);
    let ended = tokio::time::timeout(Duration::from_secs(9), watch.next()).await.unwrap();
    assert_eq!(ended.unwrap_err().code, ErrorCode::QuorumLost);
    server.shutdown().await;
}

#[tokio::test]
async fn only_the_cluster_ca_is_trusted() {
    let server = TlsServer::cluster().await;
    let other = TlsServer::cluster().await;
    let token = server.operator("eve", Role::Viewer).reveal().to_string();
    let with = |choice: RemoteOptions| RemoteOptions { token: Some(token.clone()), ..choice };
    let wrong = RemoteOptions { ca_cert: other.remote().ca_cert, ..server.remote() };
    assert_eq!(connect(with(wrong)).await.unwrap_err().code, ErrorCode::CaFingerprintMismatch);
    let pinned =
        |fingerprint: String| RemoteOptions { ca_cert: None, ca_fingerprint: Some(fingerprint), ..server.remote() };
    let error = connect(with(pinned(other.authority.fingerprint().to_string()))).await.unwrap_err();
    assert_eq!(error.code, ErrorCode::CaFingerprintMismatch, "{error}");
    let client = connect(with(pinned(server.authority.fingerprint().to_string()))).await.unwrap();
    status(&client).await.unwrap();
    for path in ["", "/nonexistent/ca.crt"] {
        let error = connect(with(RemoteOptions { ca_cert: Some(path.into()), ..server.remote() })).await.unwrap_err();
        for part in [format!("{path:?}").as_str(), "--ca-cert", "JACO_CA_CERT"] {
            assert!(error.message.contains(part), "{part} in {error}");
        }
    }
    server.shutdown().await;
    other.shutdown().await;
}

#[tokio::test]
async fn the_first_server_that_responds_is_used() {
    let server = TlsServer::cluster().await;
    let token = server.operator("eve", Role::Viewer).reveal().to_string();
    let dead = jaco_testkit::dead_address();
    let servers = format!("{dead},{}", server.address);
    let choice = RemoteOptions { servers, token: Some(token.clone()), ..server.remote() };
    status(&connect(choice).await.unwrap()).await.unwrap();
    let choice = RemoteOptions { servers: dead.to_string(), token: Some(token), ..server.remote() };
    let error = connect(choice).await.unwrap_err();
    assert!(error.code == ErrorCode::Unreachable && error.message.contains(&dead.to_string()), "{error}");
    server.shutdown().await;
}

/// Reads until the peer closes the connection, and returns the number of bytes read.
async fn until_closed(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> usize {
    let mut bytes = Vec::new();
    let closed = tokio::time::timeout(Duration::from_secs(8), stream.read_to_end(&mut bytes)).await;
    assert!(closed.is_ok(), "not closed within 8 s");
    bytes.len()
}

#[tokio::test]
async fn connections_with_garbage_or_without_data_are_closed() {
    let server = TlsServer::start(PortLimits::default(), Duration::from_millis(300)).await;
    let client = server.client(&server.operator("eve", Role::Viewer)).await;
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 4096], b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        // The peer may close the connection before everything is written.
        stream.write_all(garbage).await.ok();
        until_closed(&mut stream).await;
    }
    let mut idle = TcpStream::connect(server.address).await.unwrap();
    assert_eq!(until_closed(&mut idle).await, 0);
    let mut garbled = server.tls().await;
    garbled.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    until_closed(&mut garbled).await;
    status(&client).await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn a_slow_byte_by_byte_handshake_times_out() {
    let server = TlsServer::start(PortLimits::default(), Duration::from_millis(500)).await;
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    // The start of a handshake record that declares more bytes than are ever sent.
    let mut tick = tokio::time::interval(Duration::from_millis(50));
    let closed = tokio::time::timeout(Duration::from_secs(8), async {
        for byte in [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc].into_iter().chain(std::iter::repeat(0)) {
            tick.tick().await;
            if stream.write_all(&[byte]).await.is_err() {
                return;
            }
        }
    });
    assert!(closed.await.is_ok(), "still open");
    server.shutdown().await;
}

#[tokio::test]
async fn a_flood_of_idle_connections_delays_other_clients_only_briefly() {
    let limits = PortLimits { connections: 256, per_address: 200, handshakes: 16, ..PortLimits::default() };
    let server = TlsServer::start(limits, Duration::from_millis(300)).await;
    let token = server.operator("eve", Role::Viewer);
    let client = server.client(&token).await;
    let mut idle = Vec::new();
    for _ in 0..500 {
        idle.push(TcpStream::connect(server.address).await.unwrap());
    }
    // Open connections are served immediately. A new one waits for the handshakes ahead of it.
    let served = tokio::time::timeout(Duration::from_secs(2), status(&client)).await;
    served.unwrap().unwrap();
    let end = tokio::time::Instant::now() + Duration::from_secs(30);
    let another = loop {
        let choice = RemoteOptions { token: Some(token.reveal().to_string()), ..server.remote() };
        match connect(choice).await {
            Ok(another) => break another,
            Err(error) => assert!(tokio::time::Instant::now() < end, "{error}"),
        }
    };
    status(&another).await.unwrap();
    drop(idle);
    server.shutdown().await;
}

#[tokio::test]
async fn an_oversized_request_is_rejected_with_the_reason() {
    let server = TlsServer::cluster().await;
    let client = server.client(&server.operator("dan", Role::Admin)).await;
    let request = |bytes: usize| v1::ApplyRequest { jaco_yaml: "x".repeat(bytes), dry_run: true, ..Default::default() };
    for bytes in [jaco_proto::MAX_MANIFEST_BYTES + 1, jaco_proto::MAX_MESSAGE_BYTES + 1] {
        assert_eq!(client.apply(request(bytes), soon()).await.unwrap_err().code, ErrorCode::RequestTooLarge, "{bytes}");
    }
    let renewal = server.renew_expired(&vec![0; jaco_proto::MAX_REQUEST_BYTES]).await;
    let Err(jaco_client::NodeCallError::Remote(error)) = renewal else { panic!("{renewal:?}") };
    assert_eq!(error.code, ErrorCode::RequestTooLarge);
    status(&client).await.unwrap();
    server.shutdown().await;
}
