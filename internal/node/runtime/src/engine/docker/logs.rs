//! Reads a container's log over a dedicated connection, one stored message at a time.
//!
//! The Docker client library is unsuitable: it buffers TTY output in memory until a newline arrives, which a progress
//! bar never prints.

use bytes::{Buf, BytesMut};
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use super::exec::{FRAME_HEADER_BYTES, send};
use super::paced::PacedSocket;
use super::{DockerEngine, SHORT_TIMEOUT};
use crate::engine::{EngineError, EngineLogs, LogOptions, MAX_LOG_MESSAGE_BYTES, OutputChunk, OutputStream};

/// Far larger than any message that a logging driver stores.
const MAX_FRAME_BYTES: usize = 1 << 20;
const MAX_TIMESTAMP_BYTES: usize = 40;

impl EngineLogs for DockerEngine {
    fn logs<'a>(
        &'a self,
        container: &'a str,
        options: LogOptions,
    ) -> BoxStream<'static, Result<OutputChunk, EngineError>> {
        let Some(docker) = self.cached_client() else {
            let error =
                EngineError::Unreachable { socket: self.socket.clone(), reason: "not connected yet".to_owned() };
            return stream::iter([Err(error)]).boxed();
        };
        read(self.socket.clone(), &docker.client_version().to_string(), container, options)
    }
}

fn read(
    socket: String,
    api: &str,
    container: &str,
    options: LogOptions,
) -> BoxStream<'static, Result<OutputChunk, EngineError>> {
    let LogOptions { follow, since, tail } = options;
    let since = since.unwrap_or(0);
    let tail = tail.map_or_else(|| "all".to_owned(), |tail| tail.to_string());
    let container = String::from_iter(container.chars().filter(|c| c.is_ascii_alphanumeric() || "_.-".contains(*c)));
    // With HTTP/1.0, the body is not chunked and ends when the connection closes.
    let request = format!(
        "GET /v{api}/containers/{container}/logs?stdout=1&stderr=1&timestamps=1&follow={follow}&since={since}&tail={tail} HTTP/1.0\r\n\
         Host: docker\r\n\r\n"
    );
    let opened = async move {
        let sent = tokio::time::timeout(SHORT_TIMEOUT, send(&socket, &request)).await;
        let (connection, buffer) =
            sent.map_err(|_| EngineError::Timeout { operation: "logs".to_owned(), seconds: SHORT_TIMEOUT.as_secs() })??;
        let connection = PacedSocket::new(connection);
        let next = async |mut log: LogReader| Ok(log.next().await?.map(|chunk| (chunk, log)));
        Ok::<_, EngineError>(stream::try_unfold(LogReader { connection, buffer, has_frames: None, socket }, next))
    };
    stream::once(opened).try_flatten().boxed()
}

struct LogReader {
    connection: PacedSocket,
    buffer: BytesMut,
    /// Whether the log is framed, which a TTY log is not. `None` before the first byte.
    has_frames: Option<bool>,
    socket: String,
}

impl LogReader {
    async fn next(&mut self) -> Result<Option<OutputChunk>, EngineError> {
        loop {
            // A frame starts with its stream number, and an unframed message with the digits of a year.
            self.has_frames = self.has_frames.or(self.buffer.first().map(|byte| *byte < b' '));
            let has_frames = self.has_frames == Some(true);
            if let Some(chunk) = if has_frames { take_frame(&mut self.buffer)? } else { take_message(&mut self.buffer) }
            {
                self.connection.count_message(chunk.bytes.len());
                return Ok(Some(chunk));
            }
            let to_unreachable = |reason: String| EngineError::Unreachable { socket: self.socket.clone(), reason };
            match self.connection.read(&mut self.buffer).await.map_err(|error| to_unreachable(error.to_string()))? {
                0 if self.buffer.is_empty() => return Ok(None),
                0 if has_frames => return Err(to_unreachable("the log stream was interrupted".to_owned())),
                0 => {
                    return Ok(Some(OutputChunk { stream: OutputStream::Stdout, bytes: self.buffer.split().freeze() }));
                }
                _ => {}
            }
        }
    }
}

