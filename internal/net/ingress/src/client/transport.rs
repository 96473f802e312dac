//! Defines the streams beneath HTTP: a socket that bytes can be pushed back into, optionally wrapped in TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use jaco_identity::WebStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::client::small_writes::SmallWrites;

/// A socket that first returns the bytes that were read ahead.
pub(crate) struct PushbackStream {
    socket: SmallWrites<TcpStream>,
    pushed_back: Bytes,
}

impl PushbackStream {
    pub(super) fn new(socket: TcpStream) -> Self {
        PushbackStream { socket: SmallWrites(socket), pushed_back: Bytes::new() }
    }

    pub(super) fn put_back(&mut self, bytes: &[u8]) {
        self.pushed_back = [bytes, &self.pushed_back].concat().into();
    }

    fn writer(&mut self) -> &mut SmallWrites<TcpStream> {
        &mut self.socket
    }
}

impl AsyncRead for PushbackStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.pushed_back.is_empty() {
            return Pin::new(&mut self.socket).poll_read(cx, buf);
        }
        let length = self.pushed_back.len().min(buf.remaining());
        buf.put_slice(&self.pushed_back.split_to(length));
        Poll::Ready(Ok(()))
    }
}

/// The stream that carries a client's HTTP traffic.
pub(crate) enum Transport {
    Plain(PushbackStream),
    Tls(Box<WebStream<PushbackStream>>),
}

impl Transport {
    fn writer(&mut self) -> &mut (dyn AsyncWrite + Unpin) {
        match self {
            Transport::Plain(stream) => stream,
            Transport::Tls(stream) => stream,
        }
    }
}

impl AsyncRead for Transport {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Transport::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Transport::Tls(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

/// Delegates all writes to the type's `writer()`.
macro_rules! delegate_writes {
    ($type:ty) => {
        impl AsyncWrite for $type {
            fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
                Pin::new(self.writer()).poll_write(cx, buf)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(self.writer()).poll_write_vectored(cx, bufs)
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(self.writer()).poll_flush(cx)
            }

            fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(self.writer()).poll_shutdown(cx)
            }
        }
    };
}

delegate_writes!(PushbackStream);
delegate_writes!(Transport);
