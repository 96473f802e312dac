//! Manages the files of one log stream: the lines that one service's containers printed on one node. Blocking.
//!
//! | File | Content |
//! |---|---|
//! | `journal` | The newest lines in arrival order, in uncompressed blocks. A line and the read position in its container's Docker log are stored in one write, so a crash cannot separate them. |
//! | `current` | Compressed blocks. A full journal becomes one such block, and is then replaced by a journal that contains only the state. |
//! | `FIRST-NEXT-EARLIEST-LATEST` | A closed segment, named after its [`Span`] in hex. Lines are deleted one segment at a time. |
//!
//! Only a purge is synced to disk. Docker does not sync its logs either, and each sync would delay the syncs of the
//! Raft store.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use jaco_fs::{AtomicFile, Durability, create_private_directory, if_present};

use crate::block::{self, Encoding, Entry, Position, Span, State};
use crate::part::{KnownReplicas, Location, Part};

const JOURNAL: &str = "journal";
const CURRENT: &str = "current";
/// The temporary file that holds the new content of a file being replaced.
const NEW: &str = "new";
/// Smaller blocks use up to three times the disk space, and larger ones gain almost nothing.
const FULL_JOURNAL_BYTES: u64 = 256 << 10;
/// The space that the directory and the partly filled last disk blocks of its files use on a typical disk.
const OVERHEAD_BYTES: u64 = 8 << 10;

struct Segment {
    span: Span,
    bytes: u64,
    replicas: KnownReplicas,
}

impl Segment {
    fn name(&self) -> String {
        let Span { first, next, earliest_ns, latest_ns } = self.span;
        format!("{first:016x}-{next:016x}-{earliest_ns:016x}-{latest_ns:016x}")
    }

    fn span_of(name: &str) -> Option<Span> {
        let numbers: Vec<u64> =
            name.split('-').map(|digits| u64::from_str_radix(digits, 16).ok()).collect::<Option<_>>()?;
        let [first, next, earliest_ns, latest_ns] = numbers.try_into().ok()?;
        Some(Span { first, next, earliest_ns, latest_ns })
    }
}

#[derive(Default)]
struct Journal {
    bytes: u64,
    /// The blocks whose lines are not in a segment yet, each with its offset.
    blocks: Vec<(Span, u64)>,
}

impl Journal {
    fn span(&self) -> Option<Span> {
        self.blocks.iter().map(|(span, _)| *span).reduce(Span::with)
    }
}

pub(crate) struct LogStreamFiles {
    dir: PathBuf,
    /// A segment is closed at this size.
    segment_bytes: u64,
    /// The closed segments, oldest first.
    closed: VecDeque<Segment>,
    current: Option<Segment>,
    journal: Journal,
    state: State,
    next: u64,
}

impl LogStreamFiles {
    /// Creates the directory if necessary, and truncates anything that a crash left partially written.
    pub(crate) fn open(dir: PathBuf, segment_bytes: u64) -> io::Result<LogStreamFiles> {
        create_private_directory(&dir)?;
        let mut closed = Vec::new();
        for file in fs::read_dir(&dir)? {
            let file = file?;
            if let Some(span) = file.file_name().to_str().and_then(Segment::span_of) {
                closed.push(Segment { span, bytes: file.metadata()?.len(), replicas: Arc::default() });
            }
        }
        closed.sort_by_key(|segment| segment.span.first);
        let (journal, state) = Default::default();
        let mut log_stream =
            LogStreamFiles { dir, segment_bytes, closed: closed.into(), current: None, journal, state, next: 0 };
        let had_current = log_stream.recover_current()?;
        let has_first_block = log_stream.recover_journal()?;
        let sealed = log_stream.segments().last().map(|segment| segment.span);
        if !has_first_block {
            log_stream.state.positions_lost_at_ns = sealed.map_or(0, |span| span.latest_ns);
        }
        let sealed_next = sealed.map_or(0, |span| span.next);
        if had_current && sealed_next < log_stream.state.sealed_next {
            let earliest_ns = sealed.map_or(0, |span| span.latest_ns);
            let latest_ns = log_stream.journal.span().map_or(earliest_ns, |span| span.earliest_ns);
            let lost = Span { first: sealed_next, next: log_stream.state.sealed_next, earliest_ns, latest_ns };
            let gap = Entry::gap(lost, "they had not been written to disk when the node stopped");
            // Ignore a write error. If the disk is full, the next daemon start writes the gap.
            drop(log_stream.write_compressed(&[gap]));
        }
        log_stream.state.sealed_next = log_stream.state.sealed_next.max(sealed_next);
        // Drop the journal blocks that are already in a segment. They remain if the daemon crashed between writing the
        // compressed block and replacing the journal.
        log_stream.journal.blocks.retain(|(span, _)| span.first >= log_stream.state.sealed_next);
        log_stream.next = log_stream.journal.span().map_or(log_stream.state.sealed_next, |span| span.next);
        Ok(log_stream)
    }

