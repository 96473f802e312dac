//! Tests which peers are accepted on each port, and with which identity.

use std::sync::Arc;

use jaco_types::{ErrorCode, NodeId, OperatorName, Role};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::{Rig, TIMEOUT, connected, echo, handshake};
use crate::fixture::{self, DAY_MS, INCARNATION, START_MS};
use crate::tls::{
    AcceptError, Acceptor, ClientOptions, ConfigError, ConnectError, Connector, CredentialError, ExpectedNode,
    LiveAuthorities, LiveCredential, RemoteIdentity, Trust, VerifyError,
};
use crate::{Authority, Credential, Fingerprint, ServerOptions};

#[tokio::test]
async fn each_side_knows_the_other_on_each_port() {
    let rig = Rig::new();
    for acceptor in [rig.api(), rig.members()] {
        let credential = rig.node(2, 30);
        let info = credential.certificate().info().clone();
        let (mut server, mut client) = connected(&acceptor, &rig.client(Some(credential))).await;
        let expected = RemoteIdentity::Node {
            is_worker: false,
            node_id: NodeId(2),
            public_key: info.public_key,
            incarnation: INCARNATION,
            not_after_ms: START_MS + 30 * DAY_MS,
            expired: false,
        };
        assert_eq!(server.remote(), &expected);
        assert_eq!((client.remote().node_id(), server.remote().node_id()), (Some(NodeId(1)), Some(NodeId(2))));
        assert_eq!(client.authority(), Some(rig.authority.certificate()));
        echo(&mut server, &mut client).await;
    }
}

#[tokio::test]
async fn the_api_port_accepts_operators_and_clients_without_a_certificate() {
    let rig = Rig::new();
    let operator = rig.operator();
    let info = operator.certificate().info().clone();
    let (server, _client) = connected(&rig.api(), &rig.client(Some(operator))).await;
    let expected = RemoteIdentity::Operator {
        identity: OperatorName::new("ci").unwrap(),
        role: Role::Deployer,
        public_key: info.public_key,
        serial: info.serial,
        not_after_ms: info.not_after_ms,
    };
    assert_eq!(server.remote(), &expected);
    let (mut server, mut client) = connected(&rig.api(), &rig.client(None)).await;
    assert_eq!(server.remote(), &RemoteIdentity::None);
    echo(&mut server, &mut client).await;
}

