//! Runs a test server on a TLS API port, in a cluster with its own CA.

use std::net::SocketAddr;

use jaco_client::{Client, Endpoint, EndpointOptions, RemoteOptions, secrets};
use jaco_consensus::FEATURE_LEVEL;
use jaco_controlplane::{Encryption, Enrollment, NODE_CERTIFICATE_VALIDITY, first_data_key, sign_node};
use jaco_identity::{
    Acceptor, Authority, CertificateRequest, ClientOptions, Connector, Credential, EncryptionSecretKey, ExpectedNode,
    LiveAuthorities, LiveCredential, PrivateKey, RecoveryKey, RequestNames, ServerOptions, SystemWallClock, TlsStream,
    Trust,
};
use jaco_state::{Clock, SystemClock};
use jaco_types::{ClusterMeta, OperatorName, Permissions, RecoveryRecipient, Role, Token};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::*;

pub(super) struct TlsServer {
    pub(super) fake: Arc<FakeDaemon>,
    pub(super) store: TestStore,
    pub(super) authority: Arc<Authority>,
    pub(super) address: SocketAddr,
    pub(super) dir: tempfile::TempDir,
    pub(super) api: Api,
    stop: CancellationToken,
    serving: tokio::task::JoinHandle<Result<(), ServeError>>,
}

const DAY_MS: u64 = 24 * 3600 * 1000;

/// Returns the credential and certificate signing request of a node that joined this many days ago.
pub(super) fn node_credential(
    authority: &Authority,
    store: &TestStore,
    (id, name): (u64, &str),
    days: u64,
) -> (Credential, CertificateRequest) {
    let key = PrivateKey::generate().unwrap();
    let csr = CertificateRequest::new(&key, &RequestNames::default()).unwrap();
    let mut node = jaco_testkit::ready_node(id, name).node;
    node.public_keys = vec![key.public_key().to_string()];
    let joined_ms = SystemClock::default().now_ms() - days * DAY_MS;
    let signing = (joined_ms, NODE_CERTIFICATE_VALIDITY);
    let certificate = sign_node(authority, &csr, &node, jaco_testkit::INCARNATION, signing).unwrap();
    store
        .write(|transaction| {
            transaction.put(node);
        })
        .unwrap();
    (Credential::new(&certificate, &key, authority.certificate()).unwrap(), csr)
}

/// Returns a connector that trusts the CA and uses this credential.
pub(super) fn connector(authority: &Authority, credential: Option<Arc<LiveCredential>>) -> Connector {
    let options = ClientOptions {
        trust: Trust::Authority(authority.certificate().clone()),
        credential,
        clock: Arc::new(SystemWallClock),
        handshake_timeout: Duration::from_secs(5),
    };
    Connector::new(options).unwrap()
}

/// Returns a channel that uses only this connection.
pub(super) async fn channel(connection: TlsStream<TcpStream>) -> Channel {
    let mut once = Some(hyper_util::rt::TokioIo::new(connection));
    let open = tower::service_fn(move |_| {
        let stream = once.take();
        async move { stream.ok_or_else(|| std::io::Error::other("used")) }
    });
    tonic::transport::Endpoint::from_static("http://node").connect_with_connector(open).await.unwrap()
}

impl TlsServer {
    pub(super) async fn start(ports: PortLimits, handshake: Duration) -> TlsServer {
        TlsServer::with_limits(Limits::default(), ports, handshake).await
    }

