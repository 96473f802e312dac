//! Closes connections when their server ends, and when they are idle.
//!
//! The HTTP/2 library serves each connection in a task of its own, which outlives the server: it would go on with parts of the daemon that
//! have been replaced. And an idle connection would keep its permit for ever, as HTTP/2 has no deadline for it.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use crate::connections::usage::ConnectionUse;

/// A connection that breaks when its server cancels it, and ends when it is idle.
pub(crate) struct ClosingConnection<S> {
    inner: S,
    /// `None` once it was cancelled.
    end: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    /// Absent where a connection may be idle for any time.
    usage: Option<IdleCheck>,
}

/// Checks from time to time whether a connection is in use.
struct IdleCheck {
    usage: Arc<ConnectionUse>,
    next: Pin<Box<Sleep>>,
}

impl IdleCheck {
    /// Whether the connection must be closed. Otherwise the task is woken for the next check.
    fn is_over(&mut self, cx: &mut Context<'_>) -> bool {
        while self.next.as_mut().poll(cx).is_ready() {
            match self.usage.next_check(Instant::now()) {
                Some(next) => self.next.as_mut().reset(next),
                None => return true,
            }
        }
        false
    }
}

impl<S> ClosingConnection<S> {
    /// Breaks when `end` is cancelled.
    pub(crate) fn new(inner: S, end: &CancellationToken) -> Self {
        // A child token has a lock of its own, so that connections do not contend for one.
        ClosingConnection { inner, end: Some(Box::pin(end.child_token().cancelled_owned())), usage: None }
    }

    /// The same connection, which also ends when it is idle.
    pub(crate) fn while_used(self, usage: Arc<ConnectionUse>) -> Self {
        ClosingConnection {
            usage: Some(IdleCheck { usage, next: Box::pin(tokio::time::sleep_until(Instant::now())) }),
            ..self
        }
    }
}

impl<S: Connected> Connected for ClosingConnection<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ClosingConnection<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // The server always has a read under way, so it learns of the end here.
        if self.end.as_mut().is_some_and(|end| end.as_mut().poll(cx).is_ready()) {
            self.end = None;
        }
        if self.end.is_none() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if self.usage.as_mut().is_some_and(|check| check.is_over(cx)) {
            // An end of file, as if the peer had closed the connection: the server then closes it in an orderly way.
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ClosingConnection<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;
    use crate::connections::permits::{ConnectionPermits, Holder, PermitLimits};
    use crate::connections::usage::Timeouts;

    fn usage() -> Arc<ConnectionUse> {
        let permits = ConnectionPermits::new(PermitLimits { all: 1, uncertified: 1, per_address: 1, per_identity: 1 });
        let permit = permits.take(Holder::Address([192, 0, 2, 1].into()), &CancellationToken::new()).unwrap();
        let timeouts = Timeouts { unidentified: Duration::from_secs(15), idle: Duration::from_secs(300) };
        Arc::new(ConnectionUse::new(permit, timeouts))
    }

    /// Seconds until the server reads the end of the connection.
    async fn time_to_end(stream: &mut ClosingConnection<tokio::io::DuplexStream>) -> u64 {
        let begin = Instant::now();
        assert_eq!(stream.read(&mut [0; 8]).await.unwrap(), 0);
        begin.elapsed().as_secs()
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_calls_is_closed_even_if_bytes_arrive() {
        let (mut peer, stream) = tokio::io::duplex(64);
        let mut stream = ClosingConnection::new(stream, &CancellationToken::new()).while_used(usage());
        peer.write_all(b"ping").await.unwrap();
        stream.read_exact(&mut [0; 4]).await.unwrap();
        assert_eq!(time_to_end(&mut stream).await, 15);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_kept_for_a_while_after_the_last_call_of_an_operator() {
        let (_peer, stream) = tokio::io::duplex(64);
        let usage = usage();
        let mut stream = ClosingConnection::new(stream, &CancellationToken::new()).while_used(usage.clone());
        let call =
            usage.begin_call(Some(Holder::Operator("eve".into())), 0).map_err(|error| error.to_string()).unwrap();
        let ended = tokio::time::timeout(Duration::from_secs(3600), time_to_end(&mut stream)).await;
        assert!(ended.is_err(), "closed under a call after {ended:?} s");
        drop(call);
        assert_eq!(time_to_end(&mut stream).await, 300);
    }
}
