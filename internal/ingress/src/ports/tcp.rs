//! Serves a published TCP port: each connection goes to the less loaded of two replicas, or to another one if that cannot be reached.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, copy_bidirectional_with_sizes};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::port::Port;
use crate::clock::Clock;
use crate::listen::prepare;
use crate::upstream::InFlightGuard;

/// Pause after the system had no descriptor or memory for a new connection.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Bytes held per connection and direction.
const BUFFER_BYTES: usize = 32 * 1024;

pub(super) async fn serve(port: Port, listener: Arc<TcpListener>) {
    let mut connections: JoinSet<()> = JoinSet::new();
    loop {
        let full = connections.len() >= port.shared.limits.tcp_connections;
        tokio::select! {
            // Polled first: after the listener was closed, every `accept` fails.
            biased;
            () = port.closed.cancelled() => break,
            Some(_ended) = connections.join_next() => {}
            accepted = listener.accept(), if !full => match accepted {
                Ok((stream, client)) => admit(&port, stream, client, &mut connections),
                Err(error) => {
                    tracing::debug!(port = port.key.1, %error, "a published port cannot accept");
                    tokio::time::sleep(ACCEPT_BACKOFF).await;
                }
            },
        }
    }
    drop(listener);
    // Connections that are still open after that end when the set is dropped.
    let finished = async { while connections.join_next().await.is_some() {} };
    let _in_time = timeout(port.shared.limits.port_linger, finished).await;
}

fn admit(port: &Port, stream: TcpStream, client: SocketAddr, connections: &mut JoinSet<()>) {
    let Some(counted) = port.shares.clients.enter(client.ip()) else {
        tracing::debug!(port = port.key.1, %client, "a client has too many connections through published ports");
        return;
    };
    let port = port.clone();
    connections.spawn(async move {
        forward(&port, stream).await;
        drop(counted);
    });
}

async fn forward(port: &Port, client: TcpStream) {
    let Some((upstream, in_flight)) = connect(port).await else {
        tracing::debug!(port = port.key.1, "no replica of a published port can be reached");
        return;
    };
    let ended = match prepare(&client).and_then(|()| prepare(&upstream)) {
        Ok(()) => in_flight.upstream().lost.run_until_cancelled(join(port, client, upstream)).await.unwrap_or(Ok(())),
        Err(error) => Err(error),
    };
    if let Err(error) = ended {
        tracing::debug!(port = port.key.1, %error, "connection through a published port ended");
    }
}

/// Copies in both directions until both have ended, or until both have been silent for too long. When one side closes its direction,
/// the close is passed on, and the other direction goes on.
async fn join(port: &Port, client: TcpStream, upstream: TcpStream) -> io::Result<()> {
    let (clock, limit) = (port.shared.clock, port.shared.limits.tcp_idle);
    let last_read = AtomicU64::new(clock.now_micros());
    let mut client = TimedStream { stream: client, last_read: &last_read, clock };
    let mut upstream = TimedStream { stream: upstream, last_read: &last_read, clock };
    let copied = copy_bidirectional_with_sizes(&mut client, &mut upstream, BUFFER_BYTES, BUFFER_BYTES);
    let silent = async {
        loop {
            let end = clock.instant(last_read.load(Relaxed)) + limit;
            if end <= std::time::Instant::now() {
                return;
            }
            tokio::time::sleep_until(end.into()).await;
        }
    };
    tokio::select! {
        copied = copied => copied.map(|_bytes| ()),
        () = silent => Err(io::ErrorKind::TimedOut.into()),
    }
}

/// A stream that records the time of its last read.
struct TimedStream<'a> {
    stream: TcpStream,
    last_read: &'a AtomicU64,
    clock: Clock,
}

impl AsyncRead for TimedStream<'_> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buf);
        if polled.is_ready() {
            self.last_read.store(self.clock.now_micros(), Relaxed);
        }
        polled
    }
}

impl AsyncWrite for TimedStream<'_> {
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

async fn connect(port: &Port) -> Option<(TcpStream, InFlightGuard)> {
    let set = port.shared.table.load().ports.get(&port.key).cloned()?;
    let mut tried = Vec::new();
    while let Some(in_flight) = set.choose(rand::random(), port.shared.clock.now_ms(), &tried) {
        let upstream = in_flight.upstream();
        tried.push(upstream.key.address);
        match timeout(port.shared.limits.connect_timeout, TcpStream::connect(upstream.key.address)).await {
            Ok(Ok(stream)) => return Some((stream, in_flight)),
            Ok(Err(_)) | Err(_) => upstream.eject(port.shared.clock.now_ms(), port.shared.limits.eject_for),
        }
    }
    None
}
