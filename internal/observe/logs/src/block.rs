//! Encodes and decodes the blocks that make up all log files. Does no I/O.
//!
//! This is an on-disk format, and also the wire format for copying lines to another node:
//!
//! | Bytes | Content |
//! |---|---|
//! | 4 | [`MAGIC`] |
//! | 4, 4 | The header's length and CRC-32, little-endian |
//! | | The [`Header`], as protobuf |
//! | | The columns, as varints: each line's time delta (zigzag), then each line's source and output stream, then each line's sequence number delta, then each gap's duration |
//! | | The line texts, each followed by a newline |
//!
//! A compressed block has one zstd frame for the columns and one for the texts, so a search for a string that the block
//! does not contain decompresses only the second.
//!
//! A *gap* is a marker that is stored in place of missing lines. A line's *output stream* is its origin, such as stdout
//! or stderr, whereas a *log stream* is all lines of one service on one node.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use jaco_types::{LogLine, LogStream};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};

const MAGIC: &[u8; 4] = b"JLB1";
const PREFIX_BYTES: usize = 12;
/// No block that JACO writes decompresses to more than this.
const MAX_DECOMPRESSED_BYTES: u64 = 16 << 20;
const ZSTD_LEVEL: i32 = 3;
/// The low bits of a line's value in the second column hold its output stream.
const STREAM_BITS: u32 = 3;

/// The source of a line. All fields are empty for a gap that applies to the whole service.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Source {
    #[prost(string, tag = "1")]
    pub(crate) replica: String,
    /// 0 if unknown.
    #[prost(uint64, tag = "2")]
    pub(crate) revision: u64,
    #[prost(string, tag = "3")]
    pub(crate) host: String,
}

/// A stored line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The sequence number in the log stream. Numbers increase, but need not be consecutive.
    pub(crate) number: u64,
    pub(crate) source: Arc<Source>,
    pub(crate) line: LogLine,
    /// For a gap, its start time; the line's timestamp is then the end of the gap. For any other line, its timestamp.
    pub(crate) since_ns: u64,
}

impl Entry {
    pub(crate) fn new(number: u64, source: &Arc<Source>, line: LogLine) -> Entry {
        Entry { number, source: Arc::clone(source), since_ns: line.time_ns, line }
    }

    /// Creates a gap for missing lines of the whole service. It takes the sequence number of the last missing line.
    pub(crate) fn gap(span: Span, reason: &str) -> Entry {
        let line = LogLine { time_ns: span.latest_ns, stream: LogStream::Lost, text: reason.to_owned() };
        Entry { number: span.next.saturating_sub(1), source: Arc::default(), line, since_ns: span.earliest_ns }
    }

    pub(crate) fn candidate(&self) -> Candidate<'_> {
        let Entry { source, line, since_ns, .. } = self;
        Candidate { source, since_ns: *since_ns, time_ns: line.time_ns, stream: line.stream, text: &line.text }
    }
}

/// The sequence number range and time range of some lines.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Span {
    #[prost(uint64, tag = "1")]
    pub(crate) first: u64,
    /// The last sequence number plus one.
    #[prost(uint64, tag = "2")]
    pub(crate) next: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) earliest_ns: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) latest_ns: u64,
}

impl Span {
    pub(crate) fn of(entry: &Entry) -> Span {
        let time_ns = entry.line.time_ns;
        Span {
            first: entry.number,
            next: entry.number.saturating_add(1),
            earliest_ns: entry.since_ns.min(time_ns),
            latest_ns: time_ns,
        }
    }

    pub(crate) fn with(self, other: Span) -> Span {
        Span {
            first: self.first.min(other.first),
            next: self.next.max(other.next),
            earliest_ns: self.earliest_ns.min(other.earliest_ns),
            latest_ns: self.latest_ns.max(other.latest_ns),
        }
    }
}

/// How much of a container's Docker log has been stored.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Position {
    /// The timestamp of the last line.
    #[prost(uint64, tag = "1")]
    pub(crate) time_ns: u64,
    /// The number of consecutive lines with that timestamp.
    #[prost(uint64, tag = "2")]
    pub(crate) repeats: u64,
    /// The latest timestamp of any line so far.
    #[prost(uint64, tag = "3")]
    pub(crate) latest_ns: u64,
    /// The revision of the last line.
    #[prost(uint64, tag = "4")]
    pub(crate) revision: u64,
}

