//! Detects when a read in follow mode stops receiving lines that are in Docker's log.
//!
//! If Docker 20.10 rotates a log while sending the first lines, it stays on the old file until the next rotation, and
//! then skips a whole file. Whenever the read is idle, this module therefore queries Docker for its last line, until
//! the read has caught up with that line once.
//!
//! On any Docker version, a read also stalls when an operator truncates the log file. A read that has caught up is
//! therefore still checked, but after longer idle periods. After a truncation, and until the next rotation, Docker
//! hangs on every tail request and serves only reads of the whole log.

use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use jaco_types::{LogLine, LogStream, UserError};
use tokio::time::timeout;

use super::replay::{LONG_LINE_BYTES, MIN_ROTATION_INTERVAL_NS};
use crate::{Logs, ReadOptions, ResponseStream};

const IDLE_TIMEOUT: Duration = Duration::from_nanos(MIN_ROTATION_INTERVAL_NS);
/// How long Docker may take to send a line that is known to be in its log.
const LINE_TIMEOUT: Duration = Duration::from_secs(1);
/// The initial and the maximum idle time after which a read that has caught up is checked.
const MIN_LIVE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const MAX_LIVE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Why a read cannot continue.
pub(super) enum ReadError {
    Failed(UserError),
    Stalled,
    /// Docker has not sent the first line of a read with `tail`.
    NoTail,
}

pub(super) type Lines = BoxStream<'static, Result<LogLine, ReadError>>;

pub(super) fn read(logs: &Logs, container: String, read_options: ReadOptions, detects_stalls: bool) -> Lines {
    let lines = read_watched(logs, container, read_options, detects_stalls);
    if read_options.tail.is_none_or(|tail| tail == 0) {
        return lines;
    }
    // Apply a timeout to the first line. A read uses `tail` only if the log has had lines, so that line is due
    // immediately.
    let started = async move {
        match timeout(MIN_LIVE_CHECK_INTERVAL, StreamExt::into_future(lines)).await {
            Ok((Some(first), rest)) => stream::iter([first]).chain(rest).boxed(),
            Ok((None, _)) => stream::empty().boxed(),
            Err(_) => stream::iter([Err(ReadError::NoTail)]).boxed(),
        }
    };
    stream::once(started).flatten().boxed()
}

fn read_watched(logs: &Logs, container: String, read_options: ReadOptions, detects_stalls: bool) -> Lines {
    let lines = logs.parts().engine.read(&container, read_options);
    if !read_options.follow || !detects_stalls {
        return lines.map_err(ReadError::Failed).boxed();
    }
    let watched = WatchedRead {
        logs: logs.clone(),
        container,
        lines,
        last_ns: None,
        pending_ns: None,
        partial_line_stream: None,
        line_timeout: IDLE_TIMEOUT,
        is_caught_up: false,
    };
    stream::unfold(watched, async |mut watched| Some((watched.next().await?, watched))).boxed()
}

/// Returns the last line in Docker's log, or its last chunk.
pub(super) async fn last_engine_line(logs: &Logs, container: &str) -> Result<Option<LogLine>, UserError> {
    let last = logs.parts().engine.read(container, ReadOptions { follow: false, since_ms: None, tail: Some(1) });
    last.try_fold(None, async |_, line| Ok(Some(line))).await
}

struct WatchedRead {
    logs: Logs,
    container: String,
    lines: ResponseStream<LogLine>,
    /// The timestamp of the last received line.
    last_ns: Option<u64>,
    /// The timestamp of a line that Docker has but has not sent yet.
    pending_ns: Option<u64>,
    /// The output stream of the pending line, if that line may be incomplete. A read withholds a long line until it is
    /// complete, while the other output stream continues.
    partial_line_stream: Option<LogStream>,
    /// How long to wait for the next line.
    line_timeout: Duration,
    /// Whether the read has caught up with Docker's last line.
    is_caught_up: bool,
}

impl WatchedRead {
    async fn next(&mut self) -> Option<Result<LogLine, ReadError>> {
        let mut check_interval = MIN_LIVE_CHECK_INTERVAL;
        let mut last_query_failed = false;
        let line = loop {
            if self.last_ns.is_none() {
                break self.lines.next().await;
            }
            match timeout(if self.is_caught_up { check_interval } else { self.line_timeout }, self.lines.next()).await {
                Ok(line) => break line,
                Err(_) if self.pending_ns.is_some() => return Some(Err(ReadError::Stalled)),
                Err(_) if self.is_caught_up => check_interval = MAX_LIVE_CHECK_INTERVAL,
                Err(_) => {}
            }
            let Ok(Ok(last)) = timeout(LINE_TIMEOUT, last_engine_line(&self.logs, &self.container)).await else {
                // A busy Docker daemon is no reason to abandon a working read, so retry once.
                if self.is_caught_up && !last_query_failed {
                    (last_query_failed, check_interval) = (true, MIN_LIVE_CHECK_INTERVAL);
                    continue;
                }
                return Some(Err(ReadError::Stalled));
            };
            last_query_failed = false;
            let pending = last.filter(|last| Some(last.time_ns) > self.last_ns);
            self.partial_line_stream =
                pending.as_ref().filter(|last| last.text.len() >= LONG_LINE_BYTES - 1).map(|last| last.stream);
            self.line_timeout = if self.partial_line_stream.is_some() { Duration::MAX } else { LINE_TIMEOUT };
            (self.is_caught_up, self.pending_ns) = (pending.is_none(), pending.map(|last| last.time_ns));
        };
        let line = match line? {
            Ok(line) => line,
            Err(error) => return Some(Err(ReadError::Failed(error))),
        };
        if self.partial_line_stream.is_some_and(|stream| stream != line.stream) {
            return Some(Ok(line));
        }
        self.last_ns = Some(line.time_ns);
        match self.pending_ns.take_if(|pending_ns| line.time_ns >= *pending_ns) {
            Some(pending_ns) if line.time_ns > pending_ns => Some(Err(ReadError::Stalled)),
            Some(_) => {
                (self.line_timeout, self.partial_line_stream) = (IDLE_TIMEOUT, None);
                Some(Ok(line))
            }
            None => Some(Ok(line)),
        }
    }
}
