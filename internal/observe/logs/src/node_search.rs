//! Serves a search from the log lines stored on this node.

use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt};
use jaco_proto::v1;
use jaco_types::{ErrorCode, LoggedContainer, UserError};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::block::Entry;
use crate::disk::{Disk, LogStreamId};
use crate::error::LogError;
use crate::query::Query;
use crate::responses::{Outbox, entry_to_wire, line_to_wire, response_stream};
use crate::scan::{Scan, Unread};
use crate::shared_disk::{Cursor, blocking};
use crate::{Logs, ReadOptions, ResponseStream};

/// If no line is stored for this long, a stream in follow mode checks whether the disk is full.
const IDLE_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
/// A block may contain a hundred thousand short lines, which would not fit in one message.
const MAX_LINES_PER_MESSAGE: usize = 4096;

impl Logs {
    /// Searches this node's logs. The first message has no lines and arrives within a few seconds. Later messages
    /// arrive at least as often while the search is running.
    ///
    /// Without `follow`, returns this node's own lines, and its copies of the lines of nodes that are not in
    /// `answering`, in chronological order. The first message contains the cursor after them (the next sequence number
    /// to read in each log stream). With `follow`, returns this node's lines after the request's cursor as they arrive.
    ///
    /// Errors: `internal` if this node cannot access its log files; with `follow`, `disk_full` if it cannot store
    /// lines.
    pub fn search_node(&self, request: v1::NodeLogSearch) -> ResponseStream<v1::LogsResponse> {
        let logs = self.clone();
        response_stream(|outbox| async move {
            if request.follow {
                logs.send_new(request, &outbox).await
            } else {
                logs.send_stored(request, &outbox).await
            }
        })
    }

    async fn send_stored(&self, request: v1::NodeLogSearch, outbox: &Outbox) -> Result<(), UserError> {
        let query = Arc::new(Query::new(&request)?);
        let local_node = self.parts().node;
        let host = self.parts().hostname.as_str();
        let is_wanted = |container: &LoggedContainer| {
            query.includes_containers()
                && query.matches_service(container.deployment.as_str(), container.service.as_str())
                && query.matches_replica(container.replica.as_str())
        };
        let mut warnings = Vec::new();
        let mut unstored = Vec::new();
        match self.disk().with(Disk::ensure_space).await {
            Ok(()) => warnings = self.catch_up(is_wanted).await,
            Err(error) if error.code == ErrorCode::DiskFull => unstored = self.unstored(is_wanted).await,
            Err(error) => return Err(error),
        }
        if !unstored.is_empty() {
            warnings.push(
                "the node's disk is full; of the lines printed since then, only the most recent ones of each \
                 container are shown"
                    .to_owned(),
            );
        }
        let wanted = Arc::clone(&query);
        let is_searched = move |stream_id: &LogStreamId| {
            stream_id.origin == local_node || !request.answering.contains(&stream_id.origin.0)
        };
        let (mut unread, mut cursor) =
            self.disk().with(move |disk| files_to_search(disk, &wanted, is_searched)).await?;
        cursor.insert(local_node.to_string(), 0);
        unstored.retain(|(_, entry)| query.matches(&entry.candidate()));
        unread.extend(unstored.into_iter().map(|(log_stream, entry)| Unread::line(&Arc::new(log_stream), entry)));
        outbox.send_lines(Vec::new(), Some(cursor)).await;
        for warning in warnings {
            outbox.warn(host, warning).await;
        }
        let mut scan = Scan::new(query, unread);
        while !scan.is_done() {
            let host = host.to_owned();
            let step = move || {
                let lines = scan
                    .step()?
                    .into_iter()
                    .map(|(log_stream, entry)| entry_to_wire(&log_stream, entry, &host))
                    .collect();
                Ok((scan, lines))
            };
            let lines;
            (scan, lines) = self.run_step(step).await?;
            outbox.send_lines(lines, None).await;
        }
        Ok(())
    }

