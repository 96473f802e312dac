//! Buffers an HTTP/2 request body until a replica reads it, packed tightly regardless of the frame sizes.
//!
//! The flow control window is released only for bytes that a replica has read, so the window also bounds the memory
//! use.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use h2::RecvStream;
use http_body::{Body, Frame, SizeHint};

/// Size of the chunks into which buffered bytes are packed. It equals one full frame.
const CHUNK_BYTES: usize = 16 * 1024;

/// The request's handle to the body. Dropping it discards the buffered data and any data that arrives later.
pub(crate) struct Http2Body {
    buffer: Arc<Mutex<BodyBuffer>>,
    /// Bytes that remain to be read, if the client declared a length.
    remaining: Option<u64>,
}

/// The connection's handle to the same body.
pub(super) struct BodyHandle(Weak<Mutex<BodyBuffer>>);

struct BodyBuffer {
    stream: RecvStream,
    buffered: ChunkQueue,
    /// Set when no more data will arrive. Holds the error if the client aborted.
    end: Option<Result<(), h2::Error>>,
    /// The task that reads the body.
    reader_waker: Waker,
    /// The connection's task, if it is waiting for the buffer to shrink.
    connection_waker: Option<Waker>,
}

fn lock(buffer: &Mutex<BodyBuffer>) -> MutexGuard<'_, BodyBuffer> {
    buffer.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Http2Body {
    pub(super) fn new(stream: RecvStream, length: Option<u64>) -> (Self, BodyHandle) {
        let buffered = ChunkQueue::default();
        let reader_waker = Waker::noop().clone();
        let buffer = BodyBuffer { stream, buffered, end: None, reader_waker, connection_waker: None };
        let buffer = Arc::new(Mutex::new(buffer));
        let handle = BodyHandle(Arc::downgrade(&buffer));
        (Http2Body { buffer, remaining: length }, handle)
    }
}

impl BodyHandle {
    /// Packs the frames that have arrived, and returns the number of buffered bytes, or `None` if the body was dropped.
    pub(super) fn collect(&self) -> Option<usize> {
        let buffer = self.0.upgrade()?;
        let mut buffer = lock(&buffer);
        buffer.collect();
        Some(buffer.buffered.bytes)
    }

    /// Wakes `task` when a chunk is read or the body is dropped.
    pub(super) fn wake_on_read(&self, task: &Waker) {
        if let Some(buffer) = self.0.upgrade() {
            lock(&buffer).connection_waker = Some(task.clone());
        }
    }
}

impl BodyBuffer {
    fn collect(&mut self) {
        // `h2` keeps one waker per stream. Always poll with the reader's waker, even when the connection task collects
        // the frames.
        let mut cx = Context::from_waker(&self.reader_waker);
        while self.end.is_none()
            && let Poll::Ready(next) = self.stream.poll_data(&mut cx)
        {
            match next {
                Some(Ok(data)) => self.buffered.push(&data),
                Some(Err(error)) => self.end = Some(Err(error)),
                None => self.end = Some(Ok(())),
            }
        }
    }

    /// Allows the client to send this many more bytes.
    fn release_window(&mut self, bytes: usize) {
        // This fails only if more bytes are released than have arrived.
        let _released = self.stream.flow_control().release_capacity(bytes);
        if let Some(connection_waker) = self.connection_waker.take() {
            connection_waker.wake();
        }
    }
}

impl Drop for BodyBuffer {
    fn drop(&mut self) {
        self.release_window(self.buffered.bytes);
    }
}

impl Body for Http2Body {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let body = self.get_mut();
        let mut buffer = lock(&body.buffer);
        buffer.reader_waker.clone_from(cx.waker());
        buffer.collect();
        if let Some(Err(error)) = buffer.end.take_if(|end| end.is_err()) {
            return Poll::Ready(Some(Err(error)));
        }
        if let Some(chunk) = buffer.buffered.pop() {
            buffer.release_window(chunk.len());
            body.remaining = body.remaining.map(|bytes| bytes.saturating_sub(chunk.len() as u64));
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        if buffer.end.is_none() {
            return Poll::Pending;
        }
        let trailers = ready!(buffer.stream.poll_trailers(cx))?;
        Poll::Ready(trailers.map(|fields| Ok(Frame::trailers(fields))))
    }

    fn is_end_stream(&self) -> bool {
        let buffer = lock(&self.buffer);
        buffer.buffered.bytes == 0 && !matches!(buffer.end, Some(Err(_))) && buffer.stream.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// A byte queue in which only the last chunk has spare capacity.
#[derive(Default)]
struct ChunkQueue {
    queue: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl ChunkQueue {
    fn push(&mut self, mut data: &[u8]) {
        self.bytes += data.len();
        if let Some(last) = self.queue.back_mut() {
            let (fits, rest) = data.split_at(data.len().min(last.capacity() - last.len()));
            last.extend_from_slice(fits);
            data = rest;
        }
        if !data.is_empty() {
            // A replica that keeps up reads each frame on its own, so the chunk needs no extra capacity.
            let capacity = if self.queue.is_empty() { data.len() } else { data.len().max(CHUNK_BYTES) };
            let mut chunk = Vec::with_capacity(capacity);
            chunk.extend_from_slice(data);
            self.queue.push_back(chunk);
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        let mut chunk = self.queue.pop_front()?;
        // The upstream connection's queue limit counts a chunk's length but not its spare capacity, so free that
        // capacity.
        chunk.shrink_to_fit();
        self.bytes -= chunk.len();
        Some(chunk.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{CHUNK_BYTES, ChunkQueue};

    proptest! {
        #[test]
        fn chunks_preserve_order_and_waste_less_than_one_chunk(sizes in prop::collection::vec(prop_oneof![0..9_usize, 0..=CHUNK_BYTES], 0..60)) {
            let (mut chunks, mut sent) = (ChunkQueue::default(), Vec::new());
            for (number, size) in (0_u8..).zip(sizes) {
                chunks.push(&vec![number; size]);
                sent.resize(sent.len() + size, number);
            }
            prop_assert_eq!(chunks.bytes, sent.len());
            prop_assert!(chunks.queue.iter().map(Vec::capacity).sum::<usize>() < sent.len() + CHUNK_BYTES);
            let taken: Vec<Vec<u8>> = std::iter::from_fn(|| chunks.pop()).map(Vec::from).collect();
            prop_assert!(taken.iter().all(|chunk| chunk.capacity() == chunk.len()));
            prop_assert_eq!(taken.concat(), sent);
        }
    }
}
