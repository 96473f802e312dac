//! Stores the Raft log in segment files. One thread writes and syncs, and another preallocates new segments.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use prost::Message;

use super::frame::read_frame;
use super::index::{Location, Lookup};
use super::record::{LogEntry, LogId, Record, RecordKind};
use super::recovery::{LogOpenError, Recovered, UnconfirmedRange, recover};
use super::rewrite::{clear_torn_write, rewrite_range};
use super::segment::{FORMAT_VERSION, SegmentHeader, create_segment, open_for_write, segment_path};
use super::shared::{Memory, Shared};
use super::space::{Space, SpaceOptions};
use super::writer::{Request, Writer};
use super::{Completion, LogState, LogStorage, LogUsage, LogWrite, ReserveOutcome, WriteKind};
use crate::data_dir::remove_temporary_files;

/// Settings of a [`FileLog`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileLogOptions {
    /// The segment directory. It is created with mode 0700 if it is missing.
    pub directory: PathBuf,
    /// The data directory's incarnation ID, which changes with each cluster restore or recovery. It is written into
    /// every segment.
    pub incarnation: u64,
    /// The size of new segments in bytes. Must be at least four times `max_record_bytes`.
    pub segment_bytes: u64,
    /// The maximum size of an appended record in bytes.
    pub max_record_bytes: u64,
    /// The size of the in-memory entry cache in bytes. Older entries are read from disk.
    pub cache_bytes: u64,
    /// Below this many free bytes the disk counts as full.
    pub min_free_bytes: u64,
    /// How often free space is checked, which bounds how long it takes to notice freed space on a full disk.
    pub check_interval: Duration,
}

impl FileLogOptions {
    /// Returns the daemon's settings: 8 MiB segments, records of up to 1.25 MiB, a 4 MiB cache, and 32 MiB of disk
    /// space left free.
    pub fn new(directory: impl Into<PathBuf>, incarnation: u64) -> Self {
        FileLogOptions {
            directory: directory.into(),
            incarnation,
            segment_bytes: 8 << 20,
            max_record_bytes: 5 << 18,
            cache_bytes: 4 << 20,
            min_free_bytes: 32 << 20,
            check_interval: Duration::from_millis(500),
        }
    }

    /// Returns the number of preallocated bytes that a write must leave free.
    fn reserve(&self, kind: WriteKind) -> u64 {
        match kind {
            WriteKind::Ordinary => self.segment_bytes / 4,
            WriteKind::DeletesOnly => self.segment_bytes / 8,
        }
    }
}

