//! Coalesces the buffers of a small message into a single plain write.

use std::io::{self, IoSlice};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Up to this size, copying is cheaper than a vectored write.
const MAX_COALESCED_BYTES: usize = 2048;

/// A stream that coalesces small vectored writes.
pub(crate) struct SmallWrites<S>(pub(crate) S);

impl<S: AsyncRead + Unpin> AsyncRead for SmallWrites<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for SmallWrites<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let [only] = bufs {
            return Pin::new(&mut self.0).poll_write(cx, only);
        }
        if bufs.iter().map(|buf| buf.len()).sum::<usize>() > MAX_COALESCED_BYTES {
            return Pin::new(&mut self.0).poll_write_vectored(cx, bufs);
        }
        let mut space = [MaybeUninit::uninit(); MAX_COALESCED_BYTES];
        let mut copied = ReadBuf::uninit(&mut space);
        bufs.iter().for_each(|buf| copied.put_slice(buf));
        Pin::new(&mut self.0).poll_write(cx, copied.filled())
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records each write: the number of buffers, and their bytes.
    #[derive(Default)]
    struct Recorder(Vec<(usize, Vec<u8>)>);

    impl AsyncWrite for Recorder {
        fn poll_write(mut self: Pin<&mut Self>, _cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
            self.0.push((1, buf.to_vec()));
            Poll::Ready(Ok(buf.len()))
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            _cx: &mut Context<'_>,
            bufs: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            let joined: Vec<u8> = bufs.iter().flat_map(|buf| buf.iter().copied()).collect();
            let length = joined.len();
            self.0.push((bufs.len(), joined));
            Poll::Ready(Ok(length))
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[test]
    fn short_lists_are_one_write_and_long_ones_are_not_copied() {
        let head = [b'h'; 100];
        let rest = MAX_COALESCED_BYTES - head.len();
        for (body, buffers) in [(1, 1), (rest, 1), (rest + 1, 2)] {
            let body = vec![b'b'; body];
            let mut stream = SmallWrites(Recorder::default());
            let bufs = [IoSlice::new(&head), IoSlice::new(&body)];
            let mut cx = Context::from_waker(std::task::Waker::noop());
            let written = Pin::new(&mut stream).poll_write_vectored(&mut cx, &bufs);
            let joined = [&head[..], &body].concat();
            assert!(matches!(written, Poll::Ready(Ok(length)) if length == joined.len()));
            assert!(stream.0.0 == [(buffers, joined)]);
        }
    }
}
