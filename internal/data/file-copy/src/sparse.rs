//! Finds the data extents of a sparse file, so that a copy can skip its holes.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

/// The unit of `st_blocks`.
pub(crate) const STAT_BLOCK: u64 = 512;

/// Returns the ranges below `size` that may contain data, in order. Each starts at a multiple of `alignment`, and ends
/// at such a multiple or at `size`. The file position is undefined afterward.
pub(crate) fn extents(file: &File, size: u64, alignment: u64) -> io::Result<Vec<Range<u64>>> {
    let entire_file = || Vec::from_iter((size > 0).then_some(0..size));
    if size <= alignment || file.metadata()?.blocks() * STAT_BLOCK >= size {
        return Ok(entire_file());
    }
    let mut extents = Vec::new();
    let mut offset = 0;
    while offset < size {
        let found = seek(file, SeekFrom::Data(offset)).and_then(|start| Ok(start..seek(file, SeekFrom::Hole(start))?));
        let data = match found {
            Ok(data) if data.start < size => data,
            // No data follows.
            Ok(_) | Err(Errno::NXIO) => break,
            Err(Errno::INVAL) => return Ok(entire_file()),
            Err(error) => return Err(error.into()),
        };
        offset = data.end.max(data.start + 1).next_multiple_of(alignment).min(size);
        extents.push(data.start - data.start % alignment..offset);
    }
    Ok(extents)
}
