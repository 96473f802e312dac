//! Keeps all log files on a node, including its copies of other nodes' logs, within the quota and the retention period.
//! Blocks on disk I/O.
//!
//! The lines that one service prints on one node form a *log stream*, and each has a sequence number in it. New lines
//! are appended to the stream's *journal*, a small uncompressed file. A full journal is compressed into a larger file,
//! a *segment*, and old lines are deleted one segment at a time. See [`crate::log_stream`] for the files.
//!
//! A reader keeps a *cursor*: the next sequence number that it needs from each log stream. A container's *position* is
//! how much of its Docker log has been stored.

use std::collections::btree_map::Entry as Slot;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_types::{DeploymentName, LogLine, LogStream, NodeId, ServiceName};

use crate::block::{Entry, Position, Source, State};
use crate::log_stream::LogStreamFiles;

/// The minimum quota if other data has filled the disk, so that the newest lines are available to show the cause.
const MIN_QUOTA_BYTES: u64 = 8 << 20;
/// No lines are stored with less free space than this. It is twice what the Raft store requires for a write.
const MIN_FREE_BYTES: u64 = 64 << 20;
const HOUR_NS: u64 = 3_600_000_000_000;

/// The location and limits of the logs.
#[derive(Clone)]
pub struct Options {
    /// The log directory, which is created on first use.
    pub dir: PathBuf,
    /// The quota for the node's own lines and its copies combined.
    pub quota_bytes: u64,
    /// Older lines are deleted within a day.
    pub retention: Duration,
    /// Measures the disk that holds the log directory.
    pub space: Arc<dyn Fn() -> DiskSpace + Send + Sync>,
}

/// Disk space, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct DiskSpace {
    /// The current free space.
    pub free: u64,
    /// The space that the logs must leave free.
    pub reserve: u64,
}

/// Identifies a log stream: the lines that one service printed on one node. Its string form is the name of its
/// directory and its key in a cursor.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogStreamId {
    pub(crate) deployment: DeploymentName,
    pub(crate) service: ServiceName,
    /// The node on which the lines were printed.
    pub(crate) origin: NodeId,
}

impl fmt::Display for LogStreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}@{}", self.deployment, self.service, self.origin)
    }
}

impl LogStreamId {
    pub(crate) fn parse(text: &str) -> Option<LogStreamId> {
        let [deployment, service, origin] = Vec::from_iter(text.split('@')).try_into().ok()?;
        Some(LogStreamId {
            deployment: DeploymentName::new(deployment).ok()?,
            service: ServiceName::new(service).ok()?,
            origin: NodeId(u64::from_str_radix(origin, 16).ok()?),
        })
    }
}

/// New lines from one container.
#[derive(Clone)]
pub(crate) struct LineBatch {
    pub(crate) log_stream: LogStreamId,
    pub(crate) source: Arc<Source>,
    pub(crate) lines: Vec<LogLine>,
    /// If `lines` contains a gap (a marker for missing lines), the time at which the gap starts: the timestamp of the
    /// container's last stored line, or the container's start time if no line is stored yet.
    pub(crate) gap_since_ns: u64,
    /// The Docker container ID, and the container's position after these lines.
    pub(crate) position: Option<(String, Position)>,
}

pub(crate) struct Disk {
    options: Options,
    pub(crate) log_streams: BTreeMap<LogStreamId, LogStreamFiles>,
    /// The minimum sequence number for a new line: the daemon's start time in microseconds. This prevents reusing a
    /// number if the disk lost its newest lines while another node's copy or a reader's cursor still refers to them.
    min_number: u64,
    /// Whether the disk had space for more lines when it was last measured.
    had_space: bool,
}

impl Disk {
    pub(crate) fn open(options: Options, now_ms: u64) -> io::Result<Disk> {
        jaco_fs::create_private_directory(&options.dir)?;
        let dirs = std::fs::read_dir(&options.dir)?;
        let mut disk =
            Disk { options, log_streams: BTreeMap::new(), min_number: now_ms.saturating_mul(1000), had_space: false };
        for dir in dirs {
            if let Some(stream_id) = dir?.file_name().to_str().and_then(LogStreamId::parse) {
                disk.log_stream_mut(&stream_id)?;
            }
        }
        Ok(disk)
    }

    fn log_stream_mut(&mut self, stream_id: &LogStreamId) -> io::Result<&mut LogStreamFiles> {
        let segment_bytes = (self.options.quota_bytes / 1024).clamp(64 << 10, 4 << 20);
        Ok(match self.log_streams.entry(stream_id.clone()) {
            Slot::Occupied(known) => known.into_mut(),
            Slot::Vacant(new) => {
                new.insert(LogStreamFiles::open(self.options.dir.join(stream_id.to_string()), segment_bytes)?)
            }
        })
    }

    /// Returns the disk space that all log streams use.
    pub(crate) fn bytes(&self) -> u64 {
        self.log_streams.values().map(LogStreamFiles::bytes).sum()
    }

    /// Assigns sequence numbers to this node's lines and stores them.
    pub(crate) fn append(&mut self, batch: LineBatch) -> io::Result<()> {
        let min_number = self.min_number;
        let log_stream = self.writable(&batch.log_stream)?;
        let numbers = log_stream.next().max(min_number)..;
        let entry = |(line, number): (LogLine, u64)| {
            let since_ns =
                if line.stream == LogStream::Lost { batch.gap_since_ns.min(line.time_ns) } else { line.time_ns };
            Entry { since_ns, ..Entry::new(number, &batch.source, line) }
        };
        let entries = Vec::from_iter(batch.lines.into_iter().zip(numbers).map(entry));
        log_stream.append(&entries, State { positions: batch.position.into_iter().collect(), ..State::default() })
    }

