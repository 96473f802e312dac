//! Yields the lines in a node's log files that match a search, in chronological order. Blocking.
//!
//! Lines are stored in arrival order, so files and blocks overlap in time. A file or block is read when the scan
//! reaches its earliest timestamp.

mod tail;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use jaco_types::LogStream;

use crate::block::{Entry, Span};
use crate::disk::LogStreamId;
use crate::part::{Block, Part, Piece};
use crate::query::Query;
use tail::Tail;

/// A step ends after this time or this much text, so that searches interleave and a canceled search stops.
const STEP_TIMEOUT: Duration = Duration::from_millis(100);
const STEP_BYTES: usize = 256 << 10;
/// If more than this is buffered, lines are emitted even though an unread block may contain earlier ones.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

/// Lines that the scan has not read yet.
pub(crate) struct Unread {
    log_stream: Arc<LogStreamId>,
    span: Span,
    content: Content,
    /// The tail groups (see [`Query::tail_group`]) whose lines are selected. `None` selects all lines.
    groups: Option<BTreeSet<String>>,
}

enum Content {
    Part(Part),
    Block(Box<Block>),
    /// A line that is not in any file.
    Line(Entry),
}

impl Unread {
    pub(crate) fn part(log_stream: &Arc<LogStreamId>, part: Part) -> Unread {
        Unread { log_stream: Arc::clone(log_stream), span: part.span, content: Content::Part(part), groups: None }
    }

    pub(crate) fn line(log_stream: &Arc<LogStreamId>, line: Entry) -> Unread {
        Unread { log_stream: Arc::clone(log_stream), span: Span::of(&line), content: Content::Line(line), groups: None }
    }
}

/// Returns the blocks and gaps (markers for missing lines) in a log file that may contain matching lines.
fn pieces(log_stream: &Arc<LogStreamId>, part: &Part, query: &Query) -> io::Result<Vec<Unread>> {
    let unread = |piece: Piece| match piece {
        Piece::Gap(gap) => Some(Unread::line(log_stream, gap)),
        Piece::Block(block) if query.may_match_block(&block.header) => Some(Unread {
            log_stream: Arc::clone(log_stream),
            span: block.span,
            content: Content::Block(Box::new(block)),
            groups: None,
        }),
        Piece::Block(_) => None,
    };
    Ok(part.pieces()?.into_iter().filter(|piece| query.overlaps(piece.span())).filter_map(unread).collect())
}

/// Returns the matching lines, or a gap if the block is corrupt.
fn matching_entries(block: &Block, query: &Query) -> io::Result<Vec<Entry>> {
    let body = block.body()?;
    let selected = block.header.texts(&body).and_then(|texts| {
        if !block.header.has(LogStream::Lost) && !query.may_match(&texts) {
            return Some(Vec::new());
        }
        block.header.select(&body, &texts, |line| query.matches(line))
    });
    Ok(selected.unwrap_or_else(|| vec![block.gap()]))
}

fn size(entry: &Entry) -> usize {
    size_of::<Entry>() + entry.line.text.len()
}

/// The matching lines of one block, in chronological order.
type SortedLines = (Arc<LogStreamId>, VecDeque<Entry>);

pub(crate) struct Scan {
    query: Arc<Query>,
    /// Set while the scan is searching for the blocks that contain the last lines, for `--tail`.
    tail: Option<Tail>,
    /// For each tail group, how many more lines to skip before its tail starts.
    lines_to_skip: BTreeMap<String, u64>,
    /// Keyed by earliest timestamp. In this map and the next, the last number in the key only breaks ties.
    unread: BTreeMap<(u64, u64), Unread>,
    /// Keyed by the timestamp and sequence number of the first line.
    buffered: BTreeMap<(u64, u64, u64), SortedLines>,
    buffered_bytes: usize,
    serial: u64,
}

impl Scan {
    pub(crate) fn new(query: Arc<Query>, unread: Vec<Unread>) -> Scan {
        let (lines_to_skip, buffered) = Default::default();
        let mut scan =
            Scan { query, tail: None, lines_to_skip, unread: BTreeMap::new(), buffered, buffered_bytes: 0, serial: 0 };
        match scan.query.tail {
            Some(lines) => scan.tail = Some(Tail::new(lines, unread)),
            None => scan.add_unread(unread),
        }
        scan
    }

