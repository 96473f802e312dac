//! Allows an upstream's response to be read even if the upstream has stopped reading the request.
//!
//! An application that rejects an upload responds and closes the connection immediately. The next write then fails, and
//! the HTTP library would abort without reading the response that has already arrived.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream that reports a write error only after it has been read to the end.
pub(super) struct EarlyResponseStream<S> {
    stream: S,
    write_failed: bool,
    is_eof: bool,
}

impl<S: Unpin> EarlyResponseStream<S> {
    pub(super) fn new(stream: S) -> Self {
        EarlyResponseStream { stream, write_failed: false, is_eof: false }
    }

    fn write<T>(&mut self, write: impl FnOnce(Pin<&mut S>) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match ready!(write(Pin::new(&mut self.stream))) {
            // Reaching the end of the stream wakes this task, because the same task reads and writes.
            Err(_) if !self.is_eof => {
                self.write_failed = true;
                Poll::Pending
            }
            result => Poll::Ready(result),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EarlyResponseStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let result = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        if buf.filled().len() == before && !self.is_eof {
            self.is_eof = true;
            if self.write_failed {
                cx.waker().wake_by_ref();
            }
        }
        Poll::Ready(result)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EarlyResponseStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.write(|stream| stream.poll_write(cx, buf))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write(|stream| stream.poll_flush(cx))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
