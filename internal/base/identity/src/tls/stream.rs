//! Provides a verified TLS stream, which fails once the peer's CA is no longer trusted.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::SERVER_NAME;
use super::authorities::Root;
use super::remote::RemoteIdentity;
use crate::certificate::Certificate;

/// A verified connection. Reads and writes are as cancel-safe as those of the underlying stream. Flush to send written
/// bytes.
#[derive(Debug)]
pub struct TlsStream<S> {
    pub(super) stream: tokio_rustls::TlsStream<S>,
    remote: RemoteIdentity,
    /// The CA that signed the peer's certificate, if it presented one.
    signer: Option<Root>,
}

impl<S> TlsStream<S> {
    pub(super) fn new(
        stream: tokio_rustls::TlsStream<S>,
        remote: RemoteIdentity,
        signer: Option<Root>,
    ) -> TlsStream<S> {
        TlsStream { stream, remote, signer }
    }

    /// Returns the peer's identity.
    pub fn remote(&self) -> &RemoteIdentity {
        &self.remote
    }

    /// Returns the CA that the peer was verified against, or `None` for a client without a certificate. On a connection
    /// pinned to a fingerprint, this is the certificate that the server presented; a joining node stores it as
    /// `ca.crt`.
    pub fn authority(&self) -> Option<&Certificate> {
        self.signer.as_ref().map(|root| &root.certificate)
    }

    /// Fails once the CA that the peer was verified against is no longer trusted.
    fn check_trusted(&self) -> io::Result<()> {
        if self.signer.as_ref().is_none_or(Root::is_trusted) {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, "the peer's CA is no longer trusted after a CA rotation"))
    }

    /// Returns the underlying stream, for setting socket options.
    pub fn get_ref(&self) -> &S {
        self.stream.get_ref().0
    }

    /// Returns the underlying stream, for replacing it with a duplicate.
    pub fn socket_mut(&mut self) -> &mut S {
        self.stream.get_mut().0
    }

    /// Returns whether a manager has opened this incoming connection for Raft messages.
    pub fn is_for_raft(&self) -> bool {
        let tokio_rustls::TlsStream::Server(stream) = &self.stream else { return false };
        stream.get_ref().1.server_name() == Some(SERVER_NAME)
            && matches!(self.remote, RemoteIdentity::Node { is_worker: false, .. })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for TlsStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.check_trusted()?;
        Pin::new(&mut self.get_mut().stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TlsStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.check_trusted()?;
        Pin::new(&mut self.get_mut().stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_trusted()?;
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }
}
