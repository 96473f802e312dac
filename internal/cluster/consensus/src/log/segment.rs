//! Creates and opens the Raft log's segment files.
//!
//! A segment has a fixed size, and is zero-filled and synced before its first use. An append therefore changes no file
//! system metadata, and cannot fail because the disk is full.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::data_dir::replace_file;

/// The number of bytes before the first frame.
pub(crate) const SEGMENT_HEADER: u32 = 64;
/// The format version of segments and records.
pub(crate) const FORMAT_VERSION: u32 = 2;
const MAGIC: &[u8; 8] = b"JACOLOG\n";
const ZERO_CHUNK_BYTES: usize = 256 * 1024;

/// The fixed header at the start of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    /// The format version.
    pub format: u32,
    /// The data directory's incarnation ID, which changes with each cluster restore or recovery.
    pub incarnation: u64,
    /// The segment number. Segments are numbered without gaps.
    pub segment: u64,
    /// Size of the file.
    pub size: u64,
}

impl SegmentHeader {
    fn encode(self) -> [u8; SEGMENT_HEADER as usize] {
        let mut bytes = [0; SEGMENT_HEADER as usize];
        bytes[0..8].copy_from_slice(MAGIC);
        bytes[8..12].copy_from_slice(&self.format.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.incarnation.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.segment.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.size.to_le_bytes());
        let crc = header_checksum(&bytes);
        bytes[12..16].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Decodes a header. Returns `None` if it is corrupt or not a segment header.
    pub(crate) fn decode(content: &[u8]) -> Option<SegmentHeader> {
        let mut bytes: [u8; SEGMENT_HEADER as usize] = content.get(..SEGMENT_HEADER as usize)?.try_into().ok()?;
        let crc = u32::from_le_bytes(bytes.get(12..16)?.try_into().ok()?);
        bytes[12..16].fill(0);
        if bytes[0..8] != *MAGIC || crc != header_checksum(&bytes) {
            return None;
        }
        let number = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
        Some(SegmentHeader {
            format: u32::from_le_bytes(bytes.get(8..12)?.try_into().ok()?),
            incarnation: number(16)?,
            segment: number(24)?,
            size: number(32)?,
        })
    }
}

fn header_checksum(bytes: &[u8]) -> u32 {
    crc32fast::hash(bytes)
}

/// Returns the path of a segment.
pub(crate) fn segment_path(directory: &Path, segment: u64) -> PathBuf {
    directory.join(format!("{segment:016x}.log"))
}

/// Parses the number from a segment's file name.
pub(crate) fn segment_number(path: &Path) -> Option<u64> {
    let stem = path.file_name()?.to_str()?.strip_suffix(".log")?;
    (stem.len() == 16).then(|| u64::from_str_radix(stem, 16).ok()).flatten()
}

/// Creates a segment under a temporary name, syncs it, and renames it into place. Leaves no file behind if it fails.
pub(crate) fn create_segment(directory: &Path, header: SegmentHeader) -> io::Result<()> {
    replace_file(&segment_path(directory, header.segment), |mut file| {
        // Fails immediately on a full disk, before anything is written.
        match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, header.size) {
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
            Err(error) => return Err(error.into()),
        }
        file.write_all(&header.encode())?;
        let zeros = vec![0; ZERO_CHUNK_BYTES];
        let mut remaining = header.size - u64::from(SEGMENT_HEADER);
        while remaining > 0 {
            let part = remaining.min(ZERO_CHUNK_BYTES as u64);
            file.write_all(&zeros[..part as usize])?;
            remaining -= part;
        }
        Ok(())
    })
}

/// Opens a segment for appending.
pub(crate) fn open_for_write(directory: &Path, segment: u64) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(segment_path(directory, segment))
}
