//! Defines the Docker calls that read container logs.

use bytes::Bytes;
use futures_util::stream::BoxStream;

use super::EngineError;

/// One of a container's two output streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OutputStream {
    /// Standard output. With a TTY, all output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl OutputStream {
    /// Returns `stdout` or `stderr`.
    pub fn as_str(self) -> &'static str {
        match self {
            OutputStream::Stdout => "stdout",
            OutputStream::Stderr => "stderr",
        }
    }
}

/// Docker splits longer lines into several messages.
pub(crate) const MAX_LOG_MESSAGE_BYTES: usize = 16 << 10;

/// One log message as Docker stored it. It starts with an RFC 3339 timestamp and a space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputChunk {
    /// The stream that the message was written to.
    pub stream: OutputStream,
    /// The timestamp and text.
    pub bytes: Bytes,
}

/// Selects a part of a container's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LogOptions {
    /// Whether to stream new output until the container exits.
    pub follow: bool,
    /// Only return output since this time, in seconds since the Unix epoch.
    pub since: Option<u64>,
    /// Only return this many lines from the end.
    pub tail: Option<u64>,
}

/// The part of [`super::Engine`] that reads container logs.
pub trait EngineLogs {
    /// Streams a container's log.
    fn logs<'a>(
        &'a self,
        container: &'a str,
        options: LogOptions,
    ) -> BoxStream<'static, Result<OutputChunk, EngineError>>;
}