/// Changes to the state of a log stream. Only blocks in the journal (the file with the newest lines) contain them.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct State {
    /// The read positions, by Docker container ID.
    #[prost(btree_map = "string, message", tag = "1")]
    pub(crate) positions: BTreeMap<String, Position>,
    /// All lines below this sequence number were written to segments (the compressed files).
    #[prost(uint64, tag = "2")]
    pub(crate) sealed_next: u64,
    /// The lines that were deleted to free disk space.
    #[prost(message, optional, tag = "3")]
    pub(crate) evicted: Option<Span>,
    /// Normally 0. If the journal's first block, which contains the read positions, was lost, this is the timestamp of
    /// the latest line that the segments had at that time.
    #[prost(uint64, tag = "4")]
    pub(crate) positions_lost_at_ns: u64,
}

/// The block metadata that a search checks before it reads the body.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    /// `None` if the block has no lines.
    #[prost(message, optional, tag = "1")]
    pub(crate) span: Option<Span>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) sources: Vec<Source>,
    #[prost(uint64, tag = "3")]
    lines: u64,
    /// One bit for each output stream that has lines in the block.
    #[prost(uint64, tag = "4")]
    streams: u64,
    #[prost(bool, tag = "5")]
    is_packed: bool,
    /// The stored size of the columns.
    #[prost(uint64, tag = "6")]
    column_bytes: u64,
    #[prost(uint64, tag = "7")]
    body_bytes: u64,
    #[prost(fixed32, tag = "8")]
    body_crc: u32,
    #[prost(message, optional, tag = "9")]
    pub(crate) state: Option<State>,
}

/// Whether the columns and texts of a block are compressed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Encoding {
    Plain,
    Compressed,
}

/// Encodes a block. The sequence numbers of `entries` must be increasing.
pub(crate) fn encode(entries: &[Entry], encoding: Encoding, state: Option<State>) -> std::io::Result<Vec<u8>> {
    let span = entries.iter().map(Span::of).reduce(Span::with);
    let mut sources: Vec<&Arc<Source>> = Vec::new();
    let mut times = Vec::new();
    let mut source_column = Vec::new();
    let mut number_deltas = Vec::new();
    let mut texts = Vec::new();
    let (mut time_ns, mut next) = span.map_or((0, 0), |span| (span.earliest_ns, span.first));
    for Entry { number, source, line, .. } in entries {
        let delta = line.time_ns.wrapping_sub(time_ns).cast_signed();
        encode_varint(((delta << 1) ^ (delta >> 63)).cast_unsigned(), &mut times);
        let index = sources.iter().rposition(|known| *known == source).unwrap_or_else(|| {
            sources.push(source);
            sources.len() - 1
        });
        encode_varint(((index as u64) << STREAM_BITS) | number_of(line.stream), &mut source_column);
        encode_varint(number.wrapping_sub(next), &mut number_deltas);
        (time_ns, next) = (line.time_ns, number.wrapping_add(1));
        if line.text.contains('\n') {
            texts.extend_from_slice(line.text.replace('\n', " ").as_bytes());
        } else {
            texts.extend_from_slice(line.text.as_bytes());
        }
        texts.push(b'\n');
    }
    let mut body = [times, source_column, number_deltas].concat();
    for gap in entries.iter().filter(|entry| entry.line.stream == LogStream::Lost) {
        encode_varint(gap.line.time_ns.saturating_sub(gap.since_ns), &mut body);
    }
    if encoding == Encoding::Compressed {
        (body, texts) = (zstd::bulk::compress(&body, ZSTD_LEVEL)?, zstd::bulk::compress(&texts, ZSTD_LEVEL)?);
    }
    let column_bytes = body.len() as u64;
    body.append(&mut texts);
    let header = Header {
        span,
        sources: sources.into_iter().map(|source| Source::clone(source)).collect(),
        lines: entries.len() as u64,
        streams: entries.iter().fold(0, |bits, entry| bits | (1 << number_of(entry.line.stream))),
        is_packed: encoding == Encoding::Compressed,
        column_bytes,
        body_bytes: body.len() as u64,
        body_crc: crc32fast::hash(&body),
        state,
    };
    let header = header.encode_to_vec();
    let length = u32::try_from(header.len()).map_err(std::io::Error::other)?;
    Ok([&MAGIC[..], &length.to_le_bytes(), &crc32fast::hash(&header).to_le_bytes(), &header, &body].concat())
}

fn number_of(stream: LogStream) -> u64 {
    match stream {
        LogStream::Stdout => 0,
        LogStream::Stderr => 1,
        LogStream::Lost => 2,
        LogStream::Ingress => 3,
        LogStream::Build => 4,
    }
}

/// Decodes an output stream number. An unknown number from a later release is treated as standard output.
fn stream_of(number: u64) -> LogStream {
    match number {
        1 => LogStream::Stderr,
        2 => LogStream::Lost,
        3 => LogStream::Ingress,
        4 => LogStream::Build,
        _ => LogStream::Stdout,
    }
}

/// A block with an intact header. Its offsets refer to the bytes in which it was found.
pub(crate) struct LocatedBlock {
    pub(crate) header: Header,
    pub(crate) start: usize,
    pub(crate) body: Range<usize>,
}

