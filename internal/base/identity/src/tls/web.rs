//! Builds the TLS configurations for web traffic: the ingress (the built-in reverse proxy), and the ACME client.
//!
//! Unlike cluster connections, these also allow TLS 1.2, resume sessions, and prefer X25519MLKEM768 (docs/adr/0017).

use std::io;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::kx_group;
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::ServerName;
use rustls::server::{Accepted, Acceptor, NoServerSessionStorage};
use rustls::sign::SingleCertAndKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{StartHandshake, TlsConnector, client, server};

use super::any_server::AnyServer;
use super::supported_versions::offers_tls13;
use super::tickets::SessionTickets;
use crate::web::{WebCertificate, WebError, certified_key, provider, read_chain};

/// Bytes buffered per connection for a slow client.
const SEND_BUFFER: usize = 32 * 1024;
/// The key exchange groups for clients that support one of them. If P-384 were among them, the library would prefer it
/// to X25519, which costs a second round trip and several times the CPU time.
static FAST_GROUPS: [&dyn SupportedKxGroup; 3] = [kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1];

/// A browser connection after the handshake.
pub type WebStream<S> = server::TlsStream<S>;

/// Buffers the first bytes of a connection until they form a complete ClientHello.
#[derive(Default)]
pub struct HelloReader {
    /// Rejects a message of more than 64 KiB, which also limits `records`.
    acceptor: Acceptor,
    records: Vec<u8>,
}

impl HelloReader {
    /// Consumes the next bytes, at most 4 KiB. Returns `None` if more are needed.
    pub fn read(&mut self, mut bytes: &[u8]) -> io::Result<Option<ClientHello>> {
        self.records.extend_from_slice(bytes);
        while !bytes.is_empty() && self.acceptor.read_tls(&mut bytes)? > 0 {}
        let accepted = self.acceptor.accept().map_err(|(error, _alert)| io::Error::other(error))?;
        Ok(accepted
            .map(|accepted| ClientHello { accepted, offers_tls13: offers_tls13(&std::mem::take(&mut self.records)) }))
    }
}

/// A client's first handshake message.
pub struct ClientHello {
    accepted: Accepted,
    offers_tls13: bool,
}

impl ClientHello {
    /// Returns the requested server name (SNI) in lowercase.
    pub fn server_name(&self) -> Option<String> {
        self.accepted.client_hello().server_name().map(str::to_ascii_lowercase)
    }

    fn offers_fast_group(&self) -> bool {
        let hello = self.accepted.client_hello();
        FAST_GROUPS.iter().any(|group| hello.named_groups().unwrap_or_default().contains(&group.name()))
    }
}

/// Terminates TLS with one certificate. Cheap to clone.
#[derive(Clone)]
pub struct WebAcceptor {
    fast: Configs,
    /// For clients that support only P-384.
    p384: Configs,
}

#[derive(Clone)]
struct Configs {
    tls13: Arc<ServerConfig>,
    /// The configuration for TLS 1.2 clients. It issues no session tickets, because in TLS 1.2 a ticket key would also
    /// decrypt the session's recorded traffic.
    tls12: Arc<ServerConfig>,
}

impl Configs {
    fn new(
        certificate: &Arc<SingleCertAndKey>,
        tickets: &Arc<SessionTickets>,
        groups: &[&'static dyn SupportedKxGroup],
    ) -> Result<Self, WebError> {
        let provider = Arc::new(CryptoProvider { kx_groups: groups.to_vec(), ..Arc::unwrap_or_clone(provider()) });
        let config = |version| {
            let builder = ServerConfig::builder_with_provider(provider.clone()).with_protocol_versions(&[version]);
            let mut config =
                builder.map_err(WebError::of)?.with_no_client_auth().with_cert_resolver(certificate.clone());
            config.alpn_protocols = ["h2", "http/1.1", "http/1.0"].map(Vec::from).into();
            config.session_storage = Arc::new(NoServerSessionStorage {});
            Ok::<_, WebError>(config)
        };
        let mut tls13 = config(&TLS13)?;
        tls13.ticketer = tickets.clone();
        Ok(Configs { tls13: Arc::new(tls13), tls12: Arc::new(config(&TLS12)?) })
    }
}

impl WebAcceptor {
    /// Creates an acceptor that offers HTTP/2 and HTTP/1.1, without early data.
    pub fn new(certificate: &WebCertificate, tickets: &Arc<SessionTickets>) -> Result<Self, WebError> {
        let certificate = Arc::new(SingleCertAndKey::from(certified_key(certificate)?));
        Ok(WebAcceptor {
            fast: Configs::new(&certificate, tickets, &FAST_GROUPS)?,
            p384: Configs::new(&certificate, tickets, &[kx_group::SECP384R1])?,
        })
    }