    pub(crate) fn is_done(&self) -> bool {
        self.tail.is_none() && self.unread.is_empty() && self.buffered.is_empty()
    }

    /// Returns the next lines, which may be none.
    pub(crate) fn step(&mut self) -> io::Result<Vec<(Arc<LogStreamId>, Entry)>> {
        let started_at = Instant::now();
        let mut found = Vec::new();
        let mut bytes = 0;
        while !self.is_done() && bytes < STEP_BYTES {
            if self.must_read() {
                self.read_next()?;
                if started_at.elapsed() > STEP_TIMEOUT {
                    break;
                }
            } else if let Some((log_stream, entry)) =
                self.take_earliest().filter(|(log_stream, entry)| self.is_in_tail(log_stream, entry))
            {
                bytes += size(&entry);
                found.push((log_stream, entry));
            }
        }
        Ok(found)
    }

    fn must_read(&self) -> bool {
        let Some((buffered_ns, ..)) = self.buffered.keys().next() else { return true };
        let may_have_earlier = self.unread.keys().next().is_some_and(|(earliest_ns, _)| earliest_ns <= buffered_ns);
        may_have_earlier && self.buffered_bytes < MAX_BUFFERED_BYTES
    }

    fn read_next(&mut self) -> io::Result<()> {
        if let Some(mut tail) = self.tail.take() {
            if tail.step_back(&self.query)? {
                self.tail = Some(tail);
            } else {
                let (selected_blocks, lines_to_skip) = tail.finish();
                self.lines_to_skip = lines_to_skip;
                self.add_unread(selected_blocks);
            }
            return Ok(());
        }
        let Some((_, Unread { log_stream, content, groups, .. })) = self.unread.pop_first() else { return Ok(()) };
        let mut entries = match content {
            Content::Part(part) => {
                return pieces(&log_stream, &part, &self.query).map(|pieces| self.add_unread(pieces));
            }
            Content::Block(block) => matching_entries(&block, &self.query)?,
            Content::Line(line) => vec![line],
        };
        if let Some(groups) = groups {
            entries.retain(|entry| {
                let group = self.query.tail_group(log_stream.service.as_str(), &entry.source.replica);
                entry.line.stream == LogStream::Lost || group.is_some_and(|group| groups.contains(group))
            });
        }
        entries.sort_by_key(|entry| entry.line.time_ns);
        self.buffered_bytes += entries.iter().map(size).sum::<usize>();
        self.add_buffered(log_stream, entries.into());
        Ok(())
    }

    fn add_unread(&mut self, unread: Vec<Unread>) {
        for unread in unread {
            self.serial += 1;
            self.unread.insert((unread.span.earliest_ns, self.serial), unread);
        }
    }

    fn add_buffered(&mut self, log_stream: Arc<LogStreamId>, entries: VecDeque<Entry>) {
        if let Some(first) = entries.front() {
            self.serial += 1;
            self.buffered.insert((first.line.time_ns, first.number, self.serial), (log_stream, entries));
        }
    }

    fn take_earliest(&mut self) -> Option<(Arc<LogStreamId>, Entry)> {
        let (_, (log_stream, mut entries)) = self.buffered.pop_first()?;
        let entry = entries.pop_front()?;
        self.buffered_bytes -= size(&entry);
        self.add_buffered(Arc::clone(&log_stream), entries);
        Some((log_stream, entry))
    }

    fn is_in_tail(&mut self, log_stream: &LogStreamId, entry: &Entry) -> bool {
        if self.lines_to_skip.is_empty() || entry.line.stream == LogStream::Lost {
            return true;
        }
        let group = self.query.tail_group(log_stream.service.as_str(), &entry.source.replica);
        let Some(lines_to_skip @ 1..) = group.and_then(|group| self.lines_to_skip.get_mut(group)) else { return true };
        *lines_to_skip -= 1;
        false
    }
}