    /// Loads the `current` file and truncates a partially written end. Returns whether the file exists.
    fn recover_current(&mut self) -> io::Result<bool> {
        let path = self.dir.join(CURRENT);
        let Some(bytes) = if_present(fs::read(&path))? else { return Ok(false) };
        for block in block::locate(&bytes) {
            self.extend_current(block.header.span, block.body.end as u64);
        }
        truncate_file(&path, bytes.len() as u64, self.current.as_ref().map_or(0, |current| current.bytes))?;
        Ok(true)
    }

    /// Truncates the journal after its last intact block. Later lines are read from Docker again, because their
    /// positions are dropped with them. Corruption before that block appears as a gap when it is read. Returns whether
    /// the first block is intact.
    fn recover_journal(&mut self) -> io::Result<bool> {
        let path = self.dir.join(JOURNAL);
        let Some(bytes) = if_present(fs::read(&path))? else { return Ok(false) };
        let mut has_first_block = false;
        for block in block::locate(&bytes) {
            if bytes.get(block.body.clone()).is_some_and(|body| block.header.is_intact(body)) {
                has_first_block |= block.start == 0;
                self.extend_journal(block.header.span, block.header.state.unwrap_or_default(), block.body.end as u64);
            }
        }
        truncate_file(&path, bytes.len() as u64, self.journal.bytes).map(|()| has_first_block)
    }

    fn extend_current(&mut self, span: Option<Span>, end: u64) {
        let previous = self.current.take().map(|current| current.span);
        let span = previous.into_iter().chain(span).reduce(Span::with);
        self.current = span.map(|span| Segment { span, bytes: end, replicas: Arc::default() });
    }

    fn extend_journal(&mut self, span: Option<Span>, mut change: State, end: u64) {
        self.journal.blocks.extend(span.map(|span| (span, self.journal.bytes)));
        self.journal.bytes = end;
        self.state.positions.append(&mut change.positions);
        self.state.sealed_next = self.state.sealed_next.max(change.sealed_next);
        self.state.evicted = change.evicted.or(self.state.evicted);
        self.state.positions_lost_at_ns = self.state.positions_lost_at_ns.max(change.positions_lost_at_ns);
    }

    fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.closed.iter().chain(&self.current)
    }

    /// Returns the next sequence number. All stored lines have lower numbers.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// Returns the sequence number at which the journal starts. Earlier lines are in segments.
    pub(crate) fn sealed_next(&self) -> u64 {
        self.state.sealed_next
    }

    /// Returns the disk space used.
    pub(crate) fn bytes(&self) -> u64 {
        OVERHEAD_BYTES + self.journal.bytes + self.segments().map(|segment| segment.bytes).sum::<u64>()
    }

    /// Returns the span of the oldest file.
    pub(crate) fn oldest(&self) -> Option<Span> {
        self.segments().next().map(|segment| segment.span).or_else(|| self.journal.span())
    }

    /// Returns the gap for the lines that were deleted to free disk space.
    pub(crate) fn eviction_gap(&self) -> Option<Entry> {
        let reason = "they were deleted because the logs reached log_quota or the disk was nearly full";
        self.state.evicted.map(|span| Entry::gap(span, reason))
    }

    pub(crate) fn positions(&mut self) -> &mut BTreeMap<String, Position> {
        &mut self.state.positions
    }

    /// See [`State::positions_lost_at_ns`].
    pub(crate) fn positions_lost_at_ns(&self) -> u64 {
        self.state.positions_lost_at_ns
    }

    /// Returns whether the next lines start a new journal.
    pub(crate) fn has_full_journal(&self) -> bool {
        self.journal.bytes >= FULL_JOURNAL_BYTES
    }

    /// Appends lines and a state change. The sequence numbers must increase, starting at [`LogStreamFiles::next`] or
    /// later. On error, neither the lines nor the positions are stored.
    pub(crate) fn append(&mut self, entries: &[Entry], change: State) -> io::Result<()> {
        if self.has_full_journal() {
            self.seal()?;
        }
        self.write_plain(entries, change)
    }

    fn write_plain(&mut self, entries: &[Entry], mut change: State) -> io::Result<()> {
        if self.journal.bytes == 0 {
            // Record the loss of the positions in the first block. The next start could not detect it otherwise,
            // because the journal then has a first block again.
            change.positions_lost_at_ns = self.state.positions_lost_at_ns;
        }
        let block = block::encode(entries, Encoding::Plain, Some(change.clone()))?;
        let end = write_at(&self.dir.join(JOURNAL), self.journal.bytes, &block)?;
        let span = entries.iter().map(Span::of).reduce(Span::with);
        self.next = span.map_or(self.next, |span| span.next);
        self.extend_journal(span, change, end);
        Ok(())
    }

    fn write_compressed(&mut self, entries: &[Entry]) -> io::Result<()> {
        let offset = self.current.as_ref().map_or(0, |current| current.bytes);
        let end = write_at(&self.dir.join(CURRENT), offset, &block::encode(entries, Encoding::Compressed, None)?)?;
        self.extend_current(entries.iter().map(Span::of).reduce(Span::with), end);
        Ok(())
    }

    /// Moves the lines of the journal into the current segment.
    fn seal(&mut self) -> io::Result<()> {
        if let Some(journal) = self.journal_from(0)? {
            self.write_compressed(&journal.entries_from(0, usize::MAX)?)?;
        }
        self.begin_journal()?;
        if self.current.as_ref().is_some_and(|current| current.bytes >= self.segment_bytes) {
            self.close_current()?;
        }
        Ok(())
    }

    /// Starts a new journal. The old file is replaced rather than truncated, because searches may still be reading it.
    fn begin_journal(&mut self) -> io::Result<()> {
        self.journal.blocks.clear();
        self.state.sealed_next = self.next;
        let block = block::encode(&[], Encoding::Plain, Some(self.state.clone()))?;
        create_private_directory(&self.dir)?;
        let file = AtomicFile::create(&self.dir.join(NEW), 0o666)?;
        file.commit_with(&block, &self.dir.join(JOURNAL), Durability::Unsynced)?;
        self.journal.bytes = block.len() as u64;
        Ok(())
    }

    fn close_current(&mut self) -> io::Result<()> {
        if let Some(current) = &self.current {
            if_present(fs::rename(self.dir.join(CURRENT), self.dir.join(current.name())))?;
            self.closed.extend(self.current.take());
        }
        Ok(())
    }

    /// Closes the files that contain a line older than `time_ns`, so that a quiet service's lines also expire on time.
    pub(crate) fn close_before(&mut self, time_ns: u64) -> io::Result<()> {
        let is_old = |span: Span| span.earliest_ns < time_ns;
        if self.journal.span().is_some_and(is_old) {
            self.seal()?;
        }
        if self.current.as_ref().is_some_and(|current| is_old(current.span)) {
            self.close_current()?;
        }
        Ok(())
    }

    /// Deletes the lines in the oldest file, and records the gap.
    pub(crate) fn evict_oldest(&mut self) -> io::Result<()> {
        let Some(oldest) = self.oldest() else { return Ok(()) };
        self.state.evicted = Some(self.state.evicted.map_or(oldest, |previous| previous.with(oldest)));
        if self.segments().next().is_none() {
            return self.begin_journal();
        }
        self.delete_oldest_segment()?;
        self.write_plain(&[], State { evicted: self.state.evicted, ..State::default() })
    }

    fn delete_oldest_segment(&mut self) -> io::Result<()> {
        let name = self.closed.front().map_or_else(|| CURRENT.to_owned(), Segment::name);
        if_present(fs::remove_file(self.dir.join(name)))?;
        if self.closed.pop_front().is_none() {
            self.current = None;
        }
        Ok(())
    }

    /// Returns the earliest end time of any closed segment.
    pub(crate) fn first_end_ns(&self) -> Option<u64> {
        self.closed.iter().map(|segment| segment.span.latest_ns).min()
    }

    /// Deletes the closed segments whose lines are all older than `time_ns`.
    pub(crate) fn delete_before(&mut self, time_ns: u64) -> io::Result<()> {
        let is_expired = |segment: &Segment| segment.span.latest_ns < time_ns;
        while let Some((index, segment)) = self.closed.iter().enumerate().find(|(_, segment)| is_expired(segment)) {
            if_present(fs::remove_file(self.dir.join(segment.name())))?;
            self.closed.remove(index);
        }
        self.state.evicted.take_if(|evicted| evicted.latest_ns < time_ns);
        Ok(())
    }

    /// Deletes all lines. The positions are kept, so that the lines are not read from Docker again.
    pub(crate) fn delete_all(&mut self) -> io::Result<()> {
        self.begin_journal()?;
        while self.segments().next().is_some() {
            self.delete_oldest_segment()?;
        }
        self.sync()
    }

    /// Deletes the directory if it has no lines and no container can add any. Returns whether it was deleted.
    pub(crate) fn delete_if_unused(&self) -> io::Result<bool> {
        if self.oldest().is_some() || self.state.evicted.is_some() || !self.state.positions.is_empty() {
            return Ok(false);
        }
        if_present(fs::remove_dir_all(&self.dir)).map(|_| true)
    }

    /// Moves all lines into closed segments, and returns those segments.
    pub(crate) fn close_all(&mut self) -> io::Result<Vec<Part>> {
        self.seal()?;
        self.close_current()?;
        self.sync()?;
        self.parts()
    }

    /// Replaces the blocks of a closed segment with others that have the same span, unless the segment was deleted in
    /// the meantime.
    pub(crate) fn replace_segment(&mut self, span: Span, blocks: &[u8]) -> io::Result<()> {
        let Some(segment) = self.closed.iter_mut().find(|segment| segment.span == span) else { return Ok(()) };
        let file = AtomicFile::create(&self.dir.join(NEW), 0o666)?;
        file.commit_with(blocks, &self.dir.join(segment.name()), Durability::Data)?;
        segment.bytes = blocks.len() as u64;
        File::open(&self.dir)?.sync_all()
    }

    fn sync(&self) -> io::Result<()> {
        File::open(self.dir.join(JOURNAL))?.sync_data()?;
        File::open(&self.dir)?.sync_all()
    }

    /// Returns a snapshot of all lines.
    pub(crate) fn parts(&self) -> io::Result<Vec<Part>> {
        let closed = self.closed.iter().map(|segment| self.closed_part(segment));
        Ok(closed.chain(self.current_part()?).chain(self.journal_from(0)?).collect())
    }

    /// Returns the first file that has a line at or after `number`, skipping segments that end before `since_ns`.
    pub(crate) fn part_from(&self, number: u64, since_ns: u64) -> io::Result<Option<Part>> {
        let is_wanted = |segment: &&Segment| segment.span.next > number && segment.span.latest_ns >= since_ns;
        if let Some(segment) = self.closed.iter().find(is_wanted) {
            return Ok(Some(self.closed_part(segment)));
        }
        if self.current.as_ref().filter(is_wanted).is_some()
            && let Some(current) = self.current_part()?
        {
            return Ok(Some(current));
        }
        self.journal_from(number)
    }

    fn closed_part(&self, segment: &Segment) -> Part {
        Part {
            location: Location::Named(self.dir.join(segment.name()), Arc::clone(&segment.replicas)),
            span: segment.span,
        }
    }

    fn current_part(&self) -> io::Result<Option<Part>> {
        let Some(current) = &self.current else { return Ok(None) };
        let file = if_present(File::open(self.dir.join(CURRENT)))?;
        Ok(file.map(|file| Part { location: Location::Open(Arc::new(file), 0..current.bytes), span: current.span }))
    }

    fn journal_from(&self, number: u64) -> io::Result<Option<Part>> {
        let mut blocks = self.journal.blocks.iter().skip_while(|(span, _)| span.next <= number);
        let Some((first, offset)) = blocks.next() else { return Ok(None) };
        let span = blocks.fold(*first, |all, (span, _)| all.with(*span));
        let file = if_present(File::open(self.dir.join(JOURNAL)))?;
        Ok(file.map(|file| Part { location: Location::Open(Arc::new(file), *offset..self.journal.bytes), span }))
    }
}

/// Writes at `offset` and returns the new end offset. On error, truncates the file back to `offset`. Recreates the
/// directory, which an operator may have deleted to free disk space.
fn write_at(path: &Path, offset: u64, bytes: &[u8]) -> io::Result<u64> {
    let open = || File::options().write(true).create(true).truncate(false).open(path);
    let file = match if_present(open())? {
        Some(file) => file,
        None => path.parent().map_or(Ok(()), create_private_directory).and_then(|()| open())?,
    };
    file.write_all_at(bytes, offset).inspect_err(|_| drop(file.set_len(offset)))?;
    Ok(offset + bytes.len() as u64)
}

fn truncate_file(path: &Path, length: u64, intact_length: u64) -> io::Result<()> {
    if intact_length == length {
        return Ok(());
    }
    File::options().write(true).open(path)?.set_len(intact_length)
}
