//! Batches reads from a socket on which Docker sends a flood of short messages, each in a separate write.
//!
//! Waking up for each message costs the reader and Docker more than the messages themselves. During a flood, the socket
//! is therefore deregistered from the reactor and drained once per millisecond.

use std::io::{self, ErrorKind, Read};
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep};

/// The buffer size for each container whose log is being streamed.
const READ_BYTES: usize = 8 << 10;
/// The timer rounds this up to the next millisecond.
const BATCH_DELAY: Duration = Duration::from_micros(1);

/// The message rate in one period determines the read mode for the next.
const SAMPLE_PERIOD: Duration = Duration::from_millis(10);
/// The approximate kernel overhead per message in the socket buffer, in bytes.
const MESSAGE_COST: usize = 600;
/// Below this rate, a delay batches only a few short lines.
const MIN_COST_PER_MS: usize = 4 << 10;
/// Half of the socket buffer. Above this rate, reads are not delayed: the buffer could fill up and block Docker, and
/// the measured rate would then be too low.
const MAX_COST_PER_MS: usize = 104 << 10;

pub(super) struct PacedSocket {
    /// `None` if switching between the two modes failed.
    socket: Option<Socket>,
    fill_rate: FillRate,
}

enum Socket {
    /// Registered with the reactor: every write by Docker wakes a thread, even while nothing reads.
    Registered(UnixStream),
    Deregistered(std::os::unix::net::UnixStream),
}

impl PacedSocket {
    pub(super) fn new(socket: UnixStream) -> PacedSocket {
        PacedSocket { socket: Some(Socket::Registered(socket)), fill_rate: FillRate::new(Instant::now()) }
    }

    /// Counts one message. The caller reports each, because only it knows the message boundaries.
    pub(super) fn count_message(&mut self, bytes: usize) {
        self.fill_rate.count_message(bytes);
    }

    /// Appends to the buffer and returns the number of bytes read, or 0 at EOF.
    pub(super) async fn read(&mut self, buffer: &mut BytesMut) -> io::Result<usize> {
        buffer.reserve(READ_BYTES);
        loop {
            match self.socket_for_rate()? {
                Socket::Registered(socket) => return socket.read_buf(buffer).await,
                Socket::Deregistered(socket) => {
                    // Yield, because a socket that is never empty would starve other tasks.
                    tokio::task::coop::consume_budget().await;
                    match read_into(buffer, socket) {
                        Err(error) if error.kind() == ErrorKind::WouldBlock => sleep(BATCH_DELAY).await,
                        read => return read,
                    }
                }
            }
        }
    }

    fn socket_for_rate(&mut self) -> io::Result<&mut Socket> {
        let is_batching = self.fill_rate.should_batch(Instant::now());
        let socket = match self.socket.take().ok_or(ErrorKind::NotConnected)? {
            Socket::Registered(socket) if is_batching => Socket::Deregistered(socket.into_std()?),
            Socket::Deregistered(socket) if !is_batching => Socket::Registered(UnixStream::from_std(socket)?),
            unchanged => unchanged,
        };
        Ok(self.socket.insert(socket))
    }
}

fn read_into(buffer: &mut BytesMut, socket: &mut impl Read) -> io::Result<usize> {
    let mut bytes = [0; READ_BYTES];
    let count = socket.read(&mut bytes)?;
    buffer.extend_from_slice(bytes.split_at(count).0);
    Ok(count)
}

/// Measures how fast the socket fills. Does no I/O.
struct FillRate {
    period_start: Instant,
    cost: usize,
    /// The rate in the last complete period.
    cost_per_ms: usize,
}

impl FillRate {
    fn new(now: Instant) -> FillRate {
        FillRate { period_start: now, cost: 0, cost_per_ms: 0 }
    }

    fn count_message(&mut self, bytes: usize) {
        self.cost = self.cost.saturating_add(bytes + MESSAGE_COST);
    }

    fn should_batch(&mut self, now: Instant) -> bool {
        let elapsed = now.duration_since(self.period_start);
        if elapsed >= SAMPLE_PERIOD {
            *self = FillRate { period_start: now, cost: 0, cost_per_ms: self.cost / elapsed.as_millis() as usize };
        }
        (MIN_COST_PER_MS..=MAX_COST_PER_MS).contains(&self.cost_per_ms)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[test]
    fn only_a_flood_that_fits_the_socket_buffer_is_batched() {
        let mut now = Instant::now();
        let mut fill_rate = FillRate::new(now);
        let periods = [
            (20, 100, false),
            (1000, 100, true),
            (0, 100, false),
            (2600, 100, false),
            (120, 16_000, false),
            (50, 16_000, true),
        ];
        for (messages, bytes, is_batching) in periods {
            (0..messages).for_each(|_| fill_rate.count_message(bytes));
            now += SAMPLE_PERIOD;
            assert_eq!(fill_rate.should_batch(now), is_batching, "{messages} of {bytes} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_socket_is_watched_again_after_a_flood_and_returns_all_bytes_and_eof() {
        let (mut engine, own) = UnixStream::pair().unwrap();
        let (mut socket, mut buffer) = (PacedSocket::new(own), BytesMut::from("a"));
        (0..1000).for_each(|_| socket.count_message(100));
        sleep(SAMPLE_PERIOD).await;
        for (silence, is_watched) in [(SAMPLE_PERIOD / 2, false), (SAMPLE_PERIOD * 2, true)] {
            assert!(tokio::time::timeout(silence, socket.read(&mut buffer)).await.is_err());
            assert_eq!(matches!(socket.socket, Some(Socket::Registered(_))), is_watched);
            let (read, written) = tokio::join!(socket.read(&mut buffer), engine.write_all(b"bc"));
            assert_eq!((read.unwrap(), written.unwrap()), (2, ()));
        }
        drop(engine);
        assert_eq!((socket.read(&mut buffer).await.unwrap(), &buffer[..]), (0, &b"abcbc"[..]));
    }
}
