//! Opens connections to upstreams.

use std::io;
use std::sync::Arc;

use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::body::RequestBody;
use crate::limits::Limits;
use crate::listen;
use crate::proxy_protocol::Addresses;
use crate::routes::table::UpstreamProtocol;
use crate::upstream::{Http1Connection, Upstream};
use crate::worker::{TrackedExecutor, Worker};

/// Bytes that an upstream may send over one HTTP/2 connection before clients take them. Many clients share the connection, and with a
/// small window the slow ones would hold up the others. Each answer is limited by the window of its own stream.
const HTTP2_WINDOW: u32 = (1 << 31) - 1;

/// Why there is no connection.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    /// Refused, unreachable, …
    #[error("cannot connect")]
    Io(#[from] io::Error),
    /// The upstream's host did not answer in time.
    #[error("no connection in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    /// Connected, but it does not speak HTTP.
    #[error("the connection could not be set up")]
    Handshake(#[from] hyper::Error),
}

/// Connects, and names the client's `addresses` to an upstream that wants the PROXY protocol.
pub(crate) async fn tcp(
    limits: &Limits,
    upstream: &Upstream,
    addresses: &Addresses,
) -> Result<TcpStream, ConnectError> {
    let mut stream = timeout(limits.connect_timeout, TcpStream::connect(upstream.key.address)).await??;
    listen::prepare(&stream)?;
    if upstream.key.protocol == UpstreamProtocol::ProxyV2 {
        stream.write_all(&addresses.header()).await?;
    }
    Ok(stream)
}

pub(crate) async fn http1(
    worker: &Arc<Worker>,
    upstream: &Upstream,
    addresses: &Addresses,
) -> Result<Http1Connection, ConnectError> {
    let piece = worker.shared.limits.piece_bytes;
    let stream = TokioIo::new(tcp(&worker.shared.limits, upstream, addresses).await?);
    // Vectored writes would save a copy of uploaded bodies, but make every request without a body slower.
    let (sender, connection) = http1::Builder::new().max_buf_size(piece).writev(false).handshake(stream).await?;
    let (address, lost) = (upstream.key.address, upstream.lost.clone());
    let task = worker.upstreams.spawn(async move {
        if let Some(Err(error)) = lost.run_until_cancelled(connection.with_upgrades()).await {
            tracing::debug!(%address, %error, "connection to an upstream ended");
        }
    });
    Ok(Http1Connection { sender, task: AbortOnDropHandle::new(task) })
}

pub(crate) async fn http2(
    worker: &Arc<Worker>,
    upstream: &Upstream,
    addresses: &Addresses,
) -> Result<http2::SendRequest<RequestBody>, ConnectError> {
    let piece = worker.shared.limits.piece_bytes;
    let stream = tcp(&worker.shared.limits, upstream, addresses).await?;
    let executor = TrackedExecutor(worker.upstreams.clone());
    let (sender, connection) = http2::Builder::new(executor)
        .timer(TokioTimer::new())
        .initial_stream_window_size(u32::try_from(piece).unwrap_or(HTTP2_WINDOW))
        .initial_connection_window_size(HTTP2_WINDOW)
        .max_send_buf_size(piece)
        .handshake(TokioIo::new(stream))
        .await?;
    let (address, lost) = (upstream.key.address, upstream.lost.clone());
    worker.upstreams.spawn(async move {
        if let Some(Err(error)) = lost.run_until_cancelled(connection).await {
            tracing::debug!(%address, %error, "connection to an upstream ended");
        }
    });
    upstream.share_http2(worker.index, sender.clone());
    Ok(sender)
}
