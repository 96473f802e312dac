//! Provides a test node that checks that a client sends it no secrets.

use std::sync::Arc;
use std::time::Duration;

use jaco_identity::{
    Acceptor, Authority, CertificateRequest, Credential, Fingerprint, LiveAuthorities, LiveCredential, NodeGrant,
    PrivateKey, RequestNames, ServerOptions, SystemWallClock, WallClock,
};
use jaco_types::{Hostname, NodeId};
use tokio::net::TcpListener;
use tokio_util::io::InspectReader;

/// A cluster node with its own CA.
pub(crate) struct TestNode {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) options: ServerOptions,
    pub(crate) listener: TcpListener,
}

impl TestNode {
    /// Listens on 127.0.0.1, with a certificate for this hostname and address.
    pub(crate) async fn start(hostname: &str, address: &str) -> TestNode {
        let now_ms = SystemWallClock.now_ms();
        let authority = Authority::generate("c0ffee", now_ms).unwrap();
        let key = PrivateKey::generate().unwrap();
        let grant = NodeGrant {
            node_id: NodeId(1),
            incarnation: 1,
            hostname: Hostname::new(hostname).unwrap(),
            names: Vec::new(),
            addresses: vec![address.parse().unwrap()],
            validity: Duration::from_secs(3600),
        };
        let request = CertificateRequest::new(&key, &RequestNames::default()).unwrap();
        let certificate = authority.sign_node(&request, &grant, now_ms).unwrap();
        let credential = Credential::new(&certificate, &key, authority.certificate()).unwrap();
        let options = ServerOptions {
            authorities: LiveAuthorities::new(&[authority.certificate().clone()]).unwrap(),
            credential: LiveCredential::new(credential),
            clock: Arc::new(SystemWallClock),
            handshake_timeout: Duration::from_secs(5),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        TestNode { fingerprint: authority.fingerprint(), options, listener }
    }

    pub(crate) fn address(&self) -> String {
        self.listener.local_addr().unwrap().to_string()
    }

    /// Accepts one connection, and asserts that the client aborts the handshake before sending any data. After the
    /// ClientHello, only an alert and a ChangeCipherSpec may arrive, which together are shorter than any token.
    pub(crate) async fn assert_receives_nothing(&self) {
        let (stream, _) = self.listener.accept().await.unwrap();
        let mut received = Vec::new();
        let stream = InspectReader::new(stream, |bytes| received.extend_from_slice(bytes));
        let accepted = Acceptor::api(self.options.clone()).unwrap().accept(stream).await;
        assert!(accepted.is_err(), "the client goes on");
        drop(accepted);
        let hello = 5 + usize::from(u16::from_be_bytes([received[3], received[4]]));
        let rest = received.len() - hello;
        assert!(received[0] == 22 && rest <= 40, "{rest} bytes came after the hello");
    }
}
