//! Exports this node's log lines to a server outside the cluster, using OTLP over HTTP.
//!
//! The stored logs are the buffer: the export keeps a cursor into them, which advances when the server responds. An
//! unavailable server therefore costs no memory and loses no lines, unless the quota deletes them first, in which case
//! the server receives a gap (a marker for the missing lines). A batch is delivered twice if its response is lost, or
//! if it is in flight when the daemon stops.

mod otlp;
mod outcome;
mod server;

use std::path::PathBuf;
use std::time::Duration;

use jaco_fs::{Durability, if_present, write_atomic};
use jaco_http_client::Reply;
use jaco_state::BoxFuture;
use jaco_types::UserError;
use tokio::time::sleep;

pub use server::{ExportSettings, LogServer};

use crate::Logs;
use crate::shared_disk::{Cursor, blocking};
use otlp::Batch;
use outcome::Outcome;

/// Lines that arrive within this time are sent together.
const LINGER: Duration = Duration::from_secs(1);
/// Well below Loki's burst limit of 6 MB.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// The backoff after a failure doubles from the initial value up to the maximum.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// Rejected lines are reported for this long, even if later lines are accepted.
const REJECTION_TTL_MS: u64 = 15 * 60_000;

/// Receives batches of log lines.
pub trait Receiver: Send {
    /// Sends a gzip-compressed `ExportLogsServiceRequest`. The error explains why there was no response.
    fn send(&mut self, body: Vec<u8>) -> BoxFuture<'_, Result<Reply, String>>;
}

impl Receiver for LogServer {
    fn send(&mut self, body: Vec<u8>) -> BoxFuture<'_, Result<Reply, String>> {
        Box::pin(self.post(body))
    }
}

/// Why lines are not reaching the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportFailure {
    /// The reason. It does not include text from the server.
    pub reason: String,
    /// The time of the first of the consecutive failures, in milliseconds since the Unix epoch.
    pub since_ms: u64,
    /// When the server last rejected lines permanently. `None` if the lines are waiting to be retried.
    rejected_at_ms: Option<u64>,
}

impl Logs {
    /// Exports every line that this node stores after the first call. Returns only on a disk error. Must not run
    /// concurrently with itself.
    pub async fn export(&self, mut receiver: impl Receiver) -> Result<(), UserError> {
        let mut appended = self.disk().appended();
        let mut cursor = self.export_cursor().await?;
        let mut max_bytes = MAX_BATCH_BYTES;
        let mut backoff = INITIAL_BACKOFF;
        loop {
            appended.mark_unchanged();
            // Each attempt reads the lines again, so that it sends nothing that was purged in the meantime.
            let local_node = self.parts().node;
            let read =
                self.disk().read_after(cursor.clone(), 0, move |stream_id| stream_id.origin == local_node).await?;
            if read.is_empty() {
                drop(appended.changed().await);
                sleep(LINGER).await;
                continue;
            }
            let Batch { body, next, lines, bytes } = blocking(move || Batch::of(read, max_bytes)).await?;
            match Outcome::of(receiver.send(body).await, lines) {
                Outcome::Accepted => self.record_export_success(),
                Outcome::Rejected(reason) => self.record_export_failure(reason, true),
                Outcome::TooLarge => {
                    max_bytes = bytes / 2;
                    continue;
                }
                Outcome::Retry { reason, retry_after } => {
                    self.record_export_failure(reason, false);
                    // Jitter keeps the nodes from retrying in lockstep.
                    sleep(retry_after.unwrap_or_default().max(backoff.mul_f64(rand::random_range(0.5..1.0)))).await;
                    backoff = (backoff * 2).min(MAX_BACKOFF);
                    continue;
                }
            }
            backoff = INITIAL_BACKOFF;
            max_bytes = (max_bytes + max_bytes / 16 + 1).min(MAX_BATCH_BYTES);
            cursor.extend(next);
            self.save_export_cursor(&cursor).await?;
            // Wait only if a small batch consisted of newly arrived lines. A backlog is sent without delay.
            if bytes < max_bytes / 16 && appended.has_changed().unwrap_or(false) {
                sleep(LINGER).await;
            }
        }
    }

    /// Deletes the export cursor, so that a later export starts with new lines instead of everything stored while the
    /// export was disabled.
    pub async fn reset_export(&self) -> Result<(), UserError> {
        let path = self.export_cursor_path();
        blocking(move || if_present(std::fs::remove_file(path)).map(drop)).await
    }

    /// Returns the current export failure, or `None` if the export is working or not configured.
    pub fn export_failure(&self) -> Option<ExportFailure> {
        let now_ms = self.parts().clock.now_ms();
        let is_current = |failure: &ExportFailure| {
            failure.rejected_at_ms.is_none_or(|at_ms| now_ms.abs_diff(at_ms) < REJECTION_TTL_MS)
        };
        self.0.export_failure.borrow().clone().filter(is_current)
    }

    fn record_export_success(&self) {
        self.0.export_failure.send_replace(self.export_failure().filter(|failure| failure.rejected_at_ms.is_some()));
    }

    fn record_export_failure(&self, reason: String, is_rejection: bool) {
        let now_ms = self.parts().clock.now_ms();
        let previous = self.export_failure();
        if previous.as_ref().is_none_or(|previous| previous.reason != reason) {
            tracing::warn!(%reason, "cannot export logs to the log_export server");
        }
        let since_ms = previous.map_or(now_ms, |previous| previous.since_ms);
        let failure = ExportFailure { reason, since_ms, rejected_at_ms: is_rejection.then_some(now_ms) };
        self.0.export_failure.send_replace(Some(failure));
    }

    fn export_cursor_path(&self) -> PathBuf {
        self.parts().options.dir.join("export.json")
    }

    async fn export_cursor(&self) -> Result<Cursor, UserError> {
        let path = self.export_cursor_path();
        let local_node = self.parts().node;
        let read = self.disk().with(move |disk| {
            let local_streams = disk.log_streams.iter().filter(|(stream_id, _)| stream_id.origin == local_node);
            let ends = Cursor::from_iter(
                local_streams.map(|(stream_id, log_stream)| (stream_id.to_string(), log_stream.next())),
            );
            let Some(bytes) = if_present(std::fs::read(&path))? else { return Ok(ends) };
            let mut saved: Cursor = serde_json::from_slice(&bytes).unwrap_or_else(|error| {
                tracing::warn!(%error, "the log_export cursor is corrupt; sending all stored lines again");
                Cursor::new()
            });
            saved.retain(|log_stream, _| ends.contains_key(log_stream));
            Ok(saved)
        });
        let cursor = read.await?;
        self.save_export_cursor(&cursor).await?;
        Ok(cursor)
    }

    /// Saves the cursor. A full disk is ignored: the export continues, and a restart resends more lines.
    async fn save_export_cursor(&self, cursor: &Cursor) -> Result<(), UserError> {
        let path = self.export_cursor_path();
        let cursor = cursor.clone();
        let write = move || write_atomic(&path, &serde_json::to_vec(&cursor)?, 0o666, Durability::Unsynced);
        crate::ignore_disk_full(blocking(write).await)
    }
}
