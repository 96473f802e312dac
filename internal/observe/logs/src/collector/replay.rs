//! Detects when Docker duplicates lines in follow mode, or may have skipped some. Does no I/O.
//!
//! After a log rotation, Docker 20.10 often sends the start of the new file twice. Otherwise, the timestamps within one
//! output stream go backward only if the clock does. Docker also continues with its newest file, so it skips any files
//! that it filled while the reader was behind.

use jaco_types::{LogLine, LogStream};

/// An overlong line arrives as several lines that share a timestamp and may have the same text.
pub(super) const LONG_LINE_BYTES: usize = 16 << 10;

/// Docker never fills a one-megabyte log file faster than this.
pub(super) const MIN_ROTATION_INTERVAL_NS: u64 = 20_000_000;

/// Returns whether Docker may have skipped lines before `line`: the reader is behind, and the time since the previous
/// line is long enough to fill a whole file.
pub(super) fn may_have_skipped_lines(previous_ns: u64, line: &LogLine, wait_started_ms: u64) -> bool {
    let is_behind = line.time_ns / 1_000_000 <= wait_started_ms;
    is_behind && line.time_ns.saturating_sub(previous_ns) >= MIN_ROTATION_INTERVAL_NS
}

/// How a line's timestamp compares with that of the previous line in its output stream.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum LineOrder {
    New,
    /// A replay is starting, or the clock was set back.
    Earlier,
    /// The previous line was repeated, or the clock is too coarse to distinguish two identical lines.
    Same,
}

/// The timestamp and checksum of the last line of standard output and of standard error.
#[derive(Default)]
pub(super) struct LastLines([Option<(u64, u32)>; 2]);

impl LastLines {
    /// Compares a line with the last one of its output stream, and records it if it is new.
    pub(super) fn compare(&mut self, line: &LogLine) -> LineOrder {
        let [stdout, stderr] = &mut self.0;
        let last = if line.stream == LogStream::Stderr { stderr } else { stdout };
        let fingerprint = (line.time_ns, crc32fast::hash(line.text.as_bytes()));
        if last.is_some_and(|(time_ns, _)| line.time_ns < time_ns) {
            return LineOrder::Earlier;
        }
        if last.replace(fingerprint) == Some(fingerprint) && line.text.len() < LONG_LINE_BYTES {
            LineOrder::Same
        } else {
            LineOrder::New
        }
    }
}
