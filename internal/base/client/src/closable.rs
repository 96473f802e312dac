//! Wraps a client or server connection so that it can be closed while calls are in flight.
//!
//! The HTTP/2 library drives each connection in its own task and keeps it open until both sides have closed every
//! stream. If a user's terminal closes while a command is running, the caller's half stays open. Without this wrapper,
//! the command and its connection would leak.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

/// Returns whether a connection has been idle for too long. If not, it schedules a wakeup for the next check.
type IdleCheck = Box<dyn FnMut(&mut Context<'_>) -> bool + Send>;

/// A byte stream whose reads fail once its token is cancelled.
pub struct Closable<S> {
    inner: S,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// `None` if the connection has no idle timeout.
    is_idle: Option<IdleCheck>,
}

impl<S> Closable<S> {
    /// Wraps `inner` so that reads fail once `closed` is cancelled.
    pub fn new(inner: S, closed: CancellationToken) -> Self {
        Closable { inner, closed: Box::pin(closed.cancelled_owned()), is_idle: None }
    }

    /// Also closes the connection when `is_idle` returns true. It is called on every read, and must wake the task
    /// whenever its result may change.
    #[must_use]
    pub fn with_idle_check(self, is_idle: impl FnMut(&mut Context<'_>) -> bool + Send + 'static) -> Self {
        Closable { is_idle: Some(Box::new(is_idle)), ..self }
    }
}

impl<S: Connected> Connected for Closable<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.inner.connect_info()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Closable<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        // The HTTP/2 library always has a read pending, so cancellation wakes it here.
        if self.closed.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        if self.is_idle.as_mut().is_some_and(|is_idle| is_idle(cx)) {
            // Report EOF, as if the peer had closed the connection, so that the library shuts it down gracefully.
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Closable<S> {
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