/// Takes the next complete frame from the buffer. Docker's own errors arrive on a third stream, without a timestamp.
/// Does no I/O.
fn take_frame(buffer: &mut BytesMut) -> Result<Option<OutputChunk>, EngineError> {
    let Some(&[kind, _, _, _, a, b, c, d]) = buffer.first_chunk::<FRAME_HEADER_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes([a, b, c, d]) as usize;
    if length > MAX_FRAME_BYTES {
        return Err(EngineError::Invalid {
            operation: "logs".to_owned(),
            reason: format!("log message too large ({length} bytes)"),
        });
    }
    if buffer.len() < FRAME_HEADER_BYTES + length {
        return Ok(None);
    }
    buffer.advance(FRAME_HEADER_BYTES);
    let stream = if kind == 1 { OutputStream::Stdout } else { OutputStream::Stderr };
    Ok(Some(OutputChunk { stream, bytes: buffer.split_to(length).freeze() }))
}

/// Takes the next message of a TTY log, which is not framed. A message ends with a newline, or at the length at which
/// Docker splits lines. Does no I/O.
fn take_message(buffer: &mut BytesMut) -> Option<OutputChunk> {
    let time_bytes =
        buffer.iter().take(MAX_TIMESTAMP_BYTES).position(|byte| *byte == b' ').map_or(0, |space| space + 1);
    let max_length = time_bytes + MAX_LOG_MESSAGE_BYTES;
    let newline = buffer.iter().take(max_length).position(|byte| *byte == b'\n');
    let length = match newline {
        Some(at) => at + 1,
        None if buffer.len() >= max_length => max_length,
        None => return None,
    };
    Some(OutputChunk { stream: OutputStream::Stdout, bytes: buffer.split_to(length).freeze() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: &str = "2026-01-02T03:04:05.000000001Z ";

    #[test]
    fn tty_output_is_split_into_messages_even_without_newlines() {
        let messages = [format!("{TIME}{}", "\r".repeat(MAX_LOG_MESSAGE_BYTES)), format!("{TIME}done\r\n")];
        let (mut buffer, mut taken) = (BytesMut::new(), Vec::new());
        for piece in messages.concat().as_bytes().chunks(1000) {
            buffer.extend_from_slice(piece);
            taken.extend(std::iter::from_fn(|| take_message(&mut buffer)).map(|chunk| chunk.bytes));
        }
        assert_eq!(taken, messages);
    }

    #[test]
    fn a_frame_is_taken_once_complete_unless_it_is_too_long() {
        let mut buffer = BytesMut::from(&b"\x02\0\0\0\0\0\0\x03ab"[..]);
        assert_eq!(take_frame(&mut buffer), Ok(None));
        buffer.extend_from_slice(b"c\x01\0\0\0\xff\0\0\0");
        assert_eq!(
            take_frame(&mut buffer),
            Ok(Some(OutputChunk { stream: OutputStream::Stderr, bytes: "abc".into() }))
        );
        assert!(matches!(take_frame(&mut buffer), Err(EngineError::Invalid { .. })));
    }

    /// The messages do not depend on how the stream is split into reads.
    #[test]
    fn fuzz_engine_logs() {
        jaco_fuzz::fuzz(
            [&b"\x02\0\0\0\0\0\0\x03abc\x01\0\0\0\0\0\0\x01d"[..], format!("{TIME}a\n{TIME}b").as_bytes()],
            |data| {
                for take in [take_message, |buffer: &mut BytesMut| take_frame(buffer).ok()?] {
                    let [whole, split] = [usize::MAX, 7].map(|size| {
                        let (mut buffer, mut taken) = (BytesMut::new(), Vec::new());
                        for chunk in data.chunks(size) {
                            buffer.extend_from_slice(chunk);
                            taken.extend(std::iter::from_fn(|| take(&mut buffer)));
                        }
                        taken
                    });
                    assert_eq!(whole, split);
                }
            },
        );
    }
}
