//! Replicates this node's log lines to a second node, and stores the lines that other nodes send.
//!
//! Each line goes to one receiver: the next node, by ID, that accepts it. The copies of a log stream (one service's
//! lines from one node) may therefore be spread over several nodes, and overlap where the receiver changed. A search
//! merges them.

use std::collections::BTreeMap;
use std::time::Duration;

use jaco_proto::v1;
use jaco_state::View;
use jaco_types::{Node, NodeId, UserError};
use tokio::time::{Instant, sleep};

use crate::block::{self, Encoding, Entry};
use crate::disk::LogStreamId;
use crate::error::LogError;
use crate::shared_disk::{Cursor, blocking};
use crate::{Logs, is_down};

/// Lines that arrive within this time are sent together.
const LINGER: Duration = Duration::from_millis(250);
/// The delay before retrying lines that no node accepted.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// For this long after a failure, a receiver is tried only after all others.
const AVOID_PERIOD: Duration = Duration::from_secs(60);
/// Fewer lines are not worth the compressor's memory.
const MIN_LINES_TO_COMPRESS: usize = 64;

/// Returns the manager that receives the local node's next lines. `failed_at` records when each node last failed to accept
/// lines.
fn receiver(view: &View, local_node: NodeId, failed_at: &BTreeMap<NodeId, Instant>) -> Option<Node> {
    let peers = view.managers().filter(|node| node.id != local_node && !is_down(view, node.id));
    peers.min_by_key(|node| (failed_at.get(&node.id), node.id.0.wrapping_sub(local_node.0))).cloned()
}

/// Returns whether a different node would receive the local node's lines if all nodes were healthy.
fn is_fallback(view: &View, local_node: NodeId, receiver: &Node) -> bool {
    let distance = |node: &Node| node.id.0.wrapping_sub(local_node.0);
    view.managers().any(|node| node.id != local_node && distance(node) < distance(receiver))
}

impl Logs {
    /// Sends each of this node's lines to a second node. Never returns. Must not run concurrently with itself.
    pub async fn send_copies(&self) {
        let mut appended = self.disk().appended();
        let mut copied = Cursor::new();
        let mut failed_at = BTreeMap::new();
        loop {
            failed_at.retain(|_, at: &mut Instant| at.elapsed() < AVOID_PERIOD);
            let Some(receiver) = receiver(&self.parts().store.view(), self.parts().node, &failed_at) else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            appended.mark_unchanged();
            if is_fallback(&self.parts().store.view(), self.parts().node, &receiver) {
                self.skip_old_lines(&mut copied).await;
            }
            match self.send_next(&receiver, &mut copied).await {
                Ok(true) => {}
                Ok(false) => {
                    drop(appended.changed().await);
                    sleep(LINGER).await;
                }
                Err(error) => {
                    tracing::debug!(receiver = %receiver.hostname, %error, "cannot copy logs to another node");
                    let have_all_failed = failed_at.insert(receiver.id, Instant::now()).is_some();
                    if have_all_failed {
                        sleep(RETRY_DELAY).await;
                    }
                }
            }
        }
    }

    /// After a daemon start, assumes that the usual receiver already has all lines except the newest ones, which are
    /// still in each log stream's uncompressed journal file. Otherwise new lines would queue behind all old ones.
    async fn skip_old_lines(&self, copied: &mut Cursor) {
        let journals = self.disk().with(|disk| {
            Ok(Cursor::from_iter(
                disk.log_streams
                    .iter()
                    .map(|(stream_id, log_stream)| (stream_id.to_string(), log_stream.sealed_next())),
            ))
        });
        for (log_stream, number) in journals.await.unwrap_or_default() {
            copied.entry(log_stream).or_insert(number);
        }
    }

    /// Sends the next lines after `copied`, and advances that cursor. Returns whether there were any lines.
    async fn send_next(&self, receiver: &Node, copied: &mut Cursor) -> Result<bool, UserError> {
        let _copy_guard = self.0.copying.lock().await;
        let local_node = self.parts().node;
        let pending =
            self.disk().read_after(copied.clone(), 0, move |stream_id| stream_id.origin == local_node).await?;
        if pending.is_empty() {
            return Ok(false);
        }
        // After a daemon start, the receiver is sent old lines once. Its response reports how many it already has.
        let encode = move || {
            let block = |(stream_id, entries): (LogStreamId, Vec<Entry>)| {
                let encoding =
                    if entries.len() < MIN_LINES_TO_COMPRESS { Encoding::Plain } else { Encoding::Compressed };
                Ok((stream_id.to_string(), block::encode(&entries, encoding, None)?))
            };
            pending.into_iter().map(block).collect()
        };
        let request = v1::CopyLogsRequest { blocks: blocking(encode).await? };
        copied.append(&mut self.parts().peers.copy(receiver, request).await?.next);
        Ok(true)
    }

    /// Stores another node's lines. The response contains, for each log stream, the next sequence number that this node
    /// needs.
    pub async fn store_copy(&self, sender: NodeId, request: v1::CopyLogsRequest) -> Result<v1::LogCursor, UserError> {
        let mut cursor = v1::LogCursor::default();
        for (log_stream, bytes) in request.blocks {
            let stream_id = LogStreamId::parse(&log_stream)
                .filter(|stream_id| stream_id.origin == sender && sender != self.parts().node);
            let entries = blocking(move || Ok(decode(&bytes))).await?;
            let Some((stream_id, entries)) = stream_id.zip(entries) else {
                return Err(LogError::UnreadableCopy.into());
            };
            cursor.next.insert(log_stream, self.disk().with(move |disk| disk.append_copy(&stream_id, entries)).await?);
        }
        Ok(cursor)
    }
}

fn decode(bytes: &[u8]) -> Option<Vec<Entry>> {
    let block = block::locate(bytes).next()?;
    let entries = block.header.entries(bytes.get(block.body)?)?;
    entries.is_sorted_by(|one, next| one.number < next.number).then_some(entries)
}
