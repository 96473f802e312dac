//! Merges the stored log lines of several nodes in chronological order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use futures_util::StreamExt;
use jaco_proto::v1;
use jaco_proto::v1::logs_response::Event;
use jaco_types::Node;
use tokio::time::timeout;

use super::client::Client;
use crate::ResponseStream;
use crate::query::Query;
use crate::responses::is_gap;

/// A node that is still searching sends messages far more often than this.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const BATCH_BYTES: usize = 256 << 10;
/// If the lines for `--tail` exceed this size, the oldest ones are sent without waiting for the end. Each node has
/// already trimmed its own lines to the tail.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

/// A stream of lines in chronological order.
pub(super) struct Feed {
    host: String,
    responses: ResponseStream<v1::LogsResponse>,
    lines: VecDeque<v1::LogLine>,
}

impl Feed {
    pub(super) fn new(node: &Node, responses: ResponseStream<v1::LogsResponse>) -> Feed {
        Feed { host: node.hostname.to_string(), responses, lines: VecDeque::new() }
    }

    /// Waits until the feed has lines or has ended. A failure ends the feed with a warning.
    async fn fill(&mut self, client: &Client) {
        while self.lines.is_empty() {
            let problem = match timeout(IDLE_TIMEOUT, self.responses.next()).await {
                Ok(None) => return,
                Ok(Some(Ok(message))) => {
                    match message.event {
                        Some(Event::Lines(batch)) => self.lines = batch.lines.into(),
                        Some(Event::Warning(warning)) => client.outbox.warn(&warning.host, warning.message).await,
                        Some(Event::Line(_)) | None => {}
                    }
                    continue;
                }
                Ok(Some(Err(error))) => error.message,
                Err(_) => "the node stopped responding".to_owned(),
            };
            return client.outbox.warn(&self.host, format!("lines are missing: {problem}")).await;
        }
    }
}

/// Merges the feeds and sends their lines to the client. Returns the latest timestamp of a line without a sequence
/// number, in milliseconds, or 0 if there was none.
pub(super) async fn send_in_order(feeds: Vec<Feed>, query: &Query, client: &Client) -> u64 {
    let mut by_first_line: BTreeMap<(u64, u64, usize), Feed> = BTreeMap::new();
    let mut unsorted = Vec::from_iter(feeds.into_iter().enumerate());
    let mut buffer = LineBuffer::default();
    let mut last = None;
    let mut latest_unnumbered_ms = 0;
    loop {
        for (feed_index, mut feed) in unsorted.drain(..) {
            if feed.lines.is_empty() {
                buffer.send_unless_tail(query, client).await;
                feed.fill(client).await;
            }
            if let Some(first) = feed.lines.front() {
                by_first_line.insert((first.ts_ns, first.number, feed_index), feed);
            }
        }
        let Some(((ts_ns, number, feed_index), mut feed)) = by_first_line.pop_first() else { break };
        let Some(line) = feed.lines.pop_front() else { continue };
        unsorted.push((feed_index, feed));
        if number == 0 {
            latest_unnumbered_ms = latest_unnumbered_ms.max(line.ts_ms);
        } else if is_duplicate(&mut last, (ts_ns, number, feed_index), &line) {
            continue;
        }
        buffer.push(line);
        if buffer.bytes >= if query.tail.is_some() { MAX_BUFFERED_BYTES } else { BATCH_BYTES } {
            client.send(buffer.take_batch(), None).await;
        }
    }
    buffer.trim_to_tail(query);
    while !buffer.lines.is_empty() {
        client.send(buffer.take_batch(), None).await;
    }
    latest_unnumbered_ms
}

/// Returns whether a line duplicates the previous one, which happens if two nodes have a copy of it. `last` is the
/// previous line's timestamp, sequence number, feed index and replica.
fn is_duplicate(last: &mut Option<((u64, u64, usize), String)>, key: (u64, u64, usize), line: &v1::LogLine) -> bool {
    let ((ts_ns, number, feed_index), replica) = last.get_or_insert_with(|| ((0, 0, usize::MAX), String::new()));
    let is_same_line = (*ts_ns, *number) == (key.0, key.1) && *feed_index != key.2 && *replica == line.replica_id;
    (*ts_ns, *number, *feed_index) = key;
    replica.clone_from(&line.replica_id);
    is_same_line
}

/// The lines waiting to be sent.
#[derive(Default)]
struct LineBuffer {
    lines: VecDeque<v1::LogLine>,
    bytes: usize,
}

fn size(line: &v1::LogLine) -> usize {
    size_of::<v1::LogLine>() + line.line.len()
}

impl LineBuffer {
    fn push(&mut self, line: v1::LogLine) {
        self.bytes += size(&line);
        self.lines.push_back(line);
    }

    fn take_batch(&mut self) -> Vec<v1::LogLine> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while bytes < BATCH_BYTES
            && let Some(line) = self.lines.pop_front()
        {
            bytes += size(&line);
            batch.push(line);
        }
        self.bytes = self.bytes.saturating_sub(bytes);
        batch
    }

    async fn send_unless_tail(&mut self, query: &Query, client: &Client) {
        if query.tail.is_none() {
            client.send(self.take_batch(), None).await;
        }
    }

    /// Applies the tail limit to the merged lines, because each node that a rescheduled replica ran on returns its own
    /// tail.
    fn trim_to_tail(&mut self, query: &Query) {
        let Some(tail) = query.tail else { return };
        let (mut counts, mut kept) = (BTreeMap::<String, u32>::new(), VecDeque::new());
        for line in std::mem::take(&mut self.lines).into_iter().rev() {
            if !is_gap(&line) {
                let group = query.tail_group(&line.service, &line.replica_id).unwrap_or(&line.replica_id);
                let count = counts.entry(group.to_owned()).or_default();
                if *count == tail {
                    continue;
                }
                *count += 1;
            }
            kept.push_front(line);
        }
        // If the tail has as many lines as requested, drop the gaps (markers for missing lines) before it: the lines
        // that they stand for were not requested.
        let is_full = tail == 0 || counts.values().any(|count| *count == tail);
        while is_full && kept.front().is_some_and(is_gap) {
            kept.pop_front();
        }
        self.lines = kept;
    }
}
