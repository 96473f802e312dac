//! Encodes records as segment frames: a 16-byte header, the record, and zero padding up to a multiple of eight bytes.
//!
//! The header contains a magic number, the record length, the *durable offset* and a checksum. The durable offset is
//! how much of the segment was known to be on disk when the record was written. It distinguishes a torn write from
//! corruption: a write is acknowledged only after its sync, so every frame written after the acknowledgment has a
//! durable offset beyond that write. The checksum also covers the segment number and the record's offset, so that a
//! record is valid only where it was written.

use prost::Message;

use super::record::Record;

/// The size of a frame header in bytes.
pub(crate) const FRAME_HEADER: usize = 16;
/// Frames start at multiples of this many bytes.
pub(crate) const FRAME_ALIGN: usize = 8;
const MAGIC: u32 = u32::from_le_bytes(*b"JREC");

/// A frame with a valid checksum.
#[derive(Debug)]
pub(crate) struct Frame<'a> {
    /// Everything before this offset of the segment was on disk when the frame was written.
    pub durable_offset: u32,
    /// The encoded record.
    pub body: &'a [u8],
    /// Offset of the next frame.
    pub next: usize,
}

/// Appends one frame to `buffer`, whose first byte is at offset `base` in the segment.
pub(crate) fn encode_frame(buffer: &mut Vec<u8>, segment: u64, base: u32, durable_offset: u32, record: &Record) {
    let start = buffer.len();
    let offset = base + start as u32;
    buffer.resize(start + FRAME_HEADER, 0);
    // A vector grows as needed, so encoding into it cannot fail.
    let _ = record.encode(buffer);
    let length = (buffer.len() - start - FRAME_HEADER) as u32;
    let crc = checksum(segment, offset, durable_offset, &buffer[start + FRAME_HEADER..]);
    let header = &mut buffer[start..start + FRAME_HEADER];
    header[0..4].copy_from_slice(&MAGIC.to_le_bytes());
    header[4..8].copy_from_slice(&length.to_le_bytes());
    header[8..12].copy_from_slice(&durable_offset.to_le_bytes());
    header[12..16].copy_from_slice(&crc.to_le_bytes());
    buffer.resize(buffer.len().next_multiple_of(FRAME_ALIGN), 0);
}

/// Returns the number of bytes that a record occupies in a segment.
pub(crate) fn framed_len(record: &Record) -> u64 {
    (FRAME_HEADER + record.encoded_len()).next_multiple_of(FRAME_ALIGN) as u64
}

/// Reads the frame at `offset` in `content`, whose first byte is at offset `base` in the segment. Returns `None` if no
/// frame with a valid checksum starts there.
pub(crate) fn read_frame(content: &[u8], segment: u64, offset: usize, base: u32) -> Option<Frame<'_>> {
    let header = content.get(offset..offset + FRAME_HEADER)?;
    let field = |at: usize| Some(u32::from_le_bytes(header.get(at..at + 4)?.try_into().ok()?));
    if field(0)? != MAGIC {
        return None;
    }
    let length = field(4)? as usize;
    let durable_offset = field(8)?;
    let crc = field(12)?;
    let body = content.get(offset + FRAME_HEADER..(offset + FRAME_HEADER).checked_add(length)?)?;
    if crc != checksum(segment, base.checked_add(u32::try_from(offset).ok()?)?, durable_offset, body) {
        return None;
    }
    Some(Frame { durable_offset, body, next: (offset + FRAME_HEADER + length).next_multiple_of(FRAME_ALIGN) })
}

fn checksum(segment: u64, offset: u32, durable_offset: u32, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&segment.to_le_bytes());
    hasher.update(&offset.to_le_bytes());
    hasher.update(&durable_offset.to_le_bytes());
    hasher.update(&(body.len() as u32).to_le_bytes());
    hasher.update(body);
    hasher.finalize()
}
