//! Reads a container's log as complete lines, each with its timestamp and stream.
//!
//! Docker splits a line longer than 16 KiB into several messages. Each starts with a timestamp, and only the last one
//! is shorter.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_state::Store;
use jaco_types::{LogLine, LogStream};

use crate::engine::{Engine, EngineError, LogOptions, MAX_LOG_MESSAGE_BYTES, OutputChunk, OutputStream};
use crate::labels::belongs_to_cluster;

/// The maximum line length in bytes. A longer line is split into several.
const MAX_LINE_BYTES: usize = 1024 * 1024;

/// Streams the log of one of this cluster's containers, by container ID. Any other container is reported as not found.
/// With `follow`, the stream ends when the container exits.
pub fn read_log(
    engine: Arc<dyn Engine>,
    store: Arc<dyn Store>,
    container: String,
    options: LogOptions,
) -> BoxStream<'static, Result<LogLine, EngineError>> {
    let opened = async move {
        if !belongs_to_cluster(&*engine, &*store, &container).await? {
            let message = format!("this node has no container {container} that belongs to this cluster");
            return Err(EngineError::NotFound { message });
        }
        Ok(lines(engine.logs(&container, options)))
    };
    stream::once(opened).try_flatten().boxed()
}

/// Assembles Docker's log messages into lines. On an error, yields all text received so far, then the error, and ends.
pub(crate) fn lines(
    chunks: BoxStream<'static, Result<OutputChunk, EngineError>>,
) -> BoxStream<'static, Result<LogLine, EngineError>> {
    struct Reader {
        chunks: BoxStream<'static, Result<OutputChunk, EngineError>>,
        assembler: Assembler,
        ready: VecDeque<LogLine>,
        failure: Option<EngineError>,
        ended: bool,
    }
    let reader =
        Reader { chunks, assembler: Assembler::default(), ready: VecDeque::new(), failure: None, ended: false };
    stream::unfold(reader, |mut reader| async move {
        loop {
            if let Some(line) = reader.ready.pop_front() {
                return Some((Ok(line), reader));
            }
            if reader.ended {
                return reader.failure.take().map(|error| (Err(error), reader));
            }
            match reader.chunks.next().await {
                Some(Ok(chunk)) => reader.assembler.push(&chunk, &mut reader.ready),
                Some(Err(error)) => {
                    reader.failure = Some(error);
                    reader.ended = true;
                }
                None => reader.ended = true,
            }
            if reader.ended {
                reader.assembler.flush(&mut reader.ready);
            }
        }
    })
    .boxed()
}

#[derive(Default)]
struct PartialLine {
    time_ns: u64,
    text: Vec<u8>,
    /// Whether the text continues a line that was too long.
    is_continuation: bool,
}

/// Joins partial lines, separately for each stream.
#[derive(Default)]
struct Assembler {
    partial: BTreeMap<OutputStream, PartialLine>,
}

impl Assembler {
    fn push(&mut self, chunk: &OutputChunk, ready: &mut VecDeque<LogLine>) {
        let partial = self.partial.entry(chunk.stream).or_default();
        let (time_ns, text) = split_timestamp(&chunk.bytes);
        if partial.text.is_empty() && !partial.is_continuation {
            partial.time_ns = time_ns.unwrap_or(0);
        }
        partial.text.extend_from_slice(text);
        // In Docker 20.10, the `local` driver omits the newline after the last part of a long line. The final output of
        // a run may lack one too.
        let is_last_part = text.last() == Some(&b'\n') || text.len() < MAX_LOG_MESSAGE_BYTES;
        if is_last_part || partial.text.len() >= MAX_LINE_BYTES {
            let next = PartialLine { time_ns: partial.time_ns, text: Vec::new(), is_continuation: !is_last_part };
            ready.push_back(finish(chunk.stream, std::mem::replace(partial, next)));
        }
    }

    fn flush(&mut self, ready: &mut VecDeque<LogLine>) {
        for (stream, partial) in std::mem::take(&mut self.partial) {
            if !partial.text.is_empty() {
                ready.push_back(finish(stream, partial));
            }
        }
    }
}

fn finish(stream: OutputStream, partial: PartialLine) -> LogLine {
    let PartialLine { time_ns, mut text, .. } = partial;
    text.pop_if(|last| *last == b'\n');
    text.pop_if(|last| *last == b'\r');
    let stream = match stream {
        OutputStream::Stdout => LogStream::Stdout,
        OutputStream::Stderr => LogStream::Stderr,
    };
    let text = String::from_utf8(text).unwrap_or_else(|binary| String::from_utf8_lossy(binary.as_bytes()).into_owned());
    LogLine { time_ns, stream, text }
}

/// Splits `2026-01-02T03:04:05.000000006Z text` into timestamp and text.
fn split_timestamp(bytes: &[u8]) -> (Option<u64>, &[u8]) {
    let space = bytes.iter().take(40).position(|&byte| byte == b' ');
    let Some((first, rest)) = space.map(|space| bytes.split_at(space)) else { return (None, bytes) };
    match std::str::from_utf8(first).ok().and_then(nanoseconds) {
        Some(time_ns) => (Some(time_ns), rest.get(1..).unwrap_or_default()),
        None => (None, bytes),
    }
}

fn nanoseconds(time: &str) -> Option<u64> {
    if time.ends_with('Z') {
        return humantime::parse_rfc3339(time).ok()?.duration_since(UNIX_EPOCH).ok()?.as_nanos().try_into().ok();
    }
    // A logging driver may use the host's time zone.
    time.parse::<jiff::Timestamp>().ok()?.as_nanosecond().try_into().ok()
}
