//! Opens connections to upstreams.

use std::future::{Future as _, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};

use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::early_response::EarlyResponseStream;
use super::executor::TrackedExecutor;
use super::http2_pool::{Http2Connection, Window};
use super::lock;
use crate::limits::Limits;
use crate::listen;
use crate::proxy_protocol::Addresses;
use crate::routes::table::UpstreamProtocol;
use crate::upstream::{Http1Connection, Upstream};
use crate::worker::Worker;

/// Bytes that an upstream may send on one HTTP/2 connection before clients read them. Many clients share the
/// connection, and with a small window, slow clients would block the others. Each response is limited by its own stream
/// window.
const HTTP2_WINDOW: u32 = (1 << 31) - 1;

/// Why a connection could not be established.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    /// The connection was refused, the host is unreachable, or a similar error occurred.
    #[error("cannot connect")]
    Io(#[from] io::Error),
    /// The upstream host did not respond in time.
    #[error("connection timed out")]
    Timeout(#[from] tokio::time::error::Elapsed),
    /// The upstream accepted the connection, but does not speak HTTP.
    #[error("the HTTP handshake failed")]
    Handshake(#[from] hyper::Error),
}

/// Connects to an upstream, and sends the client's `addresses` if the upstream expects the PROXY protocol.
pub(crate) async fn tcp(
    limits: &Limits,
    upstream: &Upstream,
    addresses: &Addresses,
) -> Result<TcpStream, ConnectError> {
    let mut stream = timeout(limits.connect_timeout, TcpStream::connect(upstream.key.address)).await??;
    listen::set_socket_options(&stream)?;
    if upstream.key.protocol == UpstreamProtocol::ProxyV2 {
        stream.write_all(&addresses.header()).await?;
    }
    Ok(stream)
}

/// Opens an HTTP/1 connection, over TLS if `server_name` is set.
pub(crate) async fn http1(
    worker: &Arc<Worker>,
    upstream: &Upstream,
    addresses: &Addresses,
    server_name: Option<&str>,
) -> Result<Http1Connection, ConnectError> {
    let limits = &worker.shared.limits;
    let stream = EarlyResponseStream::new(tcp(limits, upstream, addresses).await?);
    let Some(name) = server_name else { return http1_over(worker, upstream, stream).await };
    let connector = worker.shared.container_tls()?;
    let stream = timeout(limits.connect_timeout, Box::pin(connector.connect(name, stream))).await??;
    Ok(Http1Connection { server_name: Some(name.into()), ..Box::pin(http1_over(worker, upstream, stream)).await? })
}

async fn http1_over(
    worker: &Worker,
    upstream: &Upstream,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<Http1Connection, ConnectError> {
    let chunk_bytes = worker.shared.limits.chunk_bytes;
    let stream = TokioIo::new(stream);
    // Vectored writes would save a copy of uploaded bodies, but make every request without a body slower.
    let (sender, connection) = http1::Builder::new().max_buf_size(chunk_bytes).writev(false).handshake(stream).await?;
    let (address, lost) = (upstream.key.address, upstream.new_lost_token());
    let task = worker.upstreams.spawn(async move {
        if let Some(Err(error)) = lost.run_until_cancelled(connection.with_upgrades()).await {
            tracing::debug!(%address, %error, "upstream connection closed");
        }
    });
    Ok(Http1Connection { sender, task: AbortOnDropHandle::new(task), server_name: None })
}

pub(crate) async fn http2(
    worker: &Arc<Worker>,
    upstream: &Upstream,
    addresses: &Addresses,
    window: Window,
) -> Result<Http2Connection, ConnectError> {
    let limits = &worker.shared.limits;
    let stream_window = match window {
        Window::Narrow => limits.chunk_bytes,
        Window::Wide => limits.remote_response_bytes,
    };
    let stream = tcp(limits, upstream, addresses).await?;
    let executor = TrackedExecutor(worker.upstreams.clone());
    let (sender, connection) = http2::Builder::new(executor)
        .timer(TokioTimer::new())
        // Applies until the upstream announces its own limit.
        .initial_max_send_streams(1)
        .initial_stream_window_size(u32::try_from(stream_window).unwrap_or(HTTP2_WINDOW))
        .initial_connection_window_size(HTTP2_WINDOW)
        .max_send_buf_size(limits.chunk_bytes)
        .handshake(TokioIo::new(stream))
        .await?;
    let (address, lost) = (upstream.key.address, upstream.new_lost_token());
    let driver = Arc::new(Mutex::new(connection));
    let shared = Http2Connection::new(sender, window, &driver);
    worker.upstreams.spawn(async move {
        let driven = poll_fn(|cx| Pin::new(&mut *lock(&driver)).poll(cx));
        if let Some(Err(error)) = lost.run_until_cancelled(driven).await {
            tracing::debug!(%address, %error, "upstream connection closed");
        }
    });
    upstream.put_http2(worker.index, &shared, limits.upstream_idle);
    Ok(shared)
}
