//! Joins a cluster as a worker, and keeps the keys in memory.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use jaco_client::{Deadline, NodeClient, Server};
use jaco_controlplane::SessionIdentity;
use jaco_identity::{
    Acceptor, Certificate, CertificateRequest, ClientOptions, Connector, Credential, EncryptionSecretKey, JoinToken,
    LiveAuthorities, LiveCredential, PrivateKey, RequestNames, ServerOptions, SystemWallClock, Trust,
};
use jaco_proto::v1;
use jaco_types::NodeId;

/// The daemon's timeouts.
const JOIN_TIMEOUT: Duration = Duration::from_secs(45);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// A worker that the cluster has admitted.
pub(super) struct Joined {
    pub(super) node: NodeId,
    pub(super) hello: SessionIdentity,
    pub(super) managers: Vec<(NodeId, String)>,
    pub(super) client: NodeClient,
    pub(super) acceptor: Acceptor,
}

pub(super) async fn join(hostname: String, address: SocketAddr, peer: &str, token: &str) -> anyhow::Result<Joined> {
    let (node, key) = (NodeId(rand::random()), PrivateKey::generate()?);
    let request = v1::JoinRequest {
        certificate_request: CertificateRequest::new(&key, &RequestNames::default())?.der().to_vec(),
        hostname,
        node_id: node.0,
        address: address.ip().to_string(),
        grpc_address: address.to_string(),
        cluster_address: address.to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        feature_level: jaco_consensus::FEATURE_LEVEL,
        seal_key: EncryptionSecretKey::generate()?.public().to_string(),
        ..Default::default()
    };
    let (peer, token) = (Server::new(peer, None)?, JoinToken::parse(token)?);
    let (response, authority) =
        jaco_client::join(&peer, &token, request.clone(), Deadline::after(JOIN_TIMEOUT)).await?;
    let credential =
        LiveCredential::new(Credential::new(&Certificate::from_pem(&response.certificate)?, &key, &authority)?);
    let (authorities, clock) = (LiveAuthorities::new(&[authority])?, Arc::new(SystemWallClock));
    let connector = Connector::new(ClientOptions {
        trust: Trust::Authorities(Arc::clone(&authorities)),
        credential: Some(Arc::clone(&credential)),
        clock: clock.clone(),
        handshake_timeout: HANDSHAKE_TIMEOUT,
    })?;
    Ok(Joined {
        node,
        hello: SessionIdentity {
            incarnation: response.incarnation,
            version: request.version,
            feature_level: request.feature_level,
            address: request.address,
            grpc_address: request.grpc_address,
            cluster_address: request.cluster_address,
            public_names: Vec::new(),
            nano_cpus: 0,
            memory_bytes: 0,
            generic_resources: Default::default(),
            sample_interval: Duration::ZERO,
            allowed_binds: Default::default(),
        },
        managers: response.nodes.into_iter().map(|node| (NodeId(node.node_id), node.cluster_address)).collect(),
        client: NodeClient::new(connector),
        acceptor: Acceptor::nodes(ServerOptions {
            authorities,
            credential,
            clock,
            handshake_timeout: HANDSHAKE_TIMEOUT,
        })?,
    })
}
