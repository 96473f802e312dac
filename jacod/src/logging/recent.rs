//! Keeps the newest log lines in memory, for debug bundles.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use jaco_data_plane::{LogRecord, LogSender};
use tracing_subscriber::fmt::MakeWriter;

/// Maximum total size of the buffered lines.
const MAX_BYTES: usize = 1 << 20;

/// The newest lines. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct RecentLines(Arc<Mutex<Lines>>);

#[derive(Debug, Default)]
struct Lines {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl RecentLines {
    /// Returns all buffered lines, oldest first, each with its newline.
    pub(crate) fn text(&self) -> Vec<u8> {
        let lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.lines.iter().flatten().copied().collect()
    }

    pub(super) fn push(&self, line: &[u8]) {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.bytes += line.len();
        lines.lines.push_back(line.to_vec());
        while lines.bytes > MAX_BYTES {
            let Some(oldest) = lines.lines.pop_front() else { return };
            lines.bytes -= oldest.len();
        }
    }
}

/// Each `write` call receives one complete event.
impl io::Write for RecentLines {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.push(line);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for RecentLines {
    type Writer = RecentLines;

    fn make_writer(&'a self) -> RecentLines {
        self.clone()
    }
}

/// Adds the data plane's lines to the daemon's [`RecentLines`]. They are dropped while the daemon is not responding.
pub(super) struct RecentLinesOfDaemon(pub(super) LogSender);

impl io::Write for RecentLinesOfDaemon {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.send(LogRecord::Json(line.to_vec()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_lines_are_kept() {
        let recent = RecentLines::default();
        let line = |number: usize| format!("{number:06} {}\n", "x".repeat(1000)).into_bytes();
        for number in 0..2000 {
            recent.push(&line(number));
        }
        let text = String::from_utf8(recent.text()).unwrap();
        assert!(text.len() <= MAX_BYTES && text.len() > MAX_BYTES - 2000, "{}", text.len());
        assert!(text.lines().last().unwrap().starts_with("001999 "));
        assert!(!text.starts_with("000000"));
    }

    #[test]
    fn a_log_writes_into_it() {
        use tracing_subscriber::layer::SubscriberExt;
        let recent = RecentLines::default();
        let layer = tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(recent.clone());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::info!(replica = "a", "first");
            tracing::warn!("second");
        });
        let text = String::from_utf8(recent.text()).unwrap();
        let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!((&lines[0]["replica"], &lines[1]["message"]), (&"a".into(), &"second".into()));
    }
}
