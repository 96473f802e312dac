//! Writes a file as a GNU sparse entry: a map of its extents, followed by their data.
//!
//! The GNU format is used instead of PAX because it is safer with releases up to 0.0.3: they reject a GNU sparse entry,
//! but would restore a PAX sparse entry with the wrong content.

use std::fs::File;
use std::io::{self, Read};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use tar::{EntryType, GnuExtSparseHeader, GnuSparseHeader, Header};

use crate::entry::invalid;

/// Writes the first extents into the header. Returns the blocks with the remaining extents, which precede the data.
pub(super) fn write_map(header: &mut Header, extents: &[Range<u64>], size: u64) -> io::Result<Vec<u8>> {
    header.set_entry_type(EntryType::GNUSparse);
    // An empty extent marks the end of a file that ends with a hole.
    let end = extents.last().is_none_or(|last| last.end < size).then_some(size..size);
    let mut rest = extents.iter().cloned().chain(end).peekable();
    let mut fill = |slots: &mut [GnuSparseHeader]| {
        for (slot, extent) in slots.iter_mut().zip(&mut rest) {
            slot.set_offset(extent.start);
            slot.set_length(extent.end - extent.start);
        }
        rest.peek().is_some()
    };
    let gnu = header.as_gnu_mut().ok_or_else(|| invalid("a sparse entry requires a GNU header"))?;
    let mut has_more = fill(&mut gnu.sparse);
    gnu.set_real_size(size);
    gnu.set_is_extended(has_more);
    let mut blocks = Vec::new();
    while has_more {
        let mut block = GnuExtSparseHeader::new();
        has_more = fill(block.sparse_mut());
        block.set_is_extended(has_more);
        blocks.extend_from_slice(block.as_bytes());
    }
    Ok(blocks)
}

/// Reads ranges of a file in sequence. If the file was truncated in the meantime, the rest reads as zeros, so that the
/// archive stays readable.
pub(super) struct Extents<'a> {
    file: &'a File,
    current: Range<u64>,
    rest: std::vec::IntoIter<Range<u64>>,
}

impl<'a> Extents<'a> {
    pub(super) fn new(file: &'a File, ranges: Vec<Range<u64>>) -> Self {
        Extents { file, current: 0..0, rest: ranges.into_iter() }
    }
}

impl Read for Extents<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(next) = self.rest.next() else { return Ok(0) };
            self.current = next;
        }
        let wanted = (self.current.end - self.current.start).min(buffer.len() as u64) as usize;
        let buffer = &mut buffer[..wanted];
        let read = match self.file.read_at(buffer, self.current.start)? {
            0 => io::repeat(0).read(buffer)?,
            read => read,
        };
        self.current.start += read as u64;
        Ok(read)
    }
}
