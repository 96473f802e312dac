//! Tests which names and addresses a client accepts for a node.

use jaco_types::{ErrorCode, Hostname};

use super::{Rig, handshake};
use crate::fixture::{self, START_MS};
use crate::tls::{ConnectError, ExpectedNode, NodeName, VerifyError};
use crate::{CertificateRequest, NodeGrant, PrivateKey, RequestNames};

/// Returns a server whose certificate has every kind of name and address.
fn rig() -> Rig {
    let rig = Rig::new();
    let names = ["jaco.example.org", "node_1"].map(|name| Hostname::new(name).unwrap()).to_vec();
    let addresses = ["10.1.2.3", "203.0.113.7", "fd00::1"].map(|address| address.parse().unwrap()).to_vec();
    let grant = NodeGrant { names, addresses, ..fixture::grant(1, 90) };
    let key = PrivateKey::generate().unwrap();
    let request = CertificateRequest::new(&key, &RequestNames::default()).unwrap();
    let certificate = rig.authority.sign_node(&request, &grant, START_MS).unwrap();
    rig.server.replace(fixture::credential(&rig.authority, &(certificate, key)));
    rig
}

#[tokio::test]
async fn a_node_is_accepted_by_the_names_and_addresses_in_its_certificate_only() {
    let rig = rig();
    let (acceptor, connector) = (rig.api(), rig.client(None));
    let own = [
        "alpha:7000",
        "ALPHA:7000",
        "alpha.:7000",
        "jaco.example.org:443",
        "node_1:7000",
        "10.1.2.3:7000",
        "203.0.113.7:1",
        "[fd00::1]:7000",
        "[fd00:0:0::1]:7000",
        "[::ffff:10.1.2.3]:7000",
    ];
    let others = [
        "beta:7000",
        "alpha.example.org:7000",
        "example.org:7000",
        "www.jaco.example.org:7000",
        "localhost:7000",
        "127.0.0.1:7000",
        "10.1.2.4:7000",
        "[fd00::2]:7000",
        "[::1]:7000",
    ];
    for (server, accepted) in own.map(|name| (name, true)).into_iter().chain(others.map(|name| (name, false))) {
        let expected = ExpectedNode::Named(NodeName::of_server(server).unwrap());
        let (_, client) = handshake(&acceptor, &connector, expected).await;
        assert_eq!(client.is_ok(), accepted, "{server}: {client:?}");
    }
}

#[tokio::test]
async fn a_name_mismatch_reports_the_expected_and_presented_names() {
    let rig = rig();
    let expected = ExpectedNode::Named("127.0.0.1".parse().unwrap());
    let (_, client) = handshake(&rig.api(), &rig.client(None), expected).await;
    let error = client.unwrap_err();
    assert_eq!(error.code(), ErrorCode::CaFingerprintMismatch);
    let ConnectError::Rejected(VerifyError::NameMismatch { expected, found }) = error else { panic!("{error:?}") };
    assert_eq!(expected, "127.0.0.1");
    assert_eq!(found, ["alpha", "jaco.example.org", "node_1", "10.1.2.3", "203.0.113.7", "fd00::1"]);
}

#[test]
fn an_invalid_name_is_rejected_before_connecting() {
    for text in ["", "a b", "127.1", "-a", "fd00::1%eth0", "*.example.org", &"a".repeat(300)] {
        let error = text.parse::<NodeName>().unwrap_err();
        assert!(error.given.len() <= 80, "{text:?}");
    }
    let scoped = NodeName::of_server("[fe80::1%2]:7000").unwrap();
    assert_eq!(scoped.to_string(), "fe80::1");
}
