//! Relays a TCP connection to a replica, for published ports and `tls: passthrough`.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;

use super::UpstreamSet;
use super::connect::{self, ConnectError};
use crate::clock::Clock;
use crate::proxy_protocol::Addresses;
use crate::shared::Shared;
use crate::stats::RouteCounters;

/// Buffer size per connection and direction.
const BUFFER_BYTES: usize = 32 * 1024;

/// Connects the client to the first reachable replica, and relays until the connection closes.
pub(crate) async fn relay(
    shared: &Shared,
    upstreams: &UpstreamSet,
    client: impl AsyncRead + AsyncWrite + Unpin,
    addresses: &Addresses,
    counters: Option<&RouteCounters>,
) -> io::Result<()> {
    let mut tried = Vec::new();
    while let Some(in_flight) = upstreams.choose(rand::random(), shared.clock.now_ms(), &tried) {
        let upstream = in_flight.upstream();
        tried.push(upstream.key.address);
        match connect::tcp(&shared.limits, upstream, addresses).await {
            Ok(stream) => {
                return upstream
                    .new_lost_token()
                    .run_until_cancelled(copy_until_idle(shared, client, stream, counters))
                    .await
                    .unwrap_or(Ok(()));
            }
            Err(error) => {
                upstream.eject(shared.clock.now_ms(), shared.limits.ejection_period);
                // A mesh that is down drops packets. Ejection lets the other replicas go first.
                let is_dropped = matches!(error, ConnectError::Timeout(_)) && upstream.key.remote.is_some();
                if is_dropped && shared.expects_mesh_outage() {
                    tried.pop();
                }
            }
        }
    }
    Err(io::Error::other("no replica is reachable"))
}

/// Copies in both directions until both are closed, or until both have been idle too long. A half-close is propagated,
/// and the other direction stays open.
async fn copy_until_idle(
    shared: &Shared,
    client: impl AsyncRead + AsyncWrite + Unpin,
    upstream: TcpStream,
    counters: Option<&RouteCounters>,
) -> io::Result<()> {
    let clock = shared.clock;
    let idle_timeout = shared.limits.tcp_idle_timeout;
    let last_read = AtomicU64::new(clock.now_micros());
    let mut client = TimedStream {
        stream: client,
        bytes: counters.map(|route| &route.received_bytes),
        last_read: &last_read,
        clock,
    };
    let mut upstream =
        TimedStream { stream: upstream, bytes: counters.map(|route| &route.sent_bytes), last_read: &last_read, clock };
    let copied = copy_bidirectional_with_sizes(&mut client, &mut upstream, BUFFER_BYTES, BUFFER_BYTES);
    let idle = async {
        loop {
            let end = clock.instant(last_read.load(Relaxed)) + idle_timeout;
            if end <= std::time::Instant::now() {
                return;
            }
            tokio::time::sleep_until(end.into()).await;
        }
    };
    tokio::select! {
        copied = copied => copied.map(|_bytes| ()),
        () = idle => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// A stream that records the time of its last read.
struct TimedStream<'a, S> {
    stream: S,
    /// Counts the bytes that are read.
    bytes: Option<&'a AtomicU64>,
    last_read: &'a AtomicU64,
    clock: Clock,
}

impl<S: AsyncRead + Unpin> AsyncRead for TimedStream<'_, S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        if polled.is_ready() {
            if let Some(bytes) = self.bytes {
                bytes.fetch_add((buf.filled().len() - before) as u64, Relaxed);
            }
            self.last_read.store(self.clock.now_micros(), Relaxed);
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for TimedStream<'_, S> {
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
