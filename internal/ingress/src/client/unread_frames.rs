//! Counts the HTTP/2 DATA frames that no replica has taken yet, and reserves memory for them.
//!
//! The windows of a connection are wide, so that an upload is fast over a long way. They are no limit for memory: each upload has
//! reserved only [`UPLOAD_BYTES`]. A connection that has more waiting borrows from a pool of the node, and is not read while the pool
//! has no room.
//!
//! The HTTP/2 library hands out each frame as a part of the buffer that it was read into. So one waiting byte keeps a whole buffer in
//! memory, even if the rest of it was used long ago.

use std::future::Future as _;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use tokio::time::Sleep;

use crate::client::ClientConnection;
use crate::client::admission::Budget;
use crate::limits::UPLOAD_BYTES;

/// Size of a buffer of the HTTP/2 library.
const BUFFER: usize = 8 * 1024;

/// Memory is reserved and borrowed in such steps, so that ordinary uploads rarely touch the budgets.
const STEP: usize = 64 * BUFFER;

/// Uploads of one connection whose own reservations count towards what may wait.
const COUNTED_UPLOADS: usize = 16;

/// Time without a new frame after which every upload has seen the frames that are meant for it.
const SETTLED: Duration = Duration::from_millis(100);

/// Frames that wait on one connection.
#[derive(Default)]
pub(crate) struct UnreadFrames {
    counts: Mutex<Counts>,
    /// The connection's share of the pool.
    share: Budget,
}

#[derive(Default)]
struct Counts {
    waiting: Frames,
    /// Request bodies that are being read.
    uploads: usize,
    /// Those of them that wait for the client.
    starved: usize,
    /// Bytes of the client's memory, for the buffers of the frames.
    reserved: usize,
    /// Bytes of the pool.
    borrowed: usize,
    /// The task of the connection, while the pool has no room.
    paused: Option<Waker>,
}

/// A number of frames, and the size of their payloads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Frames {
    count: usize,
    bytes: usize,
}

impl Counts {
    fn needs_pool(&self) -> bool {
        self.waiting.bytes > self.uploads.clamp(1, COUNTED_UPLOADS) * UPLOAD_BYTES
    }

    /// The memory that the waiting frames hold at most.
    fn held(&self) -> usize {
        self.waiting.bytes + self.waiting.count * BUFFER
    }
}

impl UnreadFrames {
    fn counts(&self) -> MutexGuard<'_, Counts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn upload_begins(&self) {
        self.counts().uploads += 1;
    }

    /// Notes that an upload begins or ceases to wait for the client.
    pub(crate) fn set_starved(&self, starved: bool) {
        let mut counts = self.counts();
        counts.starved = if starved { counts.starved + 1 } else { counts.starved.saturating_sub(1) };
    }

    pub(crate) fn upload_ends(&self, client: &ClientConnection) {
        let mut counts = self.counts();
        counts.uploads = counts.uploads.saturating_sub(1);
        if counts.uploads == 0 {
            self.forget(client, &mut counts);
        }
    }

    /// Gives everything back when the connection ends.
    pub(crate) fn connection_ends(&self, client: &ClientConnection) {
        self.forget(client, &mut self.counts());
    }

    /// Counts no frame as waiting. The library throws away frames that arrive after their stream has ended; without this they would count
    /// for ever.
    fn forget(&self, client: &ClientConnection, counts: &mut Counts) {
        counts.waiting = Frames::default();
        if counts.reserved + counts.borrowed > 0 {
            client.give_back(std::mem::take(&mut counts.reserved));
            client.worker.shared.read_ahead.give_back(&self.share, std::mem::take(&mut counts.borrowed));
        }
        if let Some(task) = counts.paused.take() {
            task.wake();
        }
    }

    /// Notes that the body of a request has taken one frame.
    pub(crate) fn frame_taken(&self, client: &ClientConnection, bytes: usize) {
        let mut counts = self.counts();
        // The end of another upload may have set the counts to zero while this frame was waiting.
        counts.waiting.count = counts.waiting.count.saturating_sub(1);
        counts.waiting.bytes = if counts.waiting.count == 0 { 0 } else { counts.waiting.bytes.saturating_sub(bytes) };
        // One more step is kept than needed, so that small changes do not touch the budgets each time.
        if counts.reserved >= counts.waiting.count * BUFFER + 2 * STEP {
            counts.reserved -= STEP;
            client.give_back(STEP);
        }
        if counts.borrowed >= counts.held() + 2 * STEP {
            counts.borrowed -= STEP;
            client.worker.shared.read_ahead.give_back(&self.share, STEP);
        }
        if let Some(task) = counts.paused.take() {
            task.wake();
        }
    }

    /// Ready when the waiting frames are paid for, so that more may be read. An error ends the connection.
    fn poll_paid(&self, client: &ClientConnection, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let (shared, mut counts) = (&client.worker.shared, self.counts());
        let most = (shared.limits.read_ahead, shared.limits.read_ahead_per_connection);
        while counts.needs_pool() && counts.borrowed < counts.held() {
            if !shared.read_ahead.take(&self.share, STEP, most) {
                counts.paused = Some(cx.waker().clone());
                return Poll::Pending;
            }
            counts.borrowed += STEP;
        }
        while counts.reserved + counts.borrowed < counts.waiting.count * BUFFER {
            if !client.reserve(STEP) {
                return Poll::Ready(Err(io::Error::other("the client sends small frames faster than they are read")));
            }
            counts.reserved += STEP;
        }
        Poll::Ready(Ok(()))
    }
}

