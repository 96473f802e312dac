//! Adapts [`LogStorage`] to openraft's log traits.

use std::fmt::Debug;
use std::io;
use std::marker::PhantomData;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use futures_util::{Stream, stream};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{AsyncRuntime, OptionalSend, RaftLogReader};

use super::convert::{
    RaftEntryId, RaftLogEntry, entry_from_raft, entry_to_raft, log_id_from_raft, log_id_to_raft, vote_from_raft,
    vote_to_raft,
};
use super::types::{LeaderId, Types};
use crate::log::{LogEntry, LogStorage, LogWrite};
use crate::runtime::blocking;

/// The approximate number of bytes read from the log at a time.
const READ_BYTES: u64 = 1 << 20;

/// Any [`LogStorage`] as openraft's log, for a runtime `R`.
pub(crate) struct LogAdapter<R> {
    log: Arc<dyn LogStorage>,
    runtime: PhantomData<fn() -> R>,
}

impl<R> LogAdapter<R> {
    pub(crate) fn new(log: Arc<dyn LogStorage>) -> Self {
        LogAdapter { log, runtime: PhantomData }
    }

    async fn read(&self, range: Range<u64>) -> io::Result<Vec<RaftLogEntry>> {
        self.read_stored(range).await?.into_iter().map(entry_to_raft).collect()
    }

    /// Reads entries. Those that are not in memory are read on a blocking thread, so that a slow disk does not make a
    /// leader miss its heartbeats while it sends old entries to a follower.
    async fn read_stored(&self, range: Range<u64>) -> io::Result<Vec<LogEntry>> {
        let blocks = self.log.blocks();
        if blocks && let Some(entries) = self.log.read_from_memory(range.clone(), READ_BYTES) {
            return Ok(entries);
        }
        let log = self.log.clone();
        blocking(blocks, move || log.read(range, READ_BYTES)).await
    }

    /// Queues a write without waiting. Writes stay in order, and a failed write fails all later ones.
    fn submit(&self, write: LogWrite) {
        self.log.submit(write, Box::new(|_result| {}));
    }
}

impl<R> Clone for LogAdapter<R> {
    fn clone(&self) -> Self {
        LogAdapter::new(self.log.clone())
    }
}

fn index_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl<R: AsyncRuntime> RaftLogReader<Types<R>> for LogAdapter<R> {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<RaftLogEntry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // Read in chunks, because at startup the range may cover the whole log.
        let state = (self.clone(), index_range(&range), Vec::new().into_iter());
        stream::unfold(state, |(log, mut range, mut chunk)| async move {
            let mut next: Option<RaftLogEntry> = chunk.next();
            if next.is_none() && !range.is_empty() {
                match log.read(range.clone()).await {
                    Ok(entries) => chunk = entries.into_iter(),
                    Err(error) => {
                        range.start = range.end;
                        return Some((Err(error), (log, range, chunk)));
                    }
                }
                next = chunk.next();
            }
            let entry = next?;
            range.start = entry.log_id.index + 1;
            Some((Ok(entry), (log, range, chunk)))
        })
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<RaftLogEntry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let mut range = index_range(&range);
        let mut entries = Vec::new();
        while !range.is_empty() {
            let chunk = self.read(range.clone()).await?;
            let Some(last) = chunk.last() else { break };
            range.start = last.log_id.index + 1;
            entries.extend(chunk);
        }
        Ok(entries)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<RaftLogEntry>, io::Error> {
        self.read(start..end).await
    }

    async fn read_vote(&mut self) -> Result<Option<openraft::Vote<LeaderId>>, io::Error> {
        Ok(self.log.state().vote.map(vote_to_raft))
    }
}

impl<R: AsyncRuntime> RaftLogStorage<Types<R>> for LogAdapter<R> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types<R>>, io::Error> {
        let state = self.log.state();
        Ok(LogState {
            last_purged_log_id: state.purged.map(log_id_to_raft),
            last_log_id: state.last.map(log_id_to_raft),
        })
    }

    async fn get_log_reader(&mut self) -> Self::LogReader {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &openraft::Vote<LeaderId>) -> Result<(), io::Error> {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let done = Box::new(move |result| {
            // Fails only if Raft has stopped.
            let _ = sender.send(result);
        });
        self.log.submit(LogWrite::Vote(vote_from_raft(vote)), done);
        receiver.await.map_err(|_| io::Error::other("the Raft log was closed during a write"))?
    }

    async fn save_committed(&mut self, committed: Option<RaftEntryId>) -> Result<(), io::Error> {
        self.submit(LogWrite::Committed(committed.as_ref().map(log_id_from_raft)));
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<RaftEntryId>, io::Error> {
        let state = self.log.state();
        let Some(id) = state.committed else { return Ok(None) };
        // The committed index is written before the batch that contains its entry, and a crash may have truncated that
        // batch. The entry is then missing, or the log still has the older entry that it should have replaced. This
        // node has not acknowledged the batch, so the index can be ignored and the leader resends it.
        let is_purged = state.purged.is_some_and(|purged| id.index <= purged.index);
        let entries = self.read_stored(id.index..id.index.saturating_add(1)).await?;
        let is_in_log = entries.iter().any(|entry| entry.id == id);
        Ok((is_purged || is_in_log).then(|| log_id_to_raft(id)))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types<R>>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = RaftLogEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(entry_from_raft).collect();
        self.log.submit(LogWrite::Append(entries), Box::new(move |result| callback.io_completed(result)));
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<RaftEntryId>) -> Result<(), io::Error> {
        self.submit(LogWrite::Truncate(last_log_id.as_ref().map(log_id_from_raft)));
        Ok(())
    }

    async fn purge(&mut self, log_id: RaftEntryId) -> Result<(), io::Error> {
        self.submit(LogWrite::Purge(log_id_from_raft(&log_id)));
        Ok(())
    }
}