/// Returns the blocks in a file. Bytes that belong to no block are skipped, and appear as a hole between two blocks.
pub(crate) fn locate(bytes: &[u8]) -> impl Iterator<Item = LocatedBlock> {
    let mut offset = 0;
    std::iter::from_fn(move || {
        loop {
            let start = offset + memchr::memmem::find(bytes.get(offset..)?, MAGIC)?;
            if let Some(block) = block_at(bytes, start) {
                offset = block.body.end;
                return Some(block);
            }
            offset = start + 1;
        }
    })
}

fn block_at(bytes: &[u8], start: usize) -> Option<LocatedBlock> {
    let word = |at: usize| bytes.get(start + at..)?.first_chunk().copied().map(u32::from_le_bytes);
    let body_start = (start + PREFIX_BYTES).checked_add(usize::try_from(word(4)?).ok()?)?;
    let encoded = bytes.get(start + PREFIX_BYTES..body_start)?;
    if crc32fast::hash(encoded) != word(8)? {
        return None;
    }
    let header = Header::decode(encoded).ok()?;
    let end = body_start.checked_add(usize::try_from(header.body_bytes).ok()?).filter(|end| *end <= bytes.len())?;
    Some(LocatedBlock { header, start, body: body_start..end })
}

/// A line that a search is evaluating.
pub(crate) struct Candidate<'a> {
    pub(crate) source: &'a Source,
    pub(crate) since_ns: u64,
    pub(crate) time_ns: u64,
    pub(crate) stream: LogStream,
    pub(crate) text: &'a str,
}

impl Header {
    pub(crate) fn has(&self, stream: LogStream) -> bool {
        self.streams & (1 << number_of(stream)) != 0
    }

    pub(crate) fn is_intact(&self, body: &[u8]) -> bool {
        crc32fast::hash(body) == self.body_crc
    }