/// Reads the heads of the frames that a client sends.
pub(crate) struct FrameReader {
    client: Arc<ClientConnection>,
    heads: Heads,
    /// Runs from the last frame on, for as long as the connection uses the pool.
    settling: Option<Pin<Box<Sleep>>>,
}

impl FrameReader {
    pub(crate) fn new(client: Arc<ClientConnection>) -> Self {
        FrameReader { client, heads: Heads::default(), settling: None }
    }

    /// Ready when more may be read. An error ends the connection.
    pub(crate) fn poll_room(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let unread = &self.client.unread;
        while let Some(timer) = &mut self.settling
            && timer.as_mut().poll(cx).is_ready()
        {
            let mut counts = unread.counts();
            if counts.starved == counts.uploads {
                unread.forget(&self.client, &mut counts);
                self.settling = None;
            } else {
                timer.as_mut().reset(tokio::time::Instant::now() + SETTLED);
            }
        }
        unread.poll_paid(&self.client, cx)
    }

    /// Counts the frames that begin in these bytes.
    pub(crate) fn read(&mut self, bytes: &[u8]) {
        let frames = self.heads.data_frames(bytes);
        if frames.count == 0 {
            return;
        }
        let mut counts = self.client.unread.counts();
        counts.waiting.count += frames.count;
        counts.waiting.bytes += frames.bytes;
        match &mut self.settling {
            Some(timer) => timer.as_mut().reset(tokio::time::Instant::now() + SETTLED),
            None if counts.needs_pool() => self.settling = Some(Box::pin(tokio::time::sleep(SETTLED))),
            None => {}
        }
    }
}

/// Finds frame heads in a stream of bytes (RFC 9113, 4.1).
#[derive(Default)]
struct Heads {
    /// The head that is being read; its first `filled` bytes have arrived.
    head: [u8; Heads::LENGTH],
    filled: usize,
    /// Bytes of the frame's payload that are still to come.
    payload: usize,
}

impl Heads {
    const LENGTH: usize = 9;
    const DATA: u8 = 0;

    /// The DATA frames with a payload whose heads end in these bytes.
    fn data_frames(&mut self, mut bytes: &[u8]) -> Frames {
        let mut found = Frames::default();
        loop {
            let skipped = self.payload.min(bytes.len());
            self.payload -= skipped;
            bytes = bytes.get(skipped..).unwrap_or_default();
            if bytes.is_empty() {
                return found;
            }
            let (Some(missing), length) = (self.head.get_mut(self.filled..), bytes.len()) else { return found };
            let copied = missing.len().min(length);
            for (place, byte) in missing.iter_mut().zip(bytes) {
                *place = *byte;
            }
            self.filled += copied;
            bytes = bytes.get(copied..).unwrap_or_default();
            if self.filled == Self::LENGTH {
                let [high, middle, low, kind, ..] = self.head;
                self.payload = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
                self.filled = 0;
                if kind == Self::DATA && self.payload > 0 {
                    found = Frames { count: found.count + 1, bytes: found.bytes + self.payload };
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Heads;

    fn frame(kind: u8, length: usize) -> Vec<u8> {
        let size = u32::try_from(length).unwrap().to_be_bytes();
        let mut frame = [&size[1..], &[kind, 0, 0, 0, 0, 1]].concat();
        // The payload looks like heads of DATA frames.
        frame.resize(Heads::LENGTH + length, 0);
        frame
    }

    #[test]
    fn data_frames_are_found_however_the_bytes_are_cut() {
        let bytes: Vec<u8> = [(4, 18), (0, 1), (0, 0), (1, 70_000), (0, 16_384), (8, 4), (0, 5)]
            .map(|(kind, length)| frame(kind, length))
            .concat();
        for cut in [1, 2, 8, 9, 10, 1000, bytes.len()] {
            let mut heads = Heads::default();
            let parts = bytes.chunks(cut).map(|part| heads.data_frames(part));
            let found = parts.fold((0, 0), |(count, bytes), part| (count + part.count, bytes + part.bytes));
            assert_eq!((found, heads.filled, heads.payload), ((3, 16_390), 0, 0), "cut every {cut} bytes");
        }
    }
}
