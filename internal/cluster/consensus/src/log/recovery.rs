//! Reads the segments when the log is opened, and distinguishes corruption from interrupted writes. Changes nothing on
//! disk.
//!
//! Every frame stores a *durable offset*: how much of the segment was on disk when the frame was written. If a later
//! frame's durable offset is beyond an unreadable record, that record had been acknowledged, so the log is corrupt and
//! does not open. Otherwise the record is a *torn tail*, a write that a crash interrupted, and is truncated.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use prost::Message;

use super::frame::{FRAME_ALIGN, FRAME_HEADER, read_frame};
use super::index::{Index, Location};
use super::record::{Heading, Record, RecordKind};
use super::segment::{FORMAT_VERSION, SEGMENT_HEADER, SegmentHeader, segment_number, segment_path};
use crate::data_dir::format_advice;

/// Why a log could not be opened. Nothing was changed on disk.
#[derive(Debug, thiserror::Error)]
pub enum LogOpenError {
    /// A file could not be read or created.
    #[error("cannot open the Raft log: {}", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// Data that had been acknowledged cannot be read.
    #[error(
        "the Raft log is corrupt: {} at byte {offset}: \
         {reason}. Nothing was changed; make a copy of {}, \
         then restore this node from a backup, or remove it \
         from the cluster and join it again", path.display(), path.parent().unwrap_or(path).display()
    )]
    Corrupt {
        /// The segment.
        path: PathBuf,
        /// The offset at which the corruption starts.
        offset: u64,
        /// What is wrong with the data.
        reason: String,
    },
    /// A segment is missing.
    #[error("the Raft log is corrupt: {} is missing. Nothing was changed; restore the file, or \
             restore this node from a backup", path.display())]
    Missing {
        /// The segment.
        path: PathBuf,
    },
    /// Another version of jacod wrote the segment.
    #[error("{} has format version {found}, but this jacod \
             supports only version {FORMAT_VERSION}. Nothing \
             was changed: {}", path.display(), format_advice(*found, FORMAT_VERSION))]
    OtherFormat {
        /// The segment.
        path: PathBuf,
        /// The segment's format version.
        found: u32,
    },
    /// The segment belongs to another cluster, or predates a cluster restore or recovery.
    #[error(
        "Raft log segment {} belongs to another cluster, or predates a restore or recovery (incarnation ID \
         {found:016x}, expected {expected:016x})",
        path.display()
    )]
    WrongIncarnation {
        /// The segment.
        path: PathBuf,
        /// The segment's incarnation ID.
        found: u64,
        /// The data directory's incarnation ID.
        expected: u64,
    },
}

/// The remains of an interrupted write at the end of a segment. It contains no acknowledged data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TornTail {
    /// The start offset.
    pub offset: u32,
    /// The length up to the last nonzero byte.
    pub bytes: u64,
}

/// A byte range of a segment that may exist only in the page cache, because no record proves that it is on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnconfirmedRange {
    /// The segment number.
    pub segment: u64,
    /// The start offset.
    pub from: u32,
    /// The end offset.
    pub to: u32,
}

/// The state of the log, as read from its segments.
#[derive(Debug)]
pub(crate) struct Recovered {
    /// Entries, without their content.
    pub index: Index,
    /// The vote, the committed index, the last purged entry and the last entry.
    pub heading: Heading,
    /// The highest entry index in each segment, by segment number.
    pub segments: BTreeMap<u64, u64>,
    /// The segment to append to.
    pub active: u64,
    /// The offset at which to append.
    pub tail: u32,
    /// The size of the active segment in bytes.
    pub size: u64,
    /// Whether the segment after the active one already exists.
    pub has_next_segment: bool,
    /// The torn tail, which must be cleared before the next append.
    pub torn_tail: Option<TornTail>,
    /// The range that may not be on disk, and must be rewritten before the log relies on it.
    pub unconfirmed: UnconfirmedRange,
}