    /// Runs one search step once a permit is available. The step gets its own task, because a stream whose client is
    /// not reading is not polled, and would hold on to the permit.
    async fn run_step<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, UserError> {
        let permits = Arc::clone(&self.0.search_permits);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let permit = permits.acquire_owned().await;
            blocking(move || step().inspect(|_| drop(permit))).await
        });
        let result = task.join_next().await.and_then(Result::ok);
        result.unwrap_or_else(|| Err(LogError::SearchAborted.into()))
    }

    async fn send_new(&self, mut request: v1::NodeLogSearch, outbox: &Outbox) -> Result<(), UserError> {
        let local_node = self.parts().node;
        let search = request.search.get_or_insert_default();
        let mut cursor = search.after.take().unwrap_or_default().next;
        // If this node contributed to the cursor, the cursor covers all log streams that it had then, so all lines of
        // any other log stream are new. Drop the time filter, which depends on this node's clock.
        if cursor.contains_key(&local_node.to_string()) {
            search.from_ms = None;
        }
        let query = Arc::new(Query::new(&request)?);
        let mut appended = self.disk().appended();
        self.disk().with(Disk::ensure_space).await?;
        outbox.send_lines(Vec::new(), None).await;
        loop {
            appended.mark_unchanged();
            let wanted = Arc::clone(&query);
            let is_wanted = move |stream_id: &LogStreamId| {
                stream_id.origin == local_node
                    && wanted.matches_service(stream_id.deployment.as_str(), stream_id.service.as_str())
            };
            let batches = self.disk().read_after(cursor.clone(), query.since_ns, is_wanted).await?;
            if batches.is_empty() && timeout(IDLE_CHECK_INTERVAL, appended.changed()).await.is_err() {
                self.disk().with(Disk::ensure_space).await?;
            }
            for (stream_id, mut entries) in batches {
                while !entries.is_empty() {
                    let later = entries.split_off(entries.len().min(MAX_LINES_PER_MESSAGE));
                    let entries = std::mem::replace(&mut entries, later);
                    let new_position =
                        entries.last().map(|last| (stream_id.to_string(), last.number.saturating_add(1)));
                    cursor.extend(new_position.clone());
                    let lines = self.wanted_lines(stream_id.clone(), entries, Arc::clone(&query)).await?;
                    outbox.send_lines(lines, Some(Cursor::from_iter(new_position))).await;
                }
            }
        }
    }

    async fn wanted_lines(
        &self,
        stream_id: LogStreamId,
        entries: Vec<Entry>,
        query: Arc<Query>,
    ) -> Result<Vec<v1::LogLine>, UserError> {
        let host = self.parts().hostname.to_string();
        self.run_step(move || {
            let wanted = entries.into_iter().filter(|entry| query.matches(&entry.candidate()));
            Ok(wanted.map(|entry| entry_to_wire(&stream_id, entry, &host)).collect())
        })
        .await
    }

    /// Reads a container's log from Docker, one line per message. Releases without stored logs use this call.
    pub fn read_engine(&self, request: &v1::NodeLogsRequest) -> ResponseStream<v1::LogsResponse> {
        let read_options = ReadOptions { follow: request.follow, since_ms: request.since_ms, tail: request.tail };
        let replica_id = request.replica_id.clone();
        let host = self.parts().hostname.to_string();
        let message = move |line| {
            let line = v1::LogLine { replica_id: replica_id.clone(), host: host.clone(), ..line_to_wire(line) };
            v1::LogsResponse { event: Some(v1::logs_response::Event::Line(line)) }
        };
        self.parts().engine.read(&request.container_id, read_options).map_ok(message).boxed()
    }
}

/// Returns the files that a search must read, and the cursor after them.
fn files_to_search(
    disk: &Disk,
    query: &Query,
    is_searched: impl Fn(&LogStreamId) -> bool,
) -> std::io::Result<(Vec<Unread>, Cursor)> {
    let mut unread = Vec::new();
    let mut cursor = Cursor::new();
    for (stream_id, log_stream) in &disk.log_streams {
        if !is_searched(stream_id) || !query.matches_service(stream_id.deployment.as_str(), stream_id.service.as_str())
        {
            continue;
        }
        cursor.insert(stream_id.to_string(), log_stream.next());
        let stream_id = Arc::new(stream_id.clone());
        let gap = log_stream.eviction_gap().filter(|gap| query.matches(&gap.candidate()));
        unread.extend(gap.map(|gap| Unread::line(&stream_id, gap)));
        let parts = log_stream.parts()?.into_iter().filter(|part| query.overlaps(part.span));
        unread.extend(parts.map(|part| Unread::part(&stream_id, part)));
    }
    Ok((unread, cursor))
}
