//! Opens TLS connections to nodes, and verifies that the peer is the expected node.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use jaco_types::{ErrorCode, UserError};
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::version::TLS13;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::authorities::LiveAuthorities;
use super::credential::{LiveCredential, Resolver};
use super::remote::RemoteIdentity;
use super::stream::TlsStream;
use super::verify::{ClientRoot, ExpectedNode, ServerVerifier};
use super::verify_error::VerifyError;
use super::{ALPN, ConfigError, SERVER_NAME, Time, client_provider, provider};
use crate::certificate::Certificate;
use crate::clock::WallClock;
use crate::hash::Fingerprint;

/// The CA that a client trusts.
#[derive(Debug, Clone)]
pub enum Trust {
    /// The CA with this certificate.
    Authority(Certificate),
    /// These CAs, which may be replaced while connections are open.
    Authorities(Arc<LiveAuthorities>),
    /// The CA with this fingerprint, whose certificate the server presents. Used for joins and `--ca-fingerprint`.
    Pinned(Fingerprint),
}

/// TLS client options.
#[derive(Clone)]
pub struct ClientOptions {
    /// The CA to trust.
    pub trust: Trust,
    /// The certificate and key to present: a node's, an operator's, or none (bearer token, join).
    pub credential: Option<Arc<LiveCredential>>,
    /// The clock used to check certificate validity.
    pub clock: Arc<dyn WallClock>,
    /// Handshake timeout.
    pub handshake_timeout: Duration,
}

/// Why a connection failed. Only handshake messages were sent.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The handshake timed out.
    #[error("TLS handshake timed out after {timeout:?}")]
    Timeout {
        /// The timeout.
        timeout: Duration,
    },
    /// The connection was lost.
    #[error("connection lost during the TLS handshake")]
    Io(#[source] io::Error),
    /// The server's CA does not match the pinned fingerprint. No secret was sent.
    #[error("CA fingerprint mismatch: the server's is {}, expected {expected}; no secrets were sent",
        presented.map_or_else(|| "missing".to_owned(), |found| found.to_string()))]
    FingerprintMismatch {
        /// The pinned fingerprint.
        expected: Fingerprint,
        /// The fingerprint of the CA that the server presented, if any.
        presented: Option<Fingerprint>,
    },
    /// The server's certificate was rejected for another reason.
    #[error("server verification failed: {0}")]
    Rejected(VerifyError),
    /// The server does not support TLS 1.3 with HTTP/2, or rejected this client.
    #[error("TLS 1.3 handshake with the server failed: {reason}")]
    Protocol {
        /// The TLS library's error message.
        reason: String,
    },
}

impl ConnectError {
    /// Returns the user-facing error code: `ca_fingerprint_mismatch` if the server has an unexpected CA or name,
    /// otherwise `unreachable`. Only the latter is worth retrying.
    pub fn code(&self) -> ErrorCode {
        match self {
            ConnectError::FingerprintMismatch { .. }
            | ConnectError::Rejected(VerifyError::UnknownCa | VerifyError::NameMismatch { .. }) => {
                ErrorCode::CaFingerprintMismatch
            }
            ConnectError::Timeout { .. }
            | ConnectError::Io(_)
            | ConnectError::Rejected(_)
            | ConnectError::Protocol { .. } => ErrorCode::Unreachable,
        }
    }

    /// Converts this to a user-facing error.
    pub fn user_error(&self) -> UserError {
        let error = UserError::new(self.code(), self.to_string());
        match self {
            ConnectError::FingerprintMismatch { expected, presented: Some(presented) } => {
                error.with("expected", expected).with("presented", presented)
            }
            ConnectError::FingerprintMismatch { expected, presented: None } => error.with("expected", expected),
            ConnectError::Io(source) => error.with("reason", source),
            ConnectError::Timeout { .. } | ConnectError::Rejected(_) | ConnectError::Protocol { .. } => error,
        }
    }
}

/// Opens connections to the nodes of one cluster.
#[derive(Clone)]
pub struct Connector {
    config: ClientConfig,
    root: ClientRoot,
    clock: Arc<dyn WallClock>,
    handshake_timeout: Duration,
}

