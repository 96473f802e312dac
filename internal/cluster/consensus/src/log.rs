//! Stores the Raft entries, vote and committed index, on disk or, for simulations, in memory.
//!
//! No type here comes from openraft, because stored data must keep its meaning when that library changes
//! (`docs/adr/0002-openraft-prerelease.md`).
//!
//! Invariants of every [`LogStorage`]:
//! - A write is readable as soon as [`LogStorage::submit`] has returned, and durable when its completion reports
//!   success.
//! - Writes become durable, and their completions are called, in submission order.
//! - After the first failed write, every later one fails as well, because a log that has lost a write must not
//!   continue.

mod file_log;
mod frame;
mod index;
mod memory;
mod record;
mod recovery;
mod rewrite;
mod segment;
mod shared;
mod space;
mod writer;

#[cfg(test)]
mod tests;

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

pub use file_log::{FileLog, FileLogOptions};
pub use memory::MemoryLog;
pub(crate) use record::RECORD_OVERHEAD;
pub use record::{LogEntry, LogId, Member, Membership, Payload, Vote, VoterSet};
pub use recovery::LogOpenError;

/// Called once with the result of a write. Must return quickly, and must not call the log.
pub type Completion = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The log's vote and its positions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last vote cast.
    pub vote: Option<Vote>,
    /// An entry that is known to be committed. Later entries may be committed too.
    pub committed: Option<LogId>,
    /// The entries up to and including this one were purged, because a snapshot contains them.
    pub purged: Option<LogId>,
    /// The newest entry, or `purged` if the log is empty.
    pub last: Option<LogId>,
}

/// One change to the log.
#[derive(Debug, Clone)]
pub enum LogWrite {
    /// Stores a vote.
    Vote(Vote),
    /// Appends entries whose indexes follow the last one.
    Append(Vec<LogEntry>),
    /// Removes every entry after this one, or all entries for `None`.
    Truncate(Option<LogId>),
    /// Removes every entry up to and including this one.
    Purge(LogId),
    /// Records that this entry is committed. Completes immediately, and reaches the disk without its own sync.
    Committed(Option<LogId>),
}

/// The kind of transaction that needs log space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteKind {
    /// An ordinary transaction.
    Ordinary,
    /// A transaction with only deletes. It may use part of the log's space reserve, so that a full disk can be cleaned
    /// up.
    DeletesOnly,
}

/// The result of a request to reserve log space.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveOutcome {
    /// The space is reserved.
    Granted,
    /// Space is still being preallocated, or is reserved by other writes. Retry after [`LogStorage::space_changed`] or
    /// a short delay.
    Wait,
    /// The disk is full.
    Full,
}

/// Log statistics, for metrics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogUsage {
    /// The size of the log files in bytes, including preallocated space.
    pub file_bytes: u64,
    /// Bytes appended since the log was opened.
    pub appended_bytes: u64,
    /// The number of entries in the log.
    pub entries: u64,
    /// How long the last sync took.
    pub last_sync: Duration,
    /// How long the write or sync in progress has taken so far.
    pub pending_io: Duration,
    /// Syncs since the log was opened.
    pub syncs: u64,
    /// Whether the disk is full.
    pub disk_full: bool,
}

/// Durable storage for the entries, the vote and the committed index.
pub trait LogStorage: Send + Sync + 'static {
    /// Returns the log's vote and positions, including pending writes.
    fn state(&self) -> LogState;

    /// Returns the existing entries in an index range, in order: as many as fit into about `max_bytes`, but at least
    /// one. An unreadable entry must be an error, because the caller treats an empty result as the end of the log.
    fn read(&self, range: Range<u64>, max_bytes: u64) -> io::Result<Vec<LogEntry>>;

    /// Like [`LogStorage::read`], but never blocks. Returns `None` if an entry would have to be read from disk.
    fn read_from_memory(&self, _range: Range<u64>, _max_bytes: u64) -> Option<Vec<LogEntry>> {
        None
    }

    /// Queues a write. `done` is called when it is durable or has failed.
    fn submit(&self, write: LogWrite, done: Completion);

    /// Reserves space for a record of `bytes`. Granted space counts as used until [`LogStorage::release`].
    fn reserve(&self, bytes: u64, kind: WriteKind) -> ReserveOutcome;

    /// Releases space from [`LogStorage::reserve`], after the record was written or abandoned.
    fn release(&self, bytes: u64);

    /// Returns why the log no longer accepts writes, or `None` while it does.
    fn failure(&self) -> Option<String>;

    /// Returns a notifier that fires when space was preallocated, when the disk fills up or has free space again, and
    /// when the log fails.
    fn space_changed(&self) -> Arc<tokio::sync::Notify>;

    /// Returns statistics for metrics.
    fn usage(&self) -> LogUsage;

    /// Writes all queued records and closes the log. Later writes fail. Blocks for one sync.
    fn close(&self);

    /// Returns whether opening, reading and closing block, and therefore must not run on the async runtime's threads.
    fn blocks(&self) -> bool {
        true
    }
}
