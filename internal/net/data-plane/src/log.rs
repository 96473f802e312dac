//! Passes the data plane's log records to the daemon, so that `journalctl -u jaco` and `jaco debug` include them.
//!
//! The journal attributes an entry to the unit of its sender, so only the daemon can write to the daemon's log.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Enough for the records of a startup, or of a daemon restart.
const MAX_QUEUED_RECORDS: usize = 256;
/// How long after a heartbeat records are still queued for the daemon. A daemon restart takes less.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5);

/// A log event, formatted for one of the daemon's outputs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogRecord {
    /// A line for the in-memory log of debug bundles.
    Json(Vec<u8>),
    /// An entry in the journal's native protocol.
    Journal(Vec<u8>),
}

/// Queues records for the daemon. Never blocks.
#[derive(Debug, Clone)]
pub struct LogSender {
    queue: mpsc::Sender<LogRecord>,
    deadline: Arc<Mutex<Instant>>,
}

/// Connects the process's log to the daemon.
pub struct Log {
    /// The sender that the process's log outputs use.
    pub sender: LogSender,
    /// Sets the log level by its name.
    pub set_level: Box<dyn Fn(&str) + Send + Sync>,
    pub(crate) records: mpsc::Receiver<LogRecord>,
}

impl Default for Log {
    fn default() -> Self {
        let (queue, records) = mpsc::channel(MAX_QUEUED_RECORDS);
        let deadline = Arc::new(Mutex::new(Instant::now() + HEARTBEAT_TIMEOUT));
        Log { sender: LogSender { queue, deadline }, set_level: Box::new(|_| {}), records }
    }
}

impl LogSender {
    /// Returns `false` if the daemon is not responding or the queue is full. The caller must then write the record.
    pub fn send(&self, record: LogRecord) -> bool {
        let deadline = *self.deadline.lock().unwrap_or_else(PoisonError::into_inner);
        Instant::now() < deadline && self.queue.try_send(record).is_ok()
    }

    pub(crate) fn record_heartbeat(&self) {
        self.accept_for(HEARTBEAT_TIMEOUT);
    }

    /// Rejects further records, because the process exits before a daemon could receive them.
    pub(crate) fn close(&self) {
        self.accept_for(Duration::ZERO);
    }

    fn accept_for(&self, duration: Duration) {
        *self.deadline.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now() + duration;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn records_are_rejected_without_a_recent_heartbeat_and_when_the_queue_is_full() {
        let mut log = Log::default();
        let send = || log.sender.send(LogRecord::Json(Vec::new()));
        assert!(send(), "a starting process logs before the first heartbeat");
        tokio::time::advance(HEARTBEAT_TIMEOUT).await;
        assert!(!send());
        log.sender.record_heartbeat();
        assert_eq!(std::iter::repeat_with(send).take_while(|is_sent| *is_sent).count(), MAX_QUEUED_RECORDS - 1);
        log.records.recv().await.unwrap();
        log.sender.close();
        assert!(!send());
    }
}
