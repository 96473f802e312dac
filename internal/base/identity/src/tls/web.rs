//! Builds the TLS configurations for web traffic: the ingress (the built-in reverse proxy), and the ACME client.
//!
//! Unlike cluster connections, these also allow TLS 1.2, resume sessions, and prefer X25519MLKEM768 (docs/adr/0017).

use std::io;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::server::{Accepted, Acceptor, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{StartHandshake, TlsConnector, client, server};

use super::any_server::AnyServer;
use super::tickets::SessionTickets;
use crate::web::{WebCertificate, WebError, certified_key, provider, read_chain};

/// Bytes buffered per connection for a slow client.
const SEND_BUFFER: usize = 32 * 1024;

/// A browser connection after the handshake.
pub type WebStream<S> = server::TlsStream<S>;

/// Buffers the first bytes of a connection until they form a complete ClientHello.
#[derive(Default)]
pub struct HelloReader(Acceptor);

impl HelloReader {
    /// Consumes the next bytes, at most 4 KiB. Returns `None` if more are needed.
    pub fn read(&mut self, mut bytes: &[u8]) -> io::Result<Option<ClientHello>> {
        while !bytes.is_empty() && self.0.read_tls(&mut bytes)? > 0 {}
        self.0.accept().map(|hello| hello.map(ClientHello)).map_err(|(error, _alert)| io::Error::other(error))
    }
}

/// A client's first handshake message.
pub struct ClientHello(Accepted);

impl ClientHello {
    /// Returns the requested server name (SNI) in lowercase.
    pub fn server_name(&self) -> Option<String> {
        self.0.client_hello().server_name().map(str::to_ascii_lowercase)
    }

    /// TLS 1.3 cipher suites are numbered from 0x1301.
    fn offers_tls13(&self) -> bool {
        self.0.client_hello().cipher_suites().iter().any(|suite| u16::from(*suite) >> 8 == 0x13)
    }
}

/// Terminates TLS with one certificate. Cheap to clone.
#[derive(Clone)]
pub struct WebAcceptor {
    tls13: Arc<ServerConfig>,
    /// The configuration for TLS 1.2 clients. It issues no session tickets, because in TLS 1.2 a ticket key would also
    /// decrypt the session's recorded traffic.
    tls12: Arc<ServerConfig>,
}

impl WebAcceptor {
    /// Creates an acceptor that offers HTTP/2 and HTTP/1.1, without early data.
    pub fn new(certificate: &WebCertificate, tickets: &Arc<SessionTickets>) -> Result<Self, WebError> {
        let resolver = Arc::new(SingleCertAndKey::from(certified_key(certificate)?));
        let config = |version| {
            let builder = ServerConfig::builder_with_provider(provider()).with_protocol_versions(&[version]);
            let mut config = builder.map_err(WebError::of)?.with_no_client_auth().with_cert_resolver(resolver.clone());
            config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
            config.session_storage = Arc::new(NoServerSessionStorage {});
            Ok::<_, WebError>(config)
        };
        let mut tls13 = config(&TLS13)?;
        tls13.ticketer = tickets.clone();
        Ok(WebAcceptor { tls13: Arc::new(tls13), tls12: Arc::new(config(&TLS12)?) })
    }

    /// Completes the handshake. The caller is responsible for the timeout.
    pub fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        hello: ClientHello,
        stream: S,
    ) -> impl Future<Output = io::Result<WebStream<S>>> + use<S> {
        let config = Arc::clone(if hello.offers_tls13() { &self.tls13 } else { &self.tls12 });
        StartHandshake::from_parts(hello.0, stream)
            .into_stream_with(config, |connection| connection.set_buffer_limit(Some(SEND_BUFFER)))
    }
}

/// Connects to HTTPS servers other than nodes. Cheap to clone.
#[derive(Clone)]
pub struct WebConnector(TlsConnector);

impl WebConnector {
    /// Trusts the system's root certificates and those in `extra_roots` (PEM, or empty). Blocks while reading files.
    pub fn new(extra_roots: &str) -> Result<Self, WebError> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        if !extra_roots.is_empty() {
            roots.add_parsable_certificates(read_chain(extra_roots)?);
        }
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let config = builder.map_err(WebError::of)?.with_root_certificates(roots).with_no_client_auth();
        Ok(WebConnector(Arc::new(config).into()))
    }

    /// Creates a connector that accepts any certificate, for the cluster's own containers.
    pub fn unverified() -> Result<Self, WebError> {
        let verifier = Arc::new(AnyServer(provider().signature_verification_algorithms.supported_schemes()));
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.map_err(WebError::of)?.dangerous().with_custom_certificate_verifier(verifier);
        Ok(WebConnector(Arc::new(builder.with_no_client_auth()).into()))
    }

    /// Performs the handshake with `host`. The caller is responsible for the timeout.
    pub async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        stream: S,
    ) -> io::Result<client::TlsStream<S>> {
        self.0.connect(ServerName::try_from(host.to_owned()).map_err(io::Error::other)?, stream).await
    }
}