    pub(super) async fn with_limits(limits: Limits, ports: PortLimits, handshake: Duration) -> TlsServer {
        let store = cluster_store(&["node-a"]);
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::default());
        // The CA must be old enough to have signed certificates that have since expired.
        let founded_ms = clock.now_ms() - 200 * DAY_MS;
        let authority = Arc::new(Authority::generate(jaco_testkit::CLUSTER_ID, founded_ms).unwrap());
        let secret = EncryptionSecretKey::generate().unwrap();
        let recovery = RecoveryKey::generate().unwrap().public();
        let meta = store.view().cluster().unwrap().clone();
        let (data_key, key) = first_data_key(&meta, &authority, NodeId(1), &secret.public(), &recovery).unwrap();
        store
            .write(|transaction| {
                transaction
                    // From this feature level on, revisions are stored encrypted.
                    .put(ClusterMeta { feature_level: FEATURE_LEVEL, ..meta.clone() })
                    .put(data_key)
                    .put(jaco_types::Authority::only(authority.certificate().to_pem(), key))
                    .put(RecoveryRecipient::new(recovery));
            })
            .unwrap();
        let acceptor = Acceptor::api(ServerOptions {
            authorities: LiveAuthorities::new(&[authority.certificate().clone()]).unwrap(),
            credential: LiveCredential::new(node_credential(&authority, &store, (1, "node-a"), 0).0),
            clock: Arc::new(SystemWallClock),
            handshake_timeout: handshake,
        })
        .unwrap();
        let fake = Arc::new(FakeDaemon { store: Some(store.store.clone()), ..FakeDaemon::default() });
        // Short, so that no test waits for streams that it left open.
        let limits = Limits { shutdown_grace_period: Duration::from_millis(20), ..limits };
        let mut parts = parts(&store.store, &fake, limits);
        let encryption = Encryption::new(NodeId(1), secret);
        parts.deployments = parts.deployments.with_encryption(Some(encryption.clone()));
        let dir = tempfile::tempdir().unwrap();
        let disk = jaco_project_store::BlobDisk::new(dir.path());
        let blobs =
            jaco_project_store::Blobs::new(disk, 1 << 30, NodeId(1), store.store.clone(), clock.clone(), fake.clone());
        parts.blobs = Some(Arc::new(blobs));
        parts.git = Some(Arc::new(jaco_git::GitSources::new(jaco_git::Parts {
            store: store.store.clone(),
            encryption: encryption.clone(),
            clock: clock.clone(),
            directory: dir.path().join("git"),
            applier: Arc::new(jaco_git::JacoApply {
                program: "/nonexistent".into(),
                server: ([127, 0, 0, 1], 1).into(),
                hostname: parts.hostname.clone(),
            }),
        })));
        parts.enrollment = Some(Enrollment::new(store.store.clone(), clock, encryption));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let stop = CancellationToken::new();
        let api = Api::new(parts);
        #[allow(clippy::disallowed_methods)] // The test owns the task, and awaits it in `shutdown`.
        let serving = tokio::spawn(serve_tls(api.clone(), listener, acceptor, ports, stop.clone()));
        std::fs::write(dir.path().join("ca.crt"), authority.certificate().to_pem()).unwrap();
        TlsServer { store, fake, authority, address, dir, api, stop, serving }
    }

    pub(super) async fn cluster() -> TlsServer {
        TlsServer::start(PortLimits::default(), Duration::from_secs(5)).await
    }

    /// Creates an identity with this role, and returns its token.
    pub(super) fn operator(&self, name: &str, role: Role) -> secrets::OperatorToken {
        self.operator_with(name, Permissions { role, allows_privileged: false })
    }

    /// Creates an identity with these permissions, and returns its token.
    pub(super) fn operator_with(&self, name: &str, permissions: Permissions) -> secrets::OperatorToken {
        let token = secrets::new_token().unwrap();
        self.store
            .write(|transaction| {
                transaction.put(Token {
                    identity: OperatorName::new(name).unwrap(),
                    hash: token.hash().to_string(),
                    role: permissions.role,
                    allows_privileged: permissions.allows_privileged,
                    deployments: Default::default(),
                    issued_at_ms: 1,
                    revoked_at_ms: None,
                    expires_at_ms: None,
                    certificate_keys: Default::default(),
                });
            })
            .unwrap();
        token
    }

    /// Marks an identity as revoked, as if another node had done it.
    pub(super) fn revoke(&self, name: &str) {
        let mut record = self.store.view().get::<Token>(name).unwrap().clone();
        record.revoked_at_ms = Some(7);
        self.store
            .write(|transaction| {
                transaction.put(record);
            })
            .unwrap();
    }

    pub(super) fn remote(&self) -> RemoteOptions {
        RemoteOptions {
            servers: self.address.to_string(),
            server_name: Some("node-a".to_owned()),
            ca_cert: Some(self.dir.path().join("ca.crt")),
            ..RemoteOptions::default()
        }
    }

    /// Connects the real client with a bearer token.
    pub(super) async fn client(&self, token: &secrets::OperatorToken) -> Client {
        connect(RemoteOptions { token: Some(token.reveal().to_string()), ..self.remote() }).await.unwrap()
    }

    fn connector(&self, credential: Option<Arc<LiveCredential>>) -> Connector {
        connector(&self.authority, credential)
    }

    /// Opens a TLS connection on which HTTP/2 has not started yet.
    pub(super) async fn tls(&self) -> TlsStream<TcpStream> {
        self.tls_from(1).await
    }

    /// Like `tls`, but from the local address 127.0.0.`host`.
    pub(super) async fn tls_from(&self, host: u8) -> TlsStream<TcpStream> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        let stream = socket.connect(self.address).await.unwrap();
        self.connector(None).connect(stream, ExpectedNode::Any).await.unwrap()
    }

    /// Returns a channel for unauthenticated calls.
    pub(super) async fn anonymous(&self) -> Channel {
        channel(self.tls().await).await
    }

    /// Requests a new certificate as another node, whose certificate expired ten days ago. `padding` is appended to its
    /// request.
    pub(super) async fn renew_expired(
        &self,
        padding: &[u8],
    ) -> Result<v1::SignNodeCertResponse, jaco_client::NodeCallError> {
        let (credential, csr) = node_credential(&self.authority, &self.store, (2, "node-b"), 100);
        let members = jaco_client::NodeClient::new(self.connector(Some(LiveCredential::new(credential))));
        let request = v1::SignNodeCertRequest { certificate_request: [csr.der(), padding].concat() };
        members.request(NodeId(1), &self.address.to_string(), request, Duration::from_secs(5)).await
    }

    pub(super) async fn shutdown(self) {
        self.stop.cancel();
        tokio::time::timeout(Duration::from_secs(5), self.serving).await.unwrap().unwrap().unwrap();
    }
}

pub(super) async fn connect(remote: RemoteOptions) -> Result<Client, UserError> {
    Client::connect(Endpoint::from_options(&EndpointOptions { remote: Some(remote), socket: None })?).await
}