impl Connector {
    /// Creates a connector.
    pub fn new(options: ClientOptions) -> Result<Connector, ConfigError> {
        let library_error = |error: rustls::Error| ConfigError::Library { reason: error.to_string() };
        let root = match &options.trust {
            Trust::Authority(certificate) => {
                ClientRoot::Known(LiveAuthorities::new(std::slice::from_ref(certificate))?)
            }
            Trust::Authorities(authorities) => ClientRoot::Known(Arc::clone(authorities)),
            Trust::Pinned(fingerprint) => ClientRoot::Pinned(*fingerprint),
        };
        let time = Arc::new(Time(Arc::clone(&options.clock)));
        let builder = ClientConfig::builder_with_details(client_provider(), time)
            .with_protocol_versions(&[&TLS13])
            .map_err(library_error)?
            // `dangerous` because the verifier is our own; it wraps the library's path validation and drops none of its checks.
            .dangerous()
            .with_custom_certificate_verifier(verifier(root.clone(), ExpectedNode::Any));
        let mut config = match options.credential {
            Some(credential) => builder.with_client_cert_resolver(Arc::new(Resolver(credential))),
            None => builder.with_no_client_auth(),
        };
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.resumption = Resumption::disabled();
        config.enable_sni = false;
        Ok(Connector { config, root, clock: options.clock, handshake_timeout: options.handshake_timeout })
    }

    /// Returns a connector whose connections the server recognizes with [`TlsStream::is_for_raft`].
    #[must_use]
    pub fn for_raft(&self) -> Connector {
        let mut connector = self.clone();
        connector.config.enable_sni = true;
        connector
    }

    /// Performs the handshake over a connected stream. Cancelling it closes the connection.
    ///
    /// On success, the server has been verified. The first read reveals whether the server accepted this client.
    pub async fn connect<S>(&self, stream: S, expected: ExpectedNode) -> Result<TlsStream<S>, ConnectError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let mut config = self.config.clone();
        config.dangerous().set_certificate_verifier(verifier(self.root.clone(), expected));
        let name = ServerName::try_from(SERVER_NAME).map_err(|error| protocol_error(&error))?;
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, stream);
        let timeout = self.handshake_timeout;
        let connected = tokio::time::timeout(timeout, handshake).await;
        let stream = connected.map_err(|_| ConnectError::Timeout { timeout })?.map_err(connect_error)?;
        let (_, connection) = stream.get_ref();
        if connection.alpn_protocol() != Some(ALPN) {
            return Err(ConnectError::Protocol { reason: "the server did not negotiate HTTP/2".to_owned() });
        }
        let chain = connection.peer_certificates().unwrap_or_default();
        let (leaf, intermediates) = chain.split_first().ok_or(ConnectError::Rejected(VerifyError::Missing))?;
        let unreadable = || ConnectError::Rejected(VerifyError::Unreadable { reason: "no valid subject".to_owned() });
        let leaf = Certificate::from_der(leaf).map_err(|_| unreadable())?;
        let remote = RemoteIdentity::of(&leaf, self.clock.now_ms()).ok_or_else(unreadable)?;
        let signer = self.root.signer(&leaf, intermediates).map_err(ConnectError::Rejected)?;
        Ok(TlsStream::new(stream.into(), remote, Some(signer)))
    }
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("root", &self.root).finish_non_exhaustive()
    }
}

fn verifier(root: ClientRoot, expected: ExpectedNode) -> Arc<ServerVerifier> {
    Arc::new(ServerVerifier { root, expected, algorithms: provider().signature_verification_algorithms })
}

fn protocol_error(error: &dyn fmt::Display) -> ConnectError {
    ConnectError::Protocol { reason: error.to_string() }
}

fn connect_error(error: io::Error) -> ConnectError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        None => ConnectError::Io(error),
        Some(tls) => match VerifyError::of(tls) {
            Some(VerifyError::FingerprintMismatch { expected, presented }) => {
                ConnectError::FingerprintMismatch { expected, presented }
            }
            Some(rejection) => ConnectError::Rejected(rejection),
            None => protocol_error(tls),
        },
    }
}
