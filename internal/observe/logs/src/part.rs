//! Reads one file of a log stream without holding the disk lock. Blocking.
//!
//! A [`Part`] is a snapshot of one such file. It consists of [`Piece`]s: blocks of lines, and gaps (markers for missing
//! lines).

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use crate::block::{self, Entry, Header, Span};

const CORRUPT: &str = "a log file is corrupt";

/// The replicas that have lines in a segment (a compressed log file), once a search has read it.
pub(crate) type KnownReplicas = Arc<OnceLock<BTreeSet<String>>>;

/// Where the bytes of a part are stored.
pub(crate) enum Location {
    /// A closed segment, which receives no more lines, keeps its name until it is deleted.
    Named(PathBuf, KnownReplicas),
    /// A file that is still being written, and will be renamed or replaced. This byte range never changes.
    Open(Arc<File>, Range<u64>),
}

/// A snapshot of the lines in one file.
pub(crate) struct Part {
    pub(crate) location: Location,
    pub(crate) span: Span,
}

/// A block or a gap within a part.
pub(crate) enum Piece {
    Block(Block),
    /// Represents bytes that belong to no block.
    Gap(Entry),
}

/// A block whose body has not been read from its file yet. It stays readable even after the file is deleted.
pub(crate) struct Block {
    pub(crate) header: Header,
    pub(crate) span: Span,
    file: Arc<File>,
    body: Range<u64>,
}

impl Part {
    /// Returns the blocks that contain lines, in sequence number order.
    pub(crate) fn pieces(&self) -> io::Result<Vec<Piece>> {
        let (file, range) = match &self.location {
            Location::Open(file, range) => (Arc::clone(file), range.clone()),
            Location::Named(path, _) => match File::open(path) {
                Ok(file) => {
                    let length = file.metadata()?.len();
                    (Arc::new(file), 0..length)
                }
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    return Ok(vec![Piece::Gap(Entry::gap(self.span, "their log file was deleted"))]);
                }
                Err(error) => return Err(error),
            },
        };
        let bytes = read(&file, &range)?;
        let mut pieces = Vec::new();
        let mut end = 0;
        let mut next = self.span.first;
        let mut has_hole = false;
        for block in block::locate(&bytes) {
            has_hole |= block.start > end;
            end = block.body.end;
            let Some(span) = block.header.span else { continue };
            if std::mem::take(&mut has_hole) && span.first > next {
                pieces.push(Piece::Gap(Entry::gap(
                    Span { next: span.first, latest_ns: span.earliest_ns, ..self.span },
                    CORRUPT,
                )));
            }
            next = span.next;
            let body = range.start + block.body.start as u64..range.start + end as u64;
            pieces.push(Piece::Block(Block { header: block.header, span, file: Arc::clone(&file), body }));
        }
        if next < self.span.next {
            pieces.push(Piece::Gap(Entry::gap(self.span, CORRUPT)));
        }
        if let Location::Named(_, replicas_cache) = &self.location {
            replicas_cache.get_or_init(|| pieces.iter().flat_map(Piece::replicas).map(str::to_owned).collect());
        }
        Ok(pieces)
    }

    /// Returns the replicas that have lines in this part, or `None` until the part has been read.
    pub(crate) fn replicas(&self) -> Option<&BTreeSet<String>> {
        match &self.location {
            Location::Named(_, replicas_cache) => replicas_cache.get(),
            Location::Open(..) => None,
        }
    }

    /// Returns the lines from `number` on, up to the block in which their total text size reaches `enough_bytes`.
    pub(crate) fn entries_from(&self, number: u64, enough_bytes: usize) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for piece in self.pieces()?.into_iter().filter(|piece| piece.span().next > number) {
            for entry in piece.entries()?.into_iter().filter(|entry| entry.number >= number) {
                bytes += entry.line.text.len() + 1;
                entries.push(entry);
            }
            if bytes >= enough_bytes {
                break;
            }
        }
        Ok(entries)
    }
}

impl Piece {
    pub(crate) fn span(&self) -> Span {
        match self {
            Piece::Block(block) => block.span,
            Piece::Gap(gap) => Span::of(gap),
        }
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = &str> {
        let sources = match self {
            Piece::Block(block) => &block.header.sources[..],
            Piece::Gap(_) => &[],
        };
        sources.iter().map(|source| source.replica.as_str())
    }

    /// Returns the lines, or a gap if the block is corrupt.
    pub(crate) fn entries(&self) -> io::Result<Vec<Entry>> {
        Ok(match self {
            Piece::Block(block) => block.header.entries(&block.body()?).unwrap_or_else(|| vec![block.gap()]),
            Piece::Gap(gap) => vec![gap.clone()],
        })
    }
}

impl Block {
    pub(crate) fn body(&self) -> io::Result<Vec<u8>> {
        read(&self.file, &self.body)
    }

    /// Returns the gap that replaces this block if it is corrupt.
    pub(crate) fn gap(&self) -> Entry {
        Entry::gap(self.span, CORRUPT)
    }
}

/// Reads a byte range. The missing end of a truncated file reads as zeros, which fail the checksums.
fn read(file: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; usize::try_from(range.end - range.start).map_err(io::Error::other)?];
    match file.read_exact_at(&mut bytes, range.start) {
        Err(error) if error.kind() != ErrorKind::UnexpectedEof => Err(error),
        Ok(()) | Err(_) => Ok(bytes),
    }
}
