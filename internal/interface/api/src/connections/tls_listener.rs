//! Accepts TLS connections, with limits on their number and a handshake timeout.
//!
//! Garbage input, slow clients and floods must cost no more than a closed connection.

use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use jaco_identity::{Acceptor, RemoteIdentity, TlsStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::connections::listening::{ACCEPT_RETRY_DELAY, Listening, is_out_of_descriptors};
use crate::connections::permits::{ConnectionPermit, ConnectionPermits, Holder, PermitLimits};
use crate::connections::usage::{ConnectionUsage, Timeouts};

/// The limits of one port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortLimits {
    /// The maximum number of concurrent connections, excluding nodes. A quarter is reserved for clients with a
    /// certificate.
    pub connections: usize,
    /// The maximum number of connections without a certificate per address (per /64 for IPv6).
    pub per_address: usize,
    /// The maximum number of connections per node, or per operator with a client certificate.
    pub per_identity: usize,
    /// The maximum number of concurrent handshakes, at most half of them from one address. An additional handshake
    /// evicts the oldest, because a legitimate client completes its handshake quickly.
    pub handshakes: usize,
    /// The time after which a connection is closed if it has made no authenticated call.
    pub auth_timeout: Duration,
    /// The idle timeout, measured from the last call.
    pub idle_timeout: Duration,
}

impl Default for PortLimits {
    fn default() -> Self {
        PortLimits {
            connections: 2048,
            per_address: 512,
            per_identity: 64,
            handshakes: 512,
            auth_timeout: Duration::from_secs(15),
            idle_timeout: Duration::from_secs(300),
        }
    }
}

impl PortLimits {
    fn permits(&self) -> PermitLimits {
        PermitLimits {
            total: self.connections,
            uncertified: self.connections - self.connections / 4,
            per_address: self.per_address,
            per_identity: self.per_identity,
        }
    }

    /// Returns the limits for connections that are still in their handshake, none of which has presented a certificate
    /// yet.
    fn handshake_permits(&self) -> PermitLimits {
        let half = self.handshakes.div_ceil(2);
        PermitLimits { total: self.handshakes, uncertified: self.handshakes, per_address: half, per_identity: 0 }
    }
}

/// The peer of a TLS connection, as handlers see it.
#[derive(Clone)]
pub(crate) struct TlsClient {
    /// The identity in the client certificate, if one was presented.
    pub(crate) identity: Arc<RemoteIdentity>,
    /// The client's IP address.
    pub(crate) address: IpAddr,
    /// Counts the connection's calls. `None` in tests that have no connection.
    pub(crate) usage: Option<Arc<ConnectionUsage>>,
}

/// The state needed to set up a new connection on a port.
#[derive(Clone)]
struct ConnectionSetup {
    acceptor: Acceptor,
    limits: PortLimits,
    permits: ConnectionPermits,
    connections: mpsc::Sender<TlsConnection>,
    /// Closes every connection.
    closed: CancellationToken,
}

/// Accepts connections until `stop`, and yields those whose handshake succeeded. Unfinished handshakes are dropped on
/// shutdown. Each connection must close when it loses its permit.
pub(crate) fn listen(
    listener: TcpListener,
    acceptor: Acceptor,
    limits: PortLimits,
    stop: CancellationToken,
) -> Listening<TlsConnection> {
    let permits = ConnectionPermits::new(limits.permits());
    Listening::new(|connections, closed| {
        accept(listener, ConnectionSetup { acceptor, limits, permits, connections, closed }, stop)
    })
}

async fn accept(listener: TcpListener, setup: ConnectionSetup, stop: CancellationToken) -> io::Result<()> {
    let handshakes = ConnectionPermits::new(setup.limits.handshake_permits());
    let mut in_progress = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            Some(_ended) = in_progress.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, from)) => {
                let holder = Holder::of(&RemoteIdentity::None, from.ip());
                if let Some(handshake) = handshakes.take(holder, &setup.closed) {
                    in_progress.spawn(setup.clone().establish(stream, from.ip(), handshake));
                }
            }
            Err(error) if is_out_of_descriptors(&error) => {
                tracing::warn!(%error, "cannot accept a connection: out of file descriptors");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
            // The client closed the connection before it was accepted.
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => return Err(error),
        }
    }
}

impl ConnectionSetup {
    /// Performs the TLS handshake and takes a permit for the connection.
    async fn establish(self, stream: TcpStream, address: IpAddr, handshake: ConnectionPermit) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%address, %error, "connection closed before the TLS handshake");
            return;
        }
        let accepted = tokio::select! {
            accepted = self.acceptor.accept(stream) => accepted,
            () = handshake.close_token.cancelled() => {
                tracing::debug!(%address, "too many concurrent TLS handshakes; aborted the oldest");
                return;
            }
        };
        drop(handshake);
        let stream = match accepted {
            Ok(stream) => stream,
            Err(error) => {
                tracing::debug!(%address, %error, "TLS handshake failed");
                return;
            }
        };
        let identity = Arc::new(stream.remote().clone());
        let Some(permit) = self.permits.take(Holder::of(&identity, address), &self.closed) else {
            tracing::debug!(%address, "closed a connection that exceeded the connection limit");
            return;
        };
        let timeouts = Timeouts { unauthenticated: self.limits.auth_timeout, idle: self.limits.idle_timeout };
        let usage = Arc::new(ConnectionUsage::new(permit, timeouts));
        let client = TlsClient { identity, address, usage: Some(usage.clone()) };
        // Fails when the server has stopped, and the connection is then closed.
        let _ = self.connections.send(TlsConnection { stream, client, usage }).await;
    }
}

/// A connection that has completed its handshake. It holds its permit until it is closed.
pub(crate) struct TlsConnection {
    stream: TlsStream<TcpStream>,
    client: TlsClient,
    pub(crate) usage: Arc<ConnectionUsage>,
}

impl TlsConnection {
    pub(crate) fn is_for_raft(&self) -> bool {
        self.stream.is_for_raft()
    }

    /// Registers the socket with the calling runtime, so that it no longer waits for the one that accepted it.
    pub(crate) fn move_to_current_runtime(mut self) -> io::Result<Self> {
        let socket = self.stream.socket_mut();
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(self)
    }
}

impl Connected for TlsConnection {
    type ConnectInfo = TlsClient;

    fn connect_info(&self) -> TlsClient {
        self.client.clone()
    }
}

impl AsyncRead for TlsConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for TlsConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
