//! Accepts TLS connections, and identifies each client by its certificate.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

use super::authorities::LiveAuthorities;
use super::credential::{LiveCredential, Resolver};
use super::remote::RemoteIdentity;
use super::stream::TlsStream;
use super::verify::{Admission, ClientVerifier};
use super::verify_error::VerifyError;
use super::{ALPN, ConfigError, Time, provider};
use crate::certificate::Certificate;
use crate::clock::WallClock;

/// TLS server options.
#[derive(Clone)]
pub struct ServerOptions {
    /// The trusted cluster CAs.
    pub authorities: Arc<LiveAuthorities>,
    /// The certificate and key that this node presents.
    pub credential: Arc<LiveCredential>,
    /// The clock used to check certificate validity.
    pub clock: Arc<dyn WallClock>,
    /// Handshake timeout, so that slow peers cannot tie up connections.
    pub handshake_timeout: Duration,
}

/// Why a connection was not accepted. The connection is closed.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    /// The handshake timed out.
    #[error("TLS handshake timed out after {timeout:?}")]
    Timeout {
        /// The timeout.
        timeout: Duration,
    },
    /// The connection was lost.
    #[error("connection lost during the TLS handshake")]
    Io(#[source] io::Error),
    /// The peer's certificate was rejected.
    #[error("peer verification failed: {0}")]
    Rejected(VerifyError),
    /// The peer uses another protocol or TLS version, or sends garbage.
    #[error("TLS 1.3 handshake with the peer failed: {reason}")]
    Protocol {
        /// The TLS library's error message.
        reason: String,
    },
}

/// Accepts connections on one port.
#[derive(Clone)]
pub struct Acceptor {
    tls: TlsAcceptor,
    options: ServerOptions,
    admission: Admission,
}

impl Acceptor {
    /// Creates the acceptor for the API port. A client certificate is optional, but must belong to a node or operator
    /// of this cluster. A node certificate may have expired up to [`super::EXPIRED_NODE_GRACE`] ago, in which case the
    /// peer's identity is marked as expired.
    pub fn api(options: ServerOptions) -> Result<Acceptor, ConfigError> {
        Acceptor::new(options, Admission::Api)
    }

    /// Creates the acceptor for the node-to-node port (`cluster_addr`), which accepts only nodes with currently valid
    /// certificates.
    pub fn nodes(options: ServerOptions) -> Result<Acceptor, ConfigError> {
        Acceptor::new(options, Admission::Nodes)
    }

    fn new(options: ServerOptions, admission: Admission) -> Result<Acceptor, ConfigError> {
        let algorithms = provider().signature_verification_algorithms;
        let verifier = ClientVerifier { authorities: Arc::clone(&options.authorities), admission, algorithms };
        let time = Arc::new(Time(Arc::clone(&options.clock)));
        let mut config = ServerConfig::builder_with_details(provider(), time)
            .with_protocol_versions(&[&TLS13])
            .map_err(|error| ConfigError::Library { reason: error.to_string() })?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(Resolver(Arc::clone(&options.credential))));
        config.alpn_protocols = vec![ALPN.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Acceptor { tls: TlsAcceptor::from(Arc::new(config)), options, admission })
    }

    /// Performs the handshake. Cancelling it closes the connection.
    pub async fn accept<S>(&self, stream: S) -> Result<TlsStream<S>, AcceptError>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let timeout = self.options.handshake_timeout;
        let accepted = tokio::time::timeout(timeout, self.tls.accept(stream)).await;
        let stream = accepted.map_err(|_| AcceptError::Timeout { timeout })?.map_err(accept_error)?;
        let (_, connection) = stream.get_ref();
        // The TLS library has already rejected clients whose ALPN list lacks HTTP/2. Clients without ALPN are accepted.
        let Some(der) = connection.peer_certificates().and_then(<[_]>::first) else {
            return Ok(TlsStream::new(stream.into(), RemoteIdentity::None, None));
        };
        let unreadable = || AcceptError::Rejected(VerifyError::Unreadable { reason: "no valid subject".to_owned() });
        let leaf = Certificate::from_der(der).map_err(|_| unreadable())?;
        let now_ms = self.options.clock.now_ms();
        let checked_at = match self.admission {
            Admission::Api => now_ms,
            // The handshake just validated the certificate, so do not mark the connection as expired if it has expired
            // since.
            Admission::Nodes => now_ms.clamp(leaf.info().not_before_ms, leaf.info().not_after_ms),
        };
        let remote = RemoteIdentity::of(&leaf, checked_at).ok_or_else(unreadable)?;
        let issuer_root =
            self.options.authorities.signer(&leaf).ok_or(AcceptError::Rejected(VerifyError::UnknownCa))?;
        Ok(TlsStream::new(stream.into(), remote, Some(issuer_root)))
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acceptor").field("credential", &self.options.credential).finish_non_exhaustive()
    }
}

fn accept_error(error: io::Error) -> AcceptError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
        None => AcceptError::Io(error),
        Some(tls) => match VerifyError::of(tls) {
            Some(rejection) => AcceptError::Rejected(rejection),
            None => AcceptError::Protocol { reason: tls.to_string() },
        },
    }
}