    /// Completes the handshake. The caller is responsible for the timeout.
    pub fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        hello: ClientHello,
        stream: S,
    ) -> impl Future<Output = io::Result<WebStream<S>>> + use<S> {
        let configs = if hello.offers_fast_group() { &self.fast } else { &self.p384 };
        let config = Arc::clone(if hello.offers_tls13 { &configs.tls13 } else { &configs.tls12 });
        StartHandshake::from_parts(hello.accepted, stream)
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

#[cfg(test)]
mod tests {
    use rustls::{HandshakeKind, NamedGroup, SupportedProtocolVersion};
    use tokio::io::AsyncReadExt;

    use super::*;
    use crate::SystemWallClock;

    /// Returns the result of the second handshake with a client that offers these groups, and sends a key share for the
    /// first. The client reads nothing after a handshake, so it could get a session ticket only with TLS 1.2.
    async fn negotiate(
        version: &'static SupportedProtocolVersion,
        groups: &[&'static dyn SupportedKxGroup],
    ) -> (NamedGroup, HandshakeKind) {
        let provider = CryptoProvider { kx_groups: groups.to_vec(), ..Arc::unwrap_or_clone(provider()) };
        let verifier = Arc::new(AnyServer(provider.signature_verification_algorithms.supported_schemes()));
        let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[version]);
        let mut config = builder.unwrap().dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
        config.max_fragment_size = Some(64);
        let connector = WebConnector(Arc::new(config).into());
        let certificate = WebCertificate::placeholder(1_000_000_000_000).unwrap();
        let tickets = Arc::new(SessionTickets::new(SystemWallClock));
        tickets.set_secrets(&[SessionTickets::new_secret().unwrap()]);
        let acceptor = WebAcceptor::new(&certificate, &tickets).unwrap();
        handshake(&connector, &acceptor).await;
        handshake(&connector, &acceptor).await
    }

    async fn handshake(connector: &WebConnector, acceptor: &WebAcceptor) -> (NamedGroup, HandshakeKind) {
        let (client, mut server) = tokio::io::duplex(1 << 16);
        let accept = async {
            let mut bytes = [0; 4096];
            let length = server.read(&mut bytes).await.unwrap();
            let hello = HelloReader::default().read(&bytes[..length]).unwrap().unwrap();
            acceptor.accept(hello, server).await.unwrap()
        };
        let (server, _client) = tokio::join!(accept, connector.connect("shop.test", client));
        let (_, connection) = server.get_ref();
        (connection.negotiated_key_exchange_group().unwrap().name(), connection.handshake_kind().unwrap())
    }

    #[tokio::test]
    async fn p384_is_a_last_resort_and_tls_1_2_gets_no_ticket() {
        use kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};

        for version in [&TLS12, &TLS13] {
            for groups in [&[X25519, SECP256R1, SECP384R1][..], &[SECP256R1, SECP384R1], &[SECP384R1]] {
                assert_eq!(negotiate(version, groups).await, (groups[0].name(), HandshakeKind::Full));
            }
        }
        let browser = [X25519MLKEM768, X25519, SECP256R1, SECP384R1];
        assert_eq!(negotiate(&TLS13, &browser).await, (NamedGroup::X25519MLKEM768, HandshakeKind::Full));
    }
}