/// Reads every segment in a directory. Returns `None` if there are none.
pub(crate) fn recover(directory: &Path, incarnation: u64) -> Result<Option<Recovered>, LogOpenError> {
    let numbers = list_segments(directory)?;
    let Some(first) = numbers.first().copied() else { return Ok(None) };
    for (number, expected) in numbers.iter().zip(first..) {
        if *number != expected {
            return Err(LogOpenError::Missing { path: segment_path(directory, expected) });
        }
    }
    let mut replay = Replay {
        directory,
        index: Index::default(),
        heading: Heading::default(),
        segments: BTreeMap::new(),
        first_segment: first,
        before_first: None,
    };
    let mut open: Option<OpenSegment> = None;
    let mut has_next_segment = false;
    let mut unconfirmed = UnconfirmedRange { segment: first, from: SEGMENT_HEADER, to: SEGMENT_HEADER };
    for number in numbers {
        let path = segment_path(directory, number);
        let content = fs::read(&path).map_err(|source| LogOpenError::Io { path: path.clone(), source })?;
        let header = check_header(&path, &content, number, incarnation)?;
        let unused = last_nonzero_offset(content.get(SEGMENT_HEADER as usize..).unwrap_or_default()).is_none();
        match &open {
            Some(_) if unused && !has_next_segment => {
                has_next_segment = true;
                continue;
            }
            Some(open) => {
                return Err(corrupt(
                    segment_path(directory, open.number),
                    open.tail.into(),
                    "the segment ends prematurely",
                ));
            }
            None => {}
        }
        let scan = replay.segment(&path, number, &content)?;
        // A segment receives its first record only after the previous segment has been fully synced.
        if scan.end > SEGMENT_HEADER {
            unconfirmed = UnconfirmedRange { segment: number, from: scan.durable_offset, to: scan.end };
        }
        if !scan.sealed {
            open = Some(OpenSegment { number, tail: scan.end, size: header.size, torn_tail: scan.torn_tail });
        } else if let Some(torn_tail) = scan.torn_tail {
            return Err(corrupt(path, torn_tail.offset.into(), "unexpected data after the end of the segment"));
        }
    }
    let Some(open) = open else {
        let next = replay.segments.keys().next_back().map_or(0, |last| last + 1);
        return Err(LogOpenError::Missing { path: segment_path(directory, next) });
    };
    replay.check_start()?;
    Ok(Some(Recovered {
        index: replay.index,
        heading: replay.heading,
        segments: replay.segments,
        active: open.number,
        tail: open.tail,
        size: open.size,
        has_next_segment,
        torn_tail: open.torn_tail,
        unconfirmed,
    }))
}

struct OpenSegment {
    number: u64,
    tail: u32,
    size: u64,
    torn_tail: Option<TornTail>,
}

fn list_segments(directory: &Path) -> Result<Vec<u64>, LogOpenError> {
    let io_error = |source| LogOpenError::Io { path: directory.to_owned(), source };
    let mut numbers = Vec::new();
    for file in fs::read_dir(directory).map_err(io_error)? {
        numbers.extend(segment_number(&file.map_err(io_error)?.path()));
    }
    numbers.sort_unstable();
    Ok(numbers)
}

fn corrupt(path: PathBuf, offset: u64, reason: impl Into<String>) -> LogOpenError {
    LogOpenError::Corrupt { path, offset, reason: reason.into() }
}

fn check_header(path: &Path, content: &[u8], number: u64, incarnation: u64) -> Result<SegmentHeader, LogOpenError> {
    // A segment is renamed into place only after its header is on disk, so a crash never leaves a partial header.
    let Some(header) = SegmentHeader::decode(content) else {
        return Err(corrupt(path.to_owned(), 0, "invalid segment header"));
    };
    if header.format != FORMAT_VERSION {
        return Err(LogOpenError::OtherFormat { path: path.to_owned(), found: header.format });
    }
    if header.incarnation != incarnation {
        return Err(LogOpenError::WrongIncarnation {
            path: path.to_owned(),
            found: header.incarnation,
            expected: incarnation,
        });
    }
    if header.segment != number {
        return Err(corrupt(
            path.to_owned(),
            0,
            format!("the header identifies the file as segment {:016x}", header.segment),
        ));
    }
    if content.len() as u64 != header.size {
        let reason = format!("the file ends here, but its header specifies {} bytes", header.size);
        return Err(corrupt(path.to_owned(), content.len() as u64, reason));
    }
    Ok(header)
}

/// The result of reading one segment. Its last readable record ends at `end`.
struct Scan {
    end: u32,
    /// The records prove that everything before this offset is on disk.
    durable_offset: u32,
    sealed: bool,
    torn_tail: Option<TornTail>,
}

struct Replay<'a> {
    directory: &'a Path,
    index: Index,
    heading: Heading,
    segments: BTreeMap<u64, u64>,
    first_segment: u64,
    /// The newest entry before the first segment that still exists.
    before_first: Option<super::record::LogId>,
}