/// A Raft log stored in segment files.
pub struct FileLog {
    options: FileLogOptions,
    shared: Arc<Shared>,
    requests: Mutex<Option<Sender<Request>>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl FileLog {
    /// Opens the log in a directory, or creates an empty one. Blocks while it reads the segments.
    ///
    /// A torn tail, left by a crash during an unacknowledged write, is truncated with a warning. Any other unreadable
    /// data is an error, and nothing on disk is changed in that case. Data that may exist only in the page cache is
    /// rewritten.
    pub fn open(options: FileLogOptions) -> Result<FileLog, LogOpenError> {
        let io_error = |source| LogOpenError::Io { path: options.directory.clone(), source };
        jaco_fs::create_directory(&options.directory, 0o700).map_err(io_error)?;
        let recovered = match recover(&options.directory, options.incarnation)? {
            Some(recovered) => recovered,
            None => {
                create_segment(&options.directory, header(&options, 0)).map_err(io_error)?;
                recover(&options.directory, options.incarnation)?
                    .ok_or_else(|| LogOpenError::Missing { path: segment_path(&options.directory, 0) })?
            }
        };
        remove_temporary_files(&options.directory).map_err(io_error)?;
        let path = segment_path(&options.directory, recovered.active);
        let file = open_active(&options, &path, &recovered).map_err(|source| LogOpenError::Io { path, source })?;
        FileLog::start(options, recovered, file)
            .map_err(|source| LogOpenError::Io { path: "jaco-log thread".into(), source })
    }

    fn start(options: FileLogOptions, recovered: Recovered, file: File) -> io::Result<FileLog> {
        let segment_to_create = (!recovered.has_next_segment).then_some(recovered.active + 1);
        let memory =
            Memory { index: recovered.index, vote: recovered.heading.vote, committed: recovered.heading.committed };
        let shared = Arc::new(Shared {
            memory: Mutex::new(memory),
            space: Space::new(segment_to_create),
            appended_bytes: AtomicU64::new(0),
            failure: OnceLock::new(),
            stopped: AtomicBool::new(false),
            queued: AtomicU64::new(0),
            tail: AtomicU64::new(recovered.tail.into()),
            size: AtomicU64::new(recovered.size),
            segments: AtomicU64::new(recovered.segments.len() as u64),
            reserved_bytes: AtomicU64::new(0),
            last_sync_nanos: AtomicU64::new(0),
            syncs: AtomicU64::new(0),
            io_started_at: Mutex::default(),
        });
        let (sender, receiver) = channel();
        let writer = Writer {
            directory: options.directory.clone(),
            file,
            segment: recovered.active,
            size: recovered.size,
            tail: recovered.tail,
            durable_offset: recovered.tail,
            heading: recovered.heading,
            highest: recovered.segments,
            cache_bytes: options.cache_bytes,
            shared: shared.clone(),
        };
        let space_options = SpaceOptions {
            directory: options.directory.clone(),
            header: header(&options, 0),
            min_free_bytes: options.min_free_bytes,
            check_interval: options.check_interval,
        };
        let log = FileLog { options, shared, requests: Mutex::new(Some(sender)), threads: Mutex::new(Vec::new()) };
        let space_shared = log.shared.clone();
        log.spawn("jaco-log-space", move || space_shared.space.run(&space_options))?;
        log.spawn("jaco-log-writer", move || writer.run(&receiver))?;
        Ok(log)
    }

    fn spawn(&self, name: &str, body: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(body)?;
        self.threads.lock().unwrap_or_else(PoisonError::into_inner).push(thread);
        Ok(())
    }

    fn read_stored(&self, id: LogId, location: Location, file: &mut Option<(u64, File)>) -> io::Result<LogEntry> {
        let (segment, file) = match file.take() {
            Some((segment, open)) if segment == location.segment => file.insert((segment, open)),
            Some(_) | None => {
                let opened = File::open(segment_path(&self.options.directory, location.segment))?;
                file.insert((location.segment, opened))
            }
        };
        let mut frame = vec![0; location.length as usize];
        file.read_exact_at(&mut frame, location.offset.into())?;
        let entry = decode_entry(&frame, *segment, location.offset);
        entry.filter(|entry| entry.id == id).ok_or_else(|| {
            let path = segment_path(&self.options.directory, *segment);
            let position = format!("{} at byte {}", path.display(), location.offset);
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("cannot read Raft log entry {} from {position}", id.index),
            )
        })
    }
}

fn header(options: &FileLogOptions, segment: u64) -> SegmentHeader {
    SegmentHeader { format: FORMAT_VERSION, incarnation: options.incarnation, segment, size: options.segment_bytes }
}

/// Opens the active segment for appending, after making all recovered data durable and clearing any torn tail.
fn open_active(options: &FileLogOptions, path: &Path, recovered: &Recovered) -> io::Result<File> {
    let UnconfirmedRange { segment, from, to } = recovered.unconfirmed;
    rewrite_range(&open_for_write(&options.directory, segment)?, from.into(), to.into())?;
    let file = open_for_write(&options.directory, recovered.active)?;
    if let Some(torn) = recovered.torn_tail {
        tracing::warn!(
            file = %path.display(),
            offset = torn.offset,
            bytes = torn.bytes,
            "truncated an incomplete, unacknowledged write at the end of the Raft log"
        );
        let offset = u64::from(torn.offset);
        clear_torn_write(&file, offset, offset + torn.bytes.saturating_sub(1), recovered.size)?;
    }
    Ok(file)
}

fn decode_entry(frame: &[u8], segment: u64, offset: u32) -> Option<LogEntry> {
    let frame = read_frame(frame, segment, 0, offset)?;
    match Record::decode(frame.body).ok()?.kind? {
        RecordKind::Entry(entry) => Some(entry),
        RecordKind::Vote(_)
        | RecordKind::Committed(_)
        | RecordKind::Truncate(_)
        | RecordKind::Purge(_)
        | RecordKind::Heading(_)
        | RecordKind::Seal(_)
        | RecordKind::Marker(_) => None,
    }
}

impl LogStorage for FileLog {
    fn state(&self) -> LogState {
        let memory = self.shared.memory();
        LogState {
            vote: memory.vote,
            committed: memory.committed,
            purged: memory.index.purged(),
            last: memory.index.last(),
        }
    }

    fn read(&self, range: Range<u64>, max_bytes: u64) -> io::Result<Vec<LogEntry>> {
        let found = self.shared.memory().index.find(range, max_bytes);
        let mut file = None;
        found
            .into_iter()
            .map(|found| match found {
                Lookup::Cached(entry) => Ok(entry),
                Lookup::Stored(id, location) => self.read_stored(id, location, &mut file),
            })
            .collect()
    }

    fn read_from_memory(&self, range: Range<u64>, max_bytes: u64) -> Option<Vec<LogEntry>> {
        let found = self.shared.memory().index.find(range, max_bytes);
        let in_memory = |found| match found {
            Lookup::Cached(entry) => Some(entry),
            Lookup::Stored(..) => None,
        };
        found.into_iter().map(in_memory).collect()
    }

