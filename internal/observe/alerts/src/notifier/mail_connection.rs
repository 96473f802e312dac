//! Opens the connection to a mail server, up to the point where the SMTP library takes over.
//!
//! STARTTLS is performed here, because the library would use its own TLS configuration instead of JACO's.

use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll};

use jaco_http_client::{Client, cause, connect, server_name};
use lettre::transport::smtp::client::AsyncTokioStream;
use lettre::transport::smtp::extension::ClientId;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf};
use tokio::net::TcpStream;
use url::Url;

use crate::target::MailTls;

/// The maximum number of bytes that a server may send on one connection.
const MAX_RESPONSE_BYTES: u64 = 64 << 10;
/// A synthetic greeting: the library waits for one, but a server sends none after STARTTLS.
const GREETING: &[u8] = b"220 ready\r\n";

/// Returns the connection, and the client name for `EHLO`.
pub(super) async fn open(
    url: &Url,
    tls: MailTls,
    roots: &str,
) -> Result<(Box<dyn AsyncTokioStream>, ClientId), String> {
    let default_port = match tls {
        MailTls::Implicit => 465,
        MailTls::StartTls => 587,
        MailTls::Off => 25,
    };
    let mut url = url.clone();
    url.set_port(url.port().or(Some(default_port))).map_err(|()| "the URL has no host")?;
    let opened = async {
        let mut stream = connect(&url).await?;
        let server_address = stream.peer_addr()?;
        // Use the IP address, because the server could not resolve a cluster hostname.
        let client_id = match stream.local_addr()?.ip() {
            IpAddr::V4(address) => ClientId::Ipv4(address),
            IpAddr::V6(address) => ClientId::Ipv6(address),
        };
        if tls == MailTls::Off {
            return Ok((Connection::wrap(stream, b"", server_address), client_id));
        }
        if tls == MailTls::StartTls {
            start_tls(&mut stream, &client_id).await?;
        }
        let tls_stream = Client::default().connector(roots).await?.connect(server_name(&url), stream).await?;
        Ok((
            Connection::wrap(tls_stream, if tls == MailTls::StartTls { GREETING } else { b"" }, server_address),
            client_id,
        ))
    };
    opened.await.map_err(|error: io::Error| cause(&error))
}

/// Negotiates STARTTLS. Anything that the server sent after its last response is discarded with the buffer, as RFC 3207
/// requires.
async fn start_tls(stream: &mut TcpStream, client_id: &ClientId) -> io::Result<()> {
    let (reader, mut writer) = stream.split();
    let mut responses = BufReader::new(reader.take(MAX_RESPONSE_BYTES));
    for (command, code, error_message) in [
        (String::new(), "220", "the server sent no SMTP greeting; port 465 requires smtps://"),
        (format!("EHLO {client_id}\r\n"), "250", "the server rejected EHLO"),
        (
            "STARTTLS\r\n".to_owned(),
            "220",
            "the server does not offer STARTTLS; for a server without TLS, end the URL with ?tls=off",
        ),
    ] {
        writer.write_all(command.as_bytes()).await?;
        loop {
            let mut line = Vec::new();
            responses.read_until(b'\n', &mut line).await?;
            match line.strip_prefix(code.as_bytes()) {
                None => return Err(io::Error::other(error_message)),
                Some([b'-', ..]) => {}
                Some(_) => break,
            }
        }
    }
    Ok(())
}

struct Connection {
    reader: Box<dyn AsyncRead + Send + Sync + Unpin>,
    writer: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    server_address: SocketAddr,
}

impl Connection {
    /// Wraps a stream. Reads return `prefix` before the stream's own bytes.
    fn wrap(
        stream: impl AsyncRead + AsyncWrite + Send + Sync + 'static,
        prefix: &'static [u8],
        server_address: SocketAddr,
    ) -> Box<dyn AsyncTokioStream> {
        let (reader, writer) = tokio::io::split(stream);
        Box::new(Connection {
            reader: Box::new(prefix.chain(reader.take(MAX_RESPONSE_BYTES))),
            writer: Box::new(writer),
            server_address,
        })
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connection")
    }
}

impl AsyncTokioStream for Connection {
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.server_address)
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(context, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(context)
    }
}