    /// Returns the line texts, each followed by a newline, or `None` if the block is corrupt.
    pub(crate) fn texts<'b>(&self, body: &'b [u8]) -> Option<Cow<'b, [u8]>> {
        if !self.is_intact(body) {
            return None;
        }
        self.decompress(body.get(usize::try_from(self.column_bytes).ok()?..)?)
    }

    fn decompress<'b>(&self, stored: &'b [u8]) -> Option<Cow<'b, [u8]>> {
        if !self.is_packed {
            return Some(Cow::Borrowed(stored));
        }
        let size = zstd::zstd_safe::get_frame_content_size(stored).ok()??;
        if size > MAX_DECOMPRESSED_BYTES {
            return None;
        }
        zstd::bulk::decompress(stored, usize::try_from(size).ok()?).ok().map(Cow::Owned)
    }

    /// Returns the lines that `filter` accepts, or `None` if the block is corrupt. `texts` comes from
    /// [`Header::texts`].
    pub(crate) fn select(
        &self,
        body: &[u8],
        texts: &[u8],
        mut filter: impl FnMut(&Candidate<'_>) -> bool,
    ) -> Option<Vec<Entry>> {
        let Some(span) = self.span else { return Some(Vec::new()) };
        let columns = self.decompress(body.get(..usize::try_from(self.column_bytes).ok()?)?)?;
        let mut rest = &columns[..];
        let mut column = || (0..self.lines).map(|_| decode_varint(&mut rest).ok()).collect::<Option<Vec<u64>>>();
        let times = column()?;
        let source_column = column()?;
        let number_deltas = column()?;
        let sources = Vec::from_iter(self.sources.iter().cloned().map(Arc::new));
        let mut texts = std::str::from_utf8(texts).ok()?.split_terminator('\n');
        let mut time_ns = span.earliest_ns;
        let mut next = span.first;
        let mut entries = Vec::new();
        for ((time, source_and_stream), delta) in times.into_iter().zip(source_column).zip(number_deltas) {
            time_ns = time_ns.wrapping_add((time >> 1) ^ (time & 1).wrapping_neg());
            let number = next.wrapping_add(delta);
            next = number.wrapping_add(1);
            let source = sources.get(usize::try_from(source_and_stream >> STREAM_BITS).ok()?)?;
            let stream = stream_of(source_and_stream % (1 << STREAM_BITS));
            let text = texts.next()?;
            let gap_duration_ns = if stream == LogStream::Lost { decode_varint(&mut rest).ok()? } else { 0 };
            let since_ns = time_ns.saturating_sub(gap_duration_ns);
            if filter(&Candidate { source, since_ns, time_ns, stream, text }) {
                let line = LogLine { time_ns, stream, text: text.to_owned() };
                entries.push(Entry { number, source: Arc::clone(source), line, since_ns });
            }
        }
        Some(entries)
    }

    /// Returns all lines, or `None` if the block is corrupt.
    pub(crate) fn entries(&self, body: &[u8]) -> Option<Vec<Entry>> {
        self.select(body, &self.texts(body)?, |_| true)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn decode(bytes: &[u8]) -> Vec<Option<Vec<Entry>>> {
        locate(bytes).map(|block| block.header.entries(&bytes[block.body])).collect()
    }

    fn entries() -> impl Strategy<Value = Vec<Entry>> {
        let line = (1..5u64, 0..3u64, any::<u64>(), 0..5u64, "[^\n]{0,30}");
        prop::collection::vec(line, 0..20).prop_map(|lines| {
            let mut number = 7;
            let entry = |(delta, revision, time_ns, stream, text)| {
                number += delta;
                let source = Arc::new(Source { replica: "shop-web-0".into(), revision, host: "a".into() });
                let entry = Entry::new(number, &source, LogLine { time_ns, stream: stream_of(stream), text });
                if entry.line.stream == LogStream::Lost { Entry { since_ns: time_ns / 2, ..entry } } else { entry }
            };
            lines.into_iter().map(entry).collect()
        })
    }

    proptest! {
        #[test]
        fn lines_round_trip(entries in entries()) {
            let both = [Encoding::Plain, Encoding::Compressed].map(|encoding| encode(&entries, encoding, None).unwrap()).concat();
            prop_assert_eq!(decode(&both), [Some(entries.clone()), Some(entries)]);
        }

        #[test]
        fn a_corrupt_byte_affects_only_its_own_block(entries in entries(), at: prop::sample::Index, bits in 1..=255u8) {
            let intact = encode(&entries, Encoding::Compressed, None).unwrap();
            let mut damaged = intact.clone();
            *at.get_mut(&mut damaged) ^= bits;
            let read = decode(&[&intact[..], &damaged, &intact].concat());
            prop_assert_eq!(Vec::from_iter(read.into_iter().flatten()), [entries.clone(), entries]);
        }
    }

    #[test]
    fn the_on_disk_format_is_stable() {
        let source = Arc::new(Source { replica: "r".into(), revision: 2, host: "h".into() });
        let entry = |number, time_ns, stream, text: &str| {
            Entry::new(number, &source, LogLine { time_ns, stream, text: text.into() })
        };
        let entries = [entry(5, 1000, LogStream::Stdout, "one"), entry(7, 999, LogStream::Stderr, "two")];
        let position = Position { time_ns: 999, repeats: 1, latest_ns: 1000, revision: 2 };
        let state = State {
            positions: [("c".into(), position)].into(),
            sealed_next: 4,
            evicted: Some(Span::of(&entries[0])),
            positions_lost_at_ns: 0,
        };
        let stored = encode(&entries, Encoding::Plain, Some(state)).unwrap();
        let prefix = b"JLB1\x44\0\0\0\x0c\x51\xfe\x76";
        let span_and_source = b"\x0a\x0a\x08\x05\x10\x08\x18\xe7\x07\x20\xe8\x07\x12\x08\x0a\x01r\x10\x02\x1a\x01h";
        let sizes_and_crc = b"\x18\x02\x20\x03\x30\x06\x38\x0e\x45\xe3\x7b\x2e\x4c";
        let position = b"\x4a\x1f\x0a\x0f\x0a\x01c\x12\x0a\x08\xe7\x07\x10\x01\x18\xe8\x07\x20\x02";
        let sealed_and_evicted = b"\x10\x04\x1a\x0a\x08\x05\x10\x06\x18\xe8\x07\x20\xe8\x07";
        let body = b"\x02\x01\x00\x01\x00\x01one\ntwo\n";
        assert_eq!(stored, [&prefix[..], span_and_source, sizes_and_crc, position, sealed_and_evicted, body].concat());
    }

    /// The input is decoded as a file, and also as a header and body without checksums, which a fuzzer cannot guess.
    #[test]
    fn fuzz_log_block() {
        let line = LogLine { time_ns: 1000, stream: LogStream::Lost, text: "one".into() };
        let entries = [5, 7].map(|number| Entry::new(number, &Arc::default(), line.clone()));
        jaco_fuzz::fuzz(
            [Encoding::Plain, Encoding::Compressed].map(|encoding| encode(&entries, encoding, None).unwrap()),
            |data| {
                let unchecked = || {
                    let (header, body) = data.get(PREFIX_BYTES..)?.split_at_checked(data[4].into())?;
                    Header { body_crc: crc32fast::hash(body), ..Header::decode(header).ok()? }.entries(body)
                };
                for entries in decode(data).into_iter().chain([unchecked()]).flatten() {
                    assert_eq!(decode(&encode(&entries, Encoding::Plain, None).unwrap()), [Some(entries)]);
                }
            },
        );
    }
}
