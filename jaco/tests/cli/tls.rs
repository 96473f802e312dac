//! Provides TLS for the fake daemon, with its own CA and with node and operator certificates.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use jaco_identity::{
    Acceptor, Authority, CertificateRequest, Credential, LiveAuthorities, LiveCredential, NodeGrant, OperatorGrant,
    PrivateKey, RequestNames, ServerOptions, SystemWallClock, TlsStream, WallClock,
};
use jaco_types::{Hostname, NodeId, OperatorName, Role};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::server::Connected;

/// Returns a new CA, and the TLS acceptor for a node with this hostname and address.
pub fn acceptor(hostname: &str, address: &str) -> (Authority, Acceptor) {
    let now_ms = SystemWallClock.now_ms();
    let authority = Authority::generate("c0ffee", now_ms).unwrap();
    let key = PrivateKey::generate().unwrap();
    let request = CertificateRequest::new(&key, &RequestNames::default()).unwrap();
    let grant = NodeGrant {
        node_id: NodeId(1),
        incarnation: 1,
        hostname: Hostname::new(hostname).unwrap(),
        names: Vec::new(),
        addresses: vec![address.parse().unwrap()],
        validity: Duration::from_secs(3600),
    };
    let certificate = authority.sign_node(&request, &grant, now_ms).unwrap();
    let credential = Credential::new(&certificate, &key, authority.certificate()).unwrap();
    let acceptor = Acceptor::api(ServerOptions {
        authorities: LiveAuthorities::new(&[authority.certificate().clone()]).unwrap(),
        credential: LiveCredential::new(credential),
        clock: Arc::new(SystemWallClock),
        handshake_timeout: Duration::from_secs(5),
    });
    (authority, acceptor.unwrap())
}

/// Returns an operator's certificate and key in PEM format. The certificate became valid `days_ago` days ago, for `days`
/// days.
pub fn operator(authority: &Authority, name: &str, (days_ago, days): (u64, u64)) -> (String, String) {
    const DAY: Duration = Duration::from_secs(24 * 3600);
    let key = PrivateKey::generate().unwrap();
    let request = CertificateRequest::new(&key, &RequestNames::default()).unwrap();
    let grant = OperatorGrant {
        identity: OperatorName::new(name).unwrap(),
        role: Role::Admin,
        validity: DAY * u32::try_from(days).unwrap(),
    };
    let begin = SystemWallClock.now_ms() - days_ago * DAY.as_millis() as u64;
    let certificate = authority.sign_operator(&request, &grant, begin).unwrap();
    (certificate.to_pem(), key.to_pem().to_string())
}

/// Performs the TLS handshake. If it fails, the first use of the connection returns an error.
pub async fn accept(acceptor: Acceptor, stream: io::Result<TcpStream>) -> io::Result<Secured> {
    Ok(Secured(acceptor.accept(stream?).await.ok()))
}

pub struct Secured(Option<TlsStream<TcpStream>>);

impl Connected for Secured {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

fn reset<T>() -> Poll<io::Result<T>> {
    Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()))
}

impl AsyncRead for Secured {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().map_or_else(reset, |stream| Pin::new(stream).poll_read(cx, buffer))
    }
}

impl AsyncWrite for Secured {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.as_mut().map_or_else(reset, |stream| Pin::new(stream).poll_write(cx, bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().map_or_else(reset, |stream| Pin::new(stream).poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.as_mut().map_or_else(reset, |stream| Pin::new(stream).poll_shutdown(cx))
    }
}
