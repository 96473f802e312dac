//! Accepts connections on the control socket, up to a limit.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use jaco_client::Closable;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::caller::SocketClient;
use crate::connections::closing::closed_by;
use crate::connections::listening::{ACCEPT_RETRY_DELAY, Listening, is_out_of_descriptors};

/// The maximum number of over-limit connections that are kept open so that their calls can be rejected. Additional
/// connections wait in the listen backlog.
const MAX_EXCESS_CONNECTIONS: usize = 64;

/// Accepts connections until `stop`. Connections over the limit are accepted too, so that their calls can be rejected
/// with a reason.
pub(crate) fn listen(
    listener: UnixListener,
    limit: usize,
    stop: CancellationToken,
) -> Listening<Closable<ControlConnection>> {
    Listening::new(|connections, closed| accept(listener, limit, connections, stop, closed))
}

async fn accept(
    listener: UnixListener,
    limit: usize,
    connections: mpsc::Sender<Closable<ControlConnection>>,
    stop: CancellationToken,
    closed: CancellationToken,
) -> io::Result<()> {
    let served = Arc::new(Semaphore::new(limit));
    let excess = Arc::new(Semaphore::new(MAX_EXCESS_CONNECTIONS));
    loop {
        let next = async {
            let excess_permit = excess.clone().acquire_owned().await.map_err(io::Error::other)?;
            let (stream, _) = listener.accept().await?;
            let (permit, over_limit) = match served.clone().try_acquire_owned() {
                Ok(permit) => (permit, None),
                Err(_) => (excess_permit, Some(limit)),
            };
            Ok::<_, io::Error>(ControlConnection { stream, over_limit, _permit: permit })
        };
        let connection = tokio::select! {
            () = stop.cancelled() => return Ok(()),
            connection = next => connection,
        };
        match connection {
            Ok(connection) => {
                if connections.send(closed_by(connection, &closed)).await.is_err() {
                    return Ok(());
                }
            }
            Err(error) if is_out_of_descriptors(&error) => {
                tracing::warn!(%error, "cannot accept a control socket connection: out of file descriptors");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
            Err(error) => return Err(error),
        }
    }
}

/// A connection that counts against the limit until it is closed.
#[derive(Debug)]
pub(crate) struct ControlConnection {
    stream: UnixStream,
    over_limit: Option<usize>,
    _permit: OwnedSemaphorePermit,
}

impl Connected for ControlConnection {
    type ConnectInfo = SocketClient;

    fn connect_info(&self) -> SocketClient {
        SocketClient { has_credentials: self.stream.peer_cred().is_ok(), over_limit: self.over_limit }
    }
}

impl AsyncRead for ControlConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for ControlConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
