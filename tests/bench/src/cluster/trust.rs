//! Issues certificates for the members and clients of both clusters, using JACO's CA code.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use jaco_controlplane::{NODE_CERTIFICATE_VALIDITY, sign_node};
use jaco_identity::{
    Authority, Certificate, CertificateRequest, ClientOptions, Connector, Credential, LiveCredential, PrivateKey,
    RequestNames, SystemWallClock, Trust as TrustedAuthority, WallClock,
};
use jaco_testkit::{CLUSTER_ID, INCARNATION, ready_node};
use jaco_types::{Hostname, Node};

pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The CA of one cluster.
pub(super) struct ClusterCa(Authority);

/// A node record, with the node's certificate and private key.
pub(super) struct Identity {
    pub(super) node: Node,
    pub(super) certificate: Certificate,
    pub(super) key: PrivateKey,
}

impl ClusterCa {
    pub(super) fn new() -> anyhow::Result<ClusterCa> {
        Ok(ClusterCa(Authority::generate(CLUSTER_ID, SystemWallClock.now_ms())?))
    }

    /// Creates the identity of a node on a loopback address.
    pub(super) fn node(&self, number: u64, address: SocketAddr) -> anyhow::Result<Identity> {
        let key = PrivateKey::generate()?;
        let hostname = Hostname::new(format!("n{number}"))?;
        let names =
            RequestNames { hostname: Some(hostname.clone()), addresses: vec![address.ip()], ..RequestNames::default() };
        let request = CertificateRequest::new(&key, &names)?;
        let node = Node {
            address: address.ip().to_string(),
            grpc_address: address.to_string(),
            cluster_address: address.to_string(),
            public_keys: vec![key.public_key().to_string()],
            ..ready_node(number, hostname.as_str()).node
        };
        let signed =
            sign_node(&self.0, &request, &node, INCARNATION, (SystemWallClock.now_ms(), NODE_CERTIFICATE_VALIDITY));
        let certificate = signed.map_err(|error| anyhow::anyhow!("cannot sign: {}", error.message))?;
        Ok(Identity { node, certificate, key })
    }

    /// Writes `ca.crt`, `node.crt` and `node.key` to a directory that only this user can access.
    pub(super) fn write(&self, identity: &Identity, dir: &Path) -> anyhow::Result<()> {
        std::fs::write(dir.join("ca.crt"), self.0.certificate().to_pem())?;
        std::fs::write(dir.join("node.crt"), identity.certificate.to_pem())?;
        std::fs::write(dir.join("node.key"), identity.key.to_pem().as_bytes())?;
        Ok(())
    }

    /// Returns a TLS connector that authenticates as this node.
    pub(super) fn connector(&self, identity: &Identity) -> anyhow::Result<Connector> {
        let credential = Credential::new(&identity.certificate, &identity.key, self.0.certificate())?;
        connector(self.0.certificate(), LiveCredential::new(credential))
    }
}

/// Returns a TLS connector that authenticates with a node credential.
pub(super) fn connector(ca: &Certificate, credential: Arc<LiveCredential>) -> anyhow::Result<Connector> {
    Ok(Connector::new(ClientOptions {
        trust: TrustedAuthority::Authority(ca.clone()),
        credential: Some(credential),
        clock: Arc::new(SystemWallClock),
        handshake_timeout: HANDSHAKE_TIMEOUT,
    })?)
}