    /// Stores those of another node's lines that are not stored yet. Returns the next sequence number that this node
    /// lacks.
    pub(crate) fn append_copy(&mut self, stream_id: &LogStreamId, mut entries: Vec<Entry>) -> io::Result<u64> {
        let next = self.log_streams.get(stream_id).map_or(0, LogStreamFiles::next);
        entries.retain(|entry| entry.number >= next);
        if entries.is_empty() {
            return Ok(next);
        }
        let log_stream = self.writable(stream_id)?;
        log_stream.append(&entries, State::default())?;
        Ok(log_stream.next())
    }

    /// Returns a log stream for writing. Frees space first if the stream is new, its journal is full, or the disk was
    /// full at the last check. Checking on every write is unnecessary, because a journal holds only about 256 KiB.
    fn writable(&mut self, stream_id: &LogStreamId) -> io::Result<&mut LogStreamFiles> {
        if !self.had_space || self.log_streams.get(stream_id).is_none_or(LogStreamFiles::has_full_journal) {
            self.ensure_space()?;
        }
        self.log_stream_mut(stream_id)
    }

    /// Deletes lines until the rest fit.
    ///
    /// Errors: [`ErrorKind::StorageFull`] if no more lines may be stored.
    pub(crate) fn ensure_space(&mut self) -> io::Result<()> {
        let DiskSpace { free, reserve } = (self.options.space)();
        let available_bytes = (self.bytes().saturating_add(free)).saturating_sub(reserve.max(MIN_FREE_BYTES));
        let allowed_bytes = self.options.quota_bytes.min(available_bytes.max(MIN_QUOTA_BYTES));
        self.had_space = false;
        while self.bytes() > allowed_bytes
            && let Some(log_stream) = self.next_to_evict().and_then(|stream_id| self.log_streams.get_mut(&stream_id))
        {
            log_stream.evict_oldest()?;
        }
        self.had_space = (self.options.space)().free >= MIN_FREE_BYTES;
        if self.had_space { Ok(()) } else { Err(ErrorKind::StorageFull.into()) }
    }

    /// Returns the log stream with the oldest lines of the service that uses the most space. A service within its equal
    /// share therefore loses no lines.
    fn next_to_evict(&self) -> Option<LogStreamId> {
        let with_lines = || {
            self.log_streams
                .iter()
                .filter_map(|(stream_id, log_stream)| Some((stream_id, log_stream, log_stream.oldest()?)))
        };
        let mut by_service: BTreeMap<_, u64> = BTreeMap::new();
        for (stream_id, log_stream, _) in with_lines() {
            *by_service.entry((&stream_id.deployment, &stream_id.service)).or_default() += log_stream.bytes();
        }
        let (largest, _) = by_service.into_iter().max_by_key(|(_, bytes)| *bytes)?;
        let largest_service_streams =
            with_lines().filter(|(stream_id, ..)| (&stream_id.deployment, &stream_id.service) == largest);
        largest_service_streams.min_by_key(|(.., oldest)| oldest.latest_ns).map(|(stream_id, ..)| stream_id.clone())
    }

    /// Deletes lines that are past the retention period. Must be called once an hour.
    ///
    /// A clock that is far ahead must not erase all lines at once, so one call deletes at most the oldest segment and
    /// the segments that end within a day after it.
    pub(crate) fn expire(&mut self, now_ms: u64) -> io::Result<()> {
        let now_ns = now_ms.saturating_mul(1_000_000);
        let cutoff_ns = now_ns.saturating_sub(u64::try_from(self.options.retention.as_nanos()).unwrap_or(u64::MAX));
        // Defer this error, because a full disk must not prevent the deletions below.
        let close_result = self
            .log_streams
            .values_mut()
            .try_for_each(|log_stream| log_stream.close_before(now_ns.saturating_sub(24 * HOUR_NS)));
        let oldest_ns = self.log_streams.values().filter_map(LogStreamFiles::first_end_ns).min();
        let before_ns = oldest_ns.map_or(cutoff_ns, |oldest_ns| cutoff_ns.min(oldest_ns.saturating_add(24 * HOUR_NS)));
        let mut unused = Vec::new();
        for (stream_id, log_stream) in &mut self.log_streams {
            log_stream.delete_before(before_ns)?;
            if log_stream.delete_if_unused()? {
                // Never reuse the deleted log stream's sequence numbers, because copies and cursors still refer to
                // them.
                self.min_number = self.min_number.max(log_stream.next());
                unused.push(stream_id.clone());
            }
        }
        self.log_streams.retain(|stream_id, _| !unused.contains(stream_id));
        close_result
    }

    /// Returns how much of a container's log is stored. After a cluster restore, the position may be in a log stream of
    /// this node's former ID.
    pub(crate) fn position(&mut self, container: &str) -> Option<Position> {
        let known =
            self.log_streams.values_mut().filter_map(|log_stream| log_stream.positions().get(container).copied());
        known.max_by_key(|position| position.latest_ns)
    }

    /// See [`LogStreamFiles::positions_lost_at_ns`].
    pub(crate) fn positions_lost_at_ns(&self, stream_id: &LogStreamId) -> u64 {
        self.log_streams.get(stream_id).map_or(0, LogStreamFiles::positions_lost_at_ns)
    }

    /// Removes the read positions of all containers except these.
    pub(crate) fn retain_positions(&mut self, containers: &BTreeSet<String>) {
        for log_stream in self.log_streams.values_mut() {
            log_stream.positions().retain(|id, _| containers.contains(id));
        }
    }
}
