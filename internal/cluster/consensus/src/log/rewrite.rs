//! Rewrites data that may exist only in the page cache, before the log relies on it.
//!
//! After a failed sync, Linux marks the unwritten pages as clean. Reads return them as if they were on disk, and the
//! next sync writes nothing and succeeds. A new process cannot tell whether its predecessor had a failed sync, so every
//! startup assumes that it did. All bytes after the highest recorded durable offset (how much of the segment is known
//! to be on disk) are rewritten exactly as they were read. A crash during the rewrite leaves either the old bytes or
//! identical new ones.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The number of bytes read and written at a time.
const CHUNK_BYTES: u64 = 256 * 1024;

/// A segment file. Tests use a simulated file whose page cache and disk differ.
pub(super) trait Disk {
    /// Fills the buffer, starting at this offset.
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Overwrites bytes.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes everything that was written durable.
    fn sync(&self) -> io::Result<()>;
}

impl Disk for File {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

/// Rewrites the bytes from `from` up to `to` unchanged, and syncs.
pub(super) fn rewrite_range(disk: &impl Disk, from: u64, to: u64) -> io::Result<()> {
    let mut chunk = Vec::new();
    let mut at = from;
    while at < to {
        chunk.resize((to - at).min(CHUNK_BYTES) as usize, 0);
        disk.read(&mut chunk, at)?;
        disk.write(&chunk, at)?;
        at += chunk.len() as u64;
    }
    disk.sync()
}

/// Overwrites a torn write with zeros up to the end of the segment, so that no part of it is ever read as a record.
///
/// `last` is the offset of its last byte, which is cleared only after all others have been synced. As long as that byte
/// exists, the next startup finds the torn write and clears it again. A failed sync therefore cannot leave a record on
/// disk that the page cache no longer shows.
pub(super) fn clear_torn_write(disk: &impl Disk, offset: u64, last: u64, size: u64) -> io::Result<()> {
    zero(disk, offset, last)?;
    zero(disk, last + 1, size)?;
    disk.sync()?;
    zero(disk, last, last + 1)?;
    disk.sync()
}

fn zero(disk: &impl Disk, from: u64, to: u64) -> io::Result<()> {
    let zeros = vec![0; to.saturating_sub(from).min(CHUNK_BYTES) as usize];
    let mut at = from;
    while at < to {
        let part = (to - at).min(CHUNK_BYTES);
        disk.write(&zeros[..part as usize], at)?;
        at += part;
    }
    Ok(())
}