impl Replay<'_> {
    fn segment(&mut self, path: &Path, number: u64, content: &[u8]) -> Result<Scan, LogOpenError> {
        let mut offset = SEGMENT_HEADER as usize;
        let mut durable_offset = SEGMENT_HEADER;
        let mut max_index = 0;
        let mut sealed = false;
        while !sealed && let Some(frame) = read_frame(content, number, offset, 0) {
            let record = Record::decode(frame.body)
                .ok()
                .and_then(|record| record.kind)
                .ok_or_else(|| corrupt(path.to_owned(), offset as u64, "unknown record type"))?;
            sealed = matches!(record, RecordKind::Seal(_));
            if let RecordKind::Entry(entry) = &record {
                max_index = max_index.max(entry.id.index);
            }
            let location =
                Location { segment: number, offset: offset as u32, length: (FRAME_HEADER + frame.body.len()) as u32 };
            self.record(record, location).map_err(|reason| corrupt(path.to_owned(), offset as u64, reason))?;
            durable_offset = durable_offset.max(frame.durable_offset);
            offset = frame.next;
        }
        self.segments.insert(number, max_index);
        Ok(Scan {
            end: offset as u32,
            durable_offset,
            sealed,
            torn_tail: find_torn_tail(path, number, content, offset)?,
        })
    }

    fn record(&mut self, record: RecordKind, location: Location) -> Result<(), String> {
        match record {
            RecordKind::Entry(entry) => {
                if !self.index.append_stored(entry.id, location) {
                    return Err(format!("entry {} does not follow the previous entry", entry.id.index));
                }
                self.heading.last = Some(entry.id);
            }
            RecordKind::Vote(vote) => self.heading.vote = Some(vote),
            RecordKind::Committed(committed) => self.heading.committed = committed.id,
            RecordKind::Truncate(truncate) => {
                self.index.truncate(truncate.after);
                self.heading.last = truncate.after;
            }
            RecordKind::Purge(upto) => {
                self.index.purge(upto);
                self.heading.purged = Some(upto);
                self.heading.last = self.index.last();
            }
            RecordKind::Heading(heading) => self.apply_heading(heading, location.segment)?,
            RecordKind::Seal(_) | RecordKind::Marker(_) => {}
        }
        Ok(())
    }

    fn apply_heading(&mut self, heading: Heading, segment: u64) -> Result<(), String> {
        if segment == self.first_segment {
            if let Some(purged) = heading.purged {
                self.index.purge(purged);
            }
            self.before_first = heading.last;
        } else if heading != self.heading {
            return Err("the segment does not continue where the previous segment ends".to_owned());
        }
        self.heading = heading;
        Ok(())
    }

    /// Checks that all entries before the first segment were purged.
    fn check_start(&self) -> Result<(), LogOpenError> {
        let Some(before) = self.before_first else { return Ok(()) };
        if self.heading.purged.is_some_and(|purged| purged.index >= before.index) {
            return Ok(());
        }
        let missing = self.first_segment.saturating_sub(1);
        Err(LogOpenError::Missing { path: segment_path(self.directory, missing) })
    }
}

/// Returns the position of the last nonzero byte. A new log is mostly zeros, so whole blocks are compared first.
fn last_nonzero_offset(bytes: &[u8]) -> Option<usize> {
    static ZEROS: [u8; 4096] = [0; 4096];
    let (number, block) = bytes.chunks(ZEROS.len()).enumerate().rfind(|(_, block)| !ZEROS.starts_with(block))?;
    Some(number * ZEROS.len() + block.iter().rposition(|byte| *byte != 0)?)
}

/// Examines the bytes after the last readable record, and returns the torn tail if there is one. Acknowledged data
/// there is an error.
fn find_torn_tail(path: &Path, number: u64, content: &[u8], end: usize) -> Result<Option<TornTail>, LogOpenError> {
    let rest = content.get(end..).unwrap_or_default();
    let Some(last) = last_nonzero_offset(rest) else { return Ok(None) };
    let acknowledged = (end..content.len())
        .step_by(FRAME_ALIGN)
        .filter_map(|offset| read_frame(content, number, offset, 0))
        .any(|frame| frame.durable_offset as usize > end);
    if acknowledged {
        return Err(corrupt(path.to_owned(), end as u64, "an acknowledged record is unreadable"));
    }
    Ok(Some(TornTail { offset: end as u32, bytes: last as u64 + 1 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_written_byte_is_found_in_any_block() {
        assert_eq!((last_nonzero_offset(&[]), last_nonzero_offset(&[0; 9000])), (None, None));
        for last in [0, 4095, 4096, 8191, 8192, 8999] {
            let mut bytes = [0; 9000];
            (bytes[0], bytes[last]) = (1, 1);
            assert_eq!(last_nonzero_offset(&bytes), Some(last));
        }
    }
}