/// Returns why the server rejects a client. With TLS 1.3, the client finds out on its first read.
async fn rejected_by(acceptor: &Acceptor, connector: &Connector) -> VerifyError {
    let (server, client) = handshake(acceptor, connector, ExpectedNode::Any).await;
    let read = match client {
        Ok(mut client) => client.read_u8().await.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    assert!(read.is_err(), "the client goes on: {read:?}");
    match server {
        Err(AcceptError::Rejected(rejection)) => rejection,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn the_cluster_port_is_for_nodes() {
    let rig = Rig::new();
    assert_eq!(rejected_by(&rig.members(), &rig.client(None)).await, VerifyError::Missing);
    let operator = rejected_by(&rig.members(), &rig.client(Some(rig.operator()))).await;
    assert!(matches!(operator, VerifyError::NotANode { .. }), "{operator:?}");
}

/// The foreign CA has the same names but a different key, like one that an attacker creates from the cluster's public
/// data.
#[tokio::test]
async fn a_foreign_ca_is_rejected_on_both_sides() {
    let rig = Rig::new();
    let foreign = Authority::generate(fixture::CLUSTER, START_MS).unwrap();
    let node = || fixture::credential(&foreign, &fixture::node(&foreign, 2, 30));
    // Including either the foreign CA certificate or a copy of ours in the chain does not help.
    let (certificate, key) = fixture::node(&foreign, 2, 30);
    let disguised = Credential::new(&certificate, &key, rig.authority.certificate()).unwrap();
    for acceptor in [rig.api(), rig.members()] {
        assert_eq!(rejected_by(&acceptor, &rig.client(Some(node()))).await, VerifyError::UnknownCa);
    }
    assert_eq!(rejected_by(&rig.api(), &rig.client(Some(disguised))).await, VerifyError::UnknownCa);
    let operator = fixture::credential(&foreign, &fixture::operator(&foreign, "ci"));
    assert_eq!(rejected_by(&rig.api(), &rig.client(Some(operator))).await, VerifyError::UnknownCa);

    rig.server.replace(node());
    let (_, client) = handshake(&rig.api(), &rig.client(None), ExpectedNode::Any).await;
    let error = client.unwrap_err();
    assert!(matches!(error, ConnectError::Rejected(VerifyError::UnknownCa)), "{error:?}");
    assert_eq!(error.code(), ErrorCode::CaFingerprintMismatch);
}

#[tokio::test]
async fn nodes_negotiate_x25519_in_one_round_trip() {
    let rig = Rig::new();
    let (server, _client) = connected(&rig.members(), &rig.client(Some(rig.node(2, 30)))).await;
    let (_, connection) = server.stream.get_ref();
    assert_eq!(connection.negotiated_key_exchange_group().unwrap().name(), rustls::NamedGroup::X25519);
    assert_eq!(connection.handshake_kind(), Some(rustls::HandshakeKind::Full));
}

#[tokio::test]
async fn a_server_recognizes_a_raft_connection() {
    let rig = Rig::new();
    let manager = rig.client(Some(rig.node(2, 30)));
    for (client, is_for_raft) in [(manager.for_raft(), true), (manager, false), (rig.client(None).for_raft(), false)] {
        assert_eq!(connected(&rig.api(), &client).await.0.is_for_raft(), is_for_raft);
    }
}

#[tokio::test]
async fn only_the_expected_node_is_accepted() {
    let rig = Rig::new();
    let client = rig.client(Some(rig.node(2, 30)));
    let (_, right) = handshake(&rig.members(), &client, ExpectedNode::Only(NodeId(1))).await;
    assert_eq!(right.unwrap().remote().node_id(), Some(NodeId(1)));
    let (server, wrong) = handshake(&rig.members(), &client, ExpectedNode::Only(NodeId(3))).await;
    let expected = VerifyError::NodeMismatch { expected: NodeId(3), found: NodeId(1) };
    assert!(matches!(wrong, Err(ConnectError::Rejected(found)) if found == expected));
    assert!(server.is_err());
}

#[tokio::test]
async fn an_operator_certificate_is_rejected_for_a_server() {
    let rig = Rig::new();
    rig.server.replace(rig.operator());
    let (_, client) = handshake(&rig.api(), &rig.client(None), ExpectedNode::Any).await;
    assert!(matches!(client, Err(ConnectError::Rejected(_))), "{client:?}");
}

#[tokio::test]
async fn an_expired_node_is_accepted_on_the_api_port_only() {
    let rig = Rig::new();
    let end = START_MS + 30 * DAY_MS;
    let node = || Some(rig.node(2, 30));
    let expired = |remote: &RemoteIdentity| match remote {
        RemoteIdentity::Node { expired, .. } => *expired,
        RemoteIdentity::Operator { .. } | RemoteIdentity::None => panic!("{remote:?}"),
    };
    for (now, is_expired) in [(end, false), (end + 1000, true), (end + 90 * DAY_MS, true)] {
        rig.clock.set(now);
        let (server, _client) = connected(&rig.api(), &rig.client(node())).await;
        assert_eq!(expired(server.remote()), is_expired, "{now}");
        assert_eq!(server.remote().node_id().is_none(), is_expired);
        if is_expired {
            assert_eq!(rejected_by(&rig.members(), &rig.client(node())).await, VerifyError::Expired);
        }
    }
    rig.clock.set(end + 90 * DAY_MS + 1000);
    assert_eq!(rejected_by(&rig.api(), &rig.client(node())).await, VerifyError::Expired);
    rig.clock.set(end + 1000);
    assert_eq!(rejected_by(&rig.api(), &rig.client(Some(rig.operator()))).await, VerifyError::Expired);
    // The grace period applies only to this cluster's nodes.
    let foreign = fixture::authority();
    let foreign_node = fixture::credential(&foreign, &fixture::node(&foreign, 2, 30));
    assert_eq!(rejected_by(&rig.api(), &rig.client(Some(foreign_node))).await, VerifyError::UnknownCa);
}

/// The handshake checks validity in whole seconds. The peer's identity applies to the entire connection, so it must do
/// the same.
#[tokio::test]
async fn a_certificate_is_valid_throughout_its_last_second() {
    let rig = Rig::new();
    rig.clock.set(START_MS + 30 * DAY_MS + 999);
    for acceptor in [rig.api(), rig.members()] {
        let (server, _client) = connected(&acceptor, &rig.client(Some(rig.node(2, 30)))).await;
        assert_eq!(server.remote().node_id(), Some(NodeId(2)));
    }
}

#[tokio::test]
async fn a_server_is_rejected_outside_its_certificates_validity() {
    let rig = Rig::new();
    for (now, expected) in [
        (START_MS - DAY_MS, VerifyError::NotYetValid),
        (START_MS + 366 * DAY_MS, VerifyError::Expired),
        (START_MS + 30 * 365 * DAY_MS, VerifyError::Expired),
    ] {
        rig.clock.set(now);
        let (_, client) = handshake(&rig.api(), &rig.client(None), ExpectedNode::Any).await;
        assert!(matches!(&client, Err(ConnectError::Rejected(found)) if *found == expected), "{now}: {client:?}");
    }
    rig.clock.set(START_MS - 59 * 60 * 1000);
    connected(&rig.api(), &rig.client(None)).await;
}

#[tokio::test]
async fn a_pinned_client_takes_the_ca_from_the_server() {
    let rig = Rig::new();
    let client = rig.trusting(Trust::Pinned(rig.authority.fingerprint()), None);
    let (mut server, mut stream) = connected(&rig.api(), &client).await;
    assert_eq!(stream.authority(), Some(rig.authority.certificate()));
    assert_eq!(stream.remote().node_id(), Some(NodeId(1)));
    echo(&mut server, &mut stream).await;
}

#[tokio::test]
async fn a_pinned_client_reports_both_fingerprints() {
    let rig = Rig::new();
    let pinned = Fingerprint::of_der(b"another authority");
    let client = rig.trusting(Trust::Pinned(pinned), Some(rig.operator()));
    let (server, client) = handshake(&rig.api(), &client, ExpectedNode::Any).await;
    assert!(server.is_err());
    let error = client.unwrap_err();
    assert_eq!(error.user_error().code, ErrorCode::CaFingerprintMismatch);
    match error {
        ConnectError::FingerprintMismatch { expected, presented } => {
            assert_eq!((expected, presented), (pinned, Some(rig.authority.fingerprint())));
        }
        other => panic!("{other:?}"),
    }
}

/// The CA certificate is public, so presenting it with a certificate that it did not sign must not help.
#[tokio::test]
async fn a_pinned_client_is_not_fooled_by_a_copied_ca_certificate() {
    let rig = Rig::new();
    let foreign = fixture::authority();
    let (certificate, key) = fixture::node(&foreign, 1, 30);
    rig.server.replace(Credential::new(&certificate, &key, rig.authority.certificate()).unwrap());
    let client = rig.trusting(Trust::Pinned(rig.authority.fingerprint()), None);
    let (_, client) = handshake(&rig.api(), &client, ExpectedNode::Any).await;
    assert!(matches!(client, Err(ConnectError::Rejected(VerifyError::UnknownCa))), "{client:?}");
    // A pinned certificate must be a CA certificate.
    let (leaf, key) = fixture::node(&rig.authority, 1, 30);
    rig.server.replace(Credential::new(&leaf, &key, &leaf).unwrap());
    let client = rig.trusting(Trust::Pinned(leaf.fingerprint()), None);
    let (_, client) = handshake(&rig.api(), &client, ExpectedNode::Any).await;
    assert!(matches!(client, Err(ConnectError::Rejected(_))), "{client:?}");
}

#[tokio::test]
async fn a_renewal_is_seen_by_the_next_handshake_and_by_no_open_connection() {
    let rig = Rig::new();
    let (acceptor, live) = (rig.members(), LiveCredential::new(rig.node(2, 30)));
    let connector = Connector::new(ClientOptions {
        trust: Trust::Authority(rig.authority.certificate().clone()),
        credential: Some(Arc::clone(&live)),
        clock: Arc::new(rig.clock.clone()),
        handshake_timeout: TIMEOUT,
    })
    .unwrap();
    let (mut server, mut client) = connected(&acceptor, &connector).await;
    echo(&mut server, &mut client).await;
    let key = |remote: &RemoteIdentity| match remote {
        RemoteIdentity::Node { public_key, .. } => *public_key,
        RemoteIdentity::Operator { .. } | RemoteIdentity::None => panic!("{remote:?}"),
    };
    let before = (key(server.remote()), key(client.remote()));
    live.replace(rig.node(2, 60));
    rig.server.replace(rig.node(1, 60));
    echo(&mut server, &mut client).await;
    assert_eq!((key(server.remote()), key(client.remote())), before);

    let (mut new_server, mut new_client) = connected(&acceptor, &connector).await;
    let after = (key(new_server.remote()), key(new_client.remote()));
    assert_eq!(after.0, live.current().certificate().info().public_key);
    assert_eq!(after.1, rig.server.current().certificate().info().public_key);
    assert!(after.0 != before.0 && after.1 != before.1);
    echo(&mut new_server, &mut new_client).await;
    echo(&mut server, &mut client).await;
}

#[tokio::test]
async fn mismatched_certificates_and_keys_are_rejected() {
    let rig = Rig::new();
    let ((certificate, _), (_, other_key)) =
        (fixture::node(&rig.authority, 1, 30), fixture::node(&rig.authority, 1, 30));
    let mixed = Credential::new(&certificate, &other_key, rig.authority.certificate());
    assert!(matches!(mixed, Err(CredentialError::Mismatch { .. })));
    assert!(matches!(LiveAuthorities::new(&[certificate]), Err(ConfigError::NotACa { .. })));
    let shown = format!("{:?} {:?}", rig.server, rig.api());
    assert!(!shown.to_lowercase().contains("private"), "{shown}");
}

/// Both CAs are trusted during a rotation. Connections verified against the old one close when it is dropped.
#[tokio::test]
async fn connections_close_when_their_peers_ca_is_dropped() {
    let rig = Rig::new();
    let next = fixture::authority();
    let (old, new) = (rig.authority.certificate().clone(), next.certificate().clone());
    let trusted = LiveAuthorities::new(&[old.clone(), new.clone()]).unwrap();
    let acceptor = Acceptor::nodes(ServerOptions { authorities: Arc::clone(&trusted), ..rig.options() }).unwrap();
    let with_old = rig.client(Some(rig.node(2, 30)));
    let with_new = rig.client(Some(fixture::credential(&next, &fixture::node(&next, 3, 30))));
    let (mut old_server, mut old_client) = connected(&acceptor, &with_old).await;
    let (mut new_server, mut new_client) = connected(&acceptor, &with_new).await;
    assert_eq!((old_server.authority(), new_server.authority()), (Some(&old), Some(&new)));
    echo(&mut old_server, &mut old_client).await;

    trusted.replace(std::slice::from_ref(&new)).unwrap();
    echo(&mut new_server, &mut new_client).await;
    old_client.write_all(b"x").await.unwrap();
    old_client.flush().await.unwrap();
    assert_eq!(old_server.read_u8().await.unwrap_err().kind(), std::io::ErrorKind::ConnectionAborted);
    let (rejected, _) = handshake(&acceptor, &with_old, ExpectedNode::Any).await;
    assert!(matches!(rejected, Err(AcceptError::Rejected(VerifyError::UnknownCa))), "{rejected:?}");
    assert_eq!(trusted.issuer(&fixture::node(&next, 4, 30).0), Some(new));
}