    fn submit(&self, write: LogWrite, done: Completion) {
        if self.shared.stopped.load(Ordering::Acquire) {
            return done(Err(self.shared.stopped()));
        }
        // The lock is also held while sending, so that the queue has the same order as the in-memory state.
        let mut memory = self.shared.memory();
        if let Err(error) = update_memory(&mut memory, &write) {
            drop(memory);
            return done(Err(error));
        }
        // The writer includes the committed index in its next write, so there is no need to wake it.
        if matches!(write, LogWrite::Committed(_)) {
            drop(memory);
            return done(Ok(()));
        }
        self.shared.queued.fetch_add(1, Ordering::AcqRel);
        let requests = self.requests.lock().unwrap_or_else(PoisonError::into_inner);
        let rejected = match requests.as_ref() {
            Some(sender) => sender.send(Request::Write(write, done)).err().map(|error| error.0),
            None => Some(Request::Write(write, done)),
        };
        drop((requests, memory));
        if let Some(Request::Write(_, done)) = rejected {
            done(Err(self.shared.stopped()));
        }
    }

    fn reserve(&self, bytes: u64, kind: WriteKind) -> ReserveOutcome {
        let shared = &self.shared;
        let full = shared.space.disk_full();
        if full && kind == WriteKind::Ordinary {
            return ReserveOutcome::Full;
        }
        // The end of a segment counts as used, because the largest record might not fit into it.
        let unusable = self.options.max_record_bytes;
        let size = shared.size.load(Ordering::Acquire);
        let mut available = size.saturating_sub(shared.tail.load(Ordering::Acquire)).saturating_sub(unusable);
        if shared.space.next_segment_ready() {
            available += self.options.segment_bytes.saturating_sub(unusable);
        }
        let needed = bytes + self.options.reserve(kind);
        let granted = shared.reserved_bytes.fetch_add(bytes, Ordering::AcqRel);
        if available.saturating_sub(granted) >= needed {
            return ReserveOutcome::Granted;
        }
        shared.reserved_bytes.fetch_sub(bytes, Ordering::AcqRel);
        if full { ReserveOutcome::Full } else { ReserveOutcome::Wait }
    }

    fn release(&self, bytes: u64) {
        self.shared.reserved_bytes.fetch_sub(bytes, Ordering::AcqRel);
    }

    fn failure(&self) -> Option<String> {
        let write_failure = self.shared.failure.get().map(|(_, reason)| reason.clone());
        let reason = write_failure.or_else(|| self.shared.space.failure())?;
        Some(format!("cannot write the Raft log in {}: {reason}", self.options.directory.display()))
    }

    fn space_changed(&self) -> Arc<tokio::sync::Notify> {
        self.shared.space.notify()
    }

    fn usage(&self) -> LogUsage {
        let shared = &self.shared;
        let segments = shared.segments.load(Ordering::Relaxed) + u64::from(shared.space.next_segment_ready());
        LogUsage {
            file_bytes: segments * self.options.segment_bytes,
            appended_bytes: shared.appended_bytes.load(Ordering::Relaxed),
            entries: shared.memory().index.len(),
            last_sync: Duration::from_nanos(shared.last_sync_nanos.load(Ordering::Relaxed)),
            pending_io: shared.pending_io(),
            syncs: shared.syncs.load(Ordering::Relaxed),
            disk_full: shared.space.disk_full(),
        }
    }

    fn close(&self) {
        if let Some(sender) = self.requests.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let _ = sender.send(Request::Close);
        }
        let threads = std::mem::take(&mut *self.threads.lock().unwrap_or_else(PoisonError::into_inner));
        for thread in threads {
            if thread.join().is_err() {
                self.shared.fail(&io::Error::other("a Raft log thread panicked"));
            }
        }
    }
}

impl Drop for FileLog {
    fn drop(&mut self) {
        self.close();
    }
}

/// Applies a write to the in-memory state, so that it is readable before it is on disk.
fn update_memory(memory: &mut Memory, write: &LogWrite) -> io::Result<()> {
    match write {
        LogWrite::Vote(vote) => memory.vote = Some(*vote),
        LogWrite::Append(entries) => {
            for entry in entries {
                if !memory.index.append(entry.clone()) {
                    let reason = format!("entry {} does not follow the last log entry", entry.id.index);
                    return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
                }
            }
        }
        LogWrite::Truncate(after) => memory.index.truncate(*after),
        LogWrite::Purge(upto) => memory.index.purge(*upto),
        LogWrite::Committed(id) => memory.committed = *id,
    }
    Ok(())
}
