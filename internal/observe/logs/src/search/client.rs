//! Sends log lines in a format that the client supports.

use std::time::{Duration, UNIX_EPOCH};

use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;

use crate::responses::{Outbox, is_gap};
use crate::shared_disk::Cursor;

pub(super) struct Client {
    pub(super) outbox: Outbox,
    /// Whether the client supports batches. Otherwise it receives one line per message, and no cursor from which to
    /// resume.
    pub(super) supports_batches: bool,
    pub(super) deployment: String,
}

impl Client {
    /// Sends gaps (markers for missing lines) as warnings, so that scripts do not mistake them for container output.
    pub(super) async fn send(&self, lines: Vec<v1::LogLine>, cursor: Option<Cursor>) {
        let mut batch = Vec::with_capacity(lines.len());
        for line in lines {
            if is_gap(&line) {
                self.send_batch(std::mem::take(&mut batch), None).await;
                self.outbox.warn(&line.host, self.warning(&line)).await;
            } else if self.supports_batches {
                batch.push(line);
            } else {
                self.outbox.send(Event::Line(line)).await;
            }
        }
        self.send_batch(batch, cursor).await;
    }

    async fn send_batch(&self, lines: Vec<v1::LogLine>, cursor: Option<Cursor>) {
        if self.supports_batches && (!lines.is_empty() || cursor.is_some()) {
            self.outbox.send_lines(lines, cursor).await;
        }
    }

    fn warning(&self, gap: &v1::LogLine) -> String {
        let subject = match gap.replica_id.as_str() {
            "" => format!("{}/{}", self.deployment, gap.service),
            replica => replica.to_owned(),
        };
        let time = humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_nanos(gap.ts_ns));
        format!("log lines of {subject} up to {time} are missing: {}", gap.line)
    }
}
