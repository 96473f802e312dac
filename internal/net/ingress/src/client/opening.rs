//! Reads the start of a client connection: a trusted proxy's PROXY header, the TLS handshake, and the HTTP version.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use jaco_identity::{ClientHello, HelloReader};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

use crate::client::admission::ClientGuard;
use crate::client::rates::Subject;
use crate::client::transport::{PushbackStream, Transport};
use crate::listen::Scheme;
use crate::proxy_protocol::{self, Addresses, Parsed};
use crate::routes::compiled::TlsTarget;
use crate::routes::live_route::LiveRoute;
use crate::worker::Worker;

/// The first bytes that an HTTP/2 client sends (RFC 9113, 3.4).
const HTTP2_PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum size of a ClientHello or a PROXY header. Browsers send about 2 KiB.
const MAX_BYTES: usize = 16 * 1024;
const READ_BYTES: usize = 2048;

/// The remote end of a connection.
pub(crate) struct Remote {
    pub(crate) addresses: Addresses,
    /// The node's address that accepted the connection. Unlike `addresses`, a PROXY header does not change it.
    pub(crate) local_ip: std::net::IpAddr,
    pub(crate) scheme: Scheme,
    /// Whether it is a trusted proxy, whose `X-Forwarded-*` headers are honored.
    pub(crate) is_trusted: bool,
    /// Keeps the connection counted until it, or the tunnel that it was upgraded to, has closed.
    pub(crate) guard: ClientGuard,
}

/// A connection whose protocol is known.
pub(super) enum Opened {
    /// `prefix` holds the HTTP bytes that were already read.
    Http {
        transport: Transport,
        prefix: Bytes,
        multiplexed: bool,
    },
    Passthrough(PushbackStream, Arc<LiveRoute>),
}

/// Determines the protocol of a connection. The caller sets the timeout. After a PROXY header, `remote` is the client
/// named in that header.
pub(super) async fn open(worker: &Worker, stream: TcpStream, remote: &mut Remote) -> io::Result<Opened> {
    let mut stream = PushbackStream::new(stream);
    if remote.is_trusted
        && let Some(addresses) = read_proxy_header(&mut stream).await?
    {
        let client = addresses.client.ip();
        remote.guard = worker.shared.clients.acquire(client).ok_or_else(|| reject(worker, "too many connections"))?;
        remote.addresses = addresses;
        remote.is_trusted = worker.shared.is_trusted_proxy(client);
    }
    match remote.scheme {
        Scheme::Http => detect_version(Transport::Plain(stream)).await,
        Scheme::Https => Box::pin(open_tls(worker, stream, remote)).await,
    }
}

async fn open_tls(worker: &Worker, mut stream: PushbackStream, remote: &mut Remote) -> io::Result<Opened> {
    let shared = &worker.shared;
    let mut buffer = Vec::new();
    let hello = read_hello(&mut stream, &mut buffer).await?;
    // Clients send no server name when they connect to an IP address.
    let name = hello
        .as_ref()
        .ok()
        .map(|hello| hello.server_name().unwrap_or_else(|| remote.addresses.server.ip().to_canonical().to_string()));
    let target = shared.table.load().tls_target(name.as_deref(), remote.local_ip);
    let acceptor = match target {
        TlsTarget::Passthrough(route) => {
            stream.put_back(&buffer);
            return Ok(Opened::Passthrough(stream, route));
        }
        TlsTarget::Certificate(acceptor) => acceptor,
        TlsTarget::NoCertificate => shared.placeholder_acceptor()?,
    };
    drop(buffer);
    if !remote.is_trusted {
        let rate_check = shared.rate_limiter.try_acquire(
            Subject::Handshakes,
            remote.addresses.client.ip(),
            shared.limits.handshakes,
            shared.clock.now_micros(),
        );
        rate_check.map_err(|_wait| reject(worker, "too many handshakes"))?;
    }
    detect_version(Transport::Tls(Box::new(acceptor.accept(hello?, stream).await?))).await
}

fn reject(worker: &Worker, reason: &str) -> io::Error {
    if let Some(stats) = worker.stats() {
        stats.rejected.fetch_add(1, Relaxed);
    }
    io::Error::other(reason)
}

/// Appends the next bytes to `read`, and returns them.
async fn read_more<'a>(stream: &mut PushbackStream, buffer: &'a mut Vec<u8>) -> io::Result<&'a [u8]> {
    let before = buffer.len();
    if before >= MAX_BYTES {
        return Err(io::Error::other("the client's first message is too large"));
    }
    buffer.reserve(READ_BYTES);
    if stream.take(READ_BYTES as u64).read_buf(buffer).await? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(buffer.get(before..).unwrap_or_default())
}

async fn read_proxy_header(stream: &mut PushbackStream) -> io::Result<Option<Addresses>> {
    let mut buffer = Vec::new();
    let (length, addresses) = loop {
        read_more(stream, &mut buffer).await?;
        match proxy_protocol::parse(&buffer) {
            Parsed::Incomplete => {}
            Parsed::NoHeader => break (0, None),
            Parsed::Malformed => return Err(io::Error::other("malformed PROXY header")),
            Parsed::Header(length, addresses) => break (length, addresses),
        }
    };
    stream.put_back(buffer.get(length..).unwrap_or_default());
    Ok(addresses)
}

/// Reads the ClientHello. The inner error means that the bytes are not TLS. The service that publishes port 443 may
/// still understand them.
async fn read_hello(stream: &mut PushbackStream, buffer: &mut Vec<u8>) -> io::Result<io::Result<ClientHello>> {
    let mut reader = HelloReader::default();
    loop {
        if let Some(result) = reader.read(read_more(stream, buffer).await?).transpose() {
            return Ok(result);
        }
    }
}

/// Reads until the HTTP version is known. A client sends the HTTP/2 preface even after ALPN.
async fn detect_version(mut transport: Transport) -> io::Result<Opened> {
    let mut buffer = Vec::with_capacity(HTTP2_PREFACE.len());
    while HTTP2_PREFACE.starts_with(&buffer) && buffer.len() < HTTP2_PREFACE.len() {
        let missing = (HTTP2_PREFACE.len() - buffer.len()) as u64;
        if (&mut transport).take(missing).read_buf(&mut buffer).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(Opened::Http { transport, multiplexed: buffer == HTTP2_PREFACE, prefix: buffer.into() })
}
