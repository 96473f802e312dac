//! Tests the recovery of a segment whose page cache and disk differ after a failed sync.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;

use super::super::frame::{encode_frame, read_frame};
use super::super::record::RecordKind;
use super::super::recovery::{Recovered, recover};
use super::super::rewrite::{Disk, clear_torn_write, rewrite_range};
use super::super::segment::{SEGMENT_HEADER, segment_path};
use super::super::{FileLog, LogStorage};
use super::{SEGMENT, append, entry, id, options};

const SECTOR: usize = 512;

/// A file with a simulated page cache. `dirty` holds the sectors that the next sync writes to the disk.
struct Cached {
    cache: RefCell<Vec<u8>>,
    disk: RefCell<Vec<u8>>,
    dirty: RefCell<BTreeSet<usize>>,
    fails: Cell<bool>,
}

impl Cached {
    fn new(cache: Vec<u8>, disk: Vec<u8>) -> Self {
        Cached { cache: cache.into(), disk: disk.into(), dirty: RefCell::default(), fails: Cell::new(false) }
    }

    /// Writes the dirty sectors for which `arrives` is true to the disk.
    fn flush(&self, arrives: impl Fn(usize) -> bool) {
        for sector in self.dirty.borrow().iter().copied().filter(|sector| arrives(*sector)) {
            let range = sector * SECTOR..(sector + 1) * SECTOR;
            self.disk.borrow_mut()[range.clone()].copy_from_slice(&self.cache.borrow()[range]);
        }
    }
}

impl Disk for Cached {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let offset = offset as usize;
        buffer.copy_from_slice(&self.cache.borrow()[offset..offset + buffer.len()]);
        Ok(())
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let (from, to) = (offset as usize, offset as usize + bytes.len());
        self.cache.borrow_mut()[from..to].copy_from_slice(bytes);
        if from < to {
            self.dirty.borrow_mut().extend(from / SECTOR..to.div_ceil(SECTOR));
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let failed = self.fails.get();
        if !failed {
            self.flush(|_| true);
        }
        // Like Linux, mark the pages as clean either way.
        self.dirty.borrow_mut().clear();
        if failed { Err(io::Error::other("a broken disk")) } else { Ok(()) }
    }
}

/// Returns a segment with 20 acknowledged entries and 40 more that were written but never synced, both as the page
/// cache shows it and as it is on disk.
fn unsynced(directory: &Path) -> (Vec<u8>, Vec<u8>) {
    let log = FileLog::open(options(directory)).unwrap();
    append(&log, 0..20);
    drop(log);
    let disk = fs::read(segment_path(directory, 0)).unwrap();
    let mut end = SEGMENT_HEADER as usize;
    while let Some(frame) = read_frame(&disk, 0, end, 0) {
        end = frame.next;
    }
    let mut batch = Vec::new();
    for index in 20..60 {
        encode_frame(&mut batch, 0, end as u32, end as u32, &RecordKind::Entry(entry(index)).into());
    }
    let mut cache = disk.clone();
    cache[end..end + batch.len()].copy_from_slice(&batch);
    (cache, disk)
}

fn read(directory: &Path, content: &[u8]) -> Recovered {
    fs::write(segment_path(directory, 0), content).unwrap();
    recover(directory, options(directory).incarnation).unwrap().unwrap()
}

#[test]
fn the_unproven_tail_is_on_disk_after_it_was_written_again() {
    let directory = tempfile::tempdir().unwrap();
    let (cache, disk) = unsynced(directory.path());
    let unproven = read(directory.path(), &cache).unconfirmed;
    let cached = Cached::new(cache.clone(), disk);
    // Another sync alone writes nothing.
    cached.sync().unwrap();
    assert_ne!(*cached.disk.borrow(), cache);
    rewrite_range(&cached, unproven.from.into(), unproven.to.into()).unwrap();
    assert_eq!(*cached.disk.borrow(), cache);
    assert!(u64::from(unproven.to - unproven.from) < SEGMENT / 2, "{unproven:?}: what is proven is left alone");
}

#[test]
fn a_crash_between_the_rewrite_and_its_sync_loses_no_acknowledged_data() {
    let directory = tempfile::tempdir().unwrap();
    let (cache, disk) = unsynced(directory.path());
    let unproven = read(directory.path(), &cache).unconfirmed;
    for chosen in 0..64usize {
        let cached = Cached::new(cache.clone(), disk.clone());
        cached.fails.set(true);
        // The power fails while the rewritten sectors are in flight, so any of them may have reached the disk.
        let mut chunk = vec![0; (unproven.to - unproven.from) as usize];
        cached.read(&mut chunk, unproven.from.into()).unwrap();
        cached.write(&chunk, unproven.from.into()).unwrap();
        cached.flush(|sector| chosen >> (sector % 6) & 1 == 1);
        fs::write(segment_path(directory.path(), 0), &*cached.disk.borrow()).unwrap();
        let log = FileLog::open(options(directory.path())).unwrap();
        let last = log.state().last.unwrap().index;
        assert!((19..60).contains(&last), "{chosen:06b}: {last}");
        append(&log, last + 1..last + 5);
        drop(log);
        assert_eq!(FileLog::open(options(directory.path())).unwrap().state().last, Some(id(last + 4)));
        for number in 1..4 {
            let _not_there = fs::remove_file(segment_path(directory.path(), number));
        }
    }
}

#[test]
fn the_unproven_end_of_a_sealed_segment_counts_until_the_next_one_has_a_record() {
    let directory = tempfile::tempdir().unwrap();
    let log = FileLog::open(options(directory.path())).unwrap();
    let mut next = 0;
    while log.usage().file_bytes < 3 * SEGMENT {
        append(&log, next..next + 1);
        next += 1;
    }
    drop(log);
    let incarnation = options(directory.path()).incarnation;
    let after = recover(directory.path(), incarnation).unwrap().unwrap();
    assert_eq!(after.unconfirmed.segment, after.active);
    // Syncing the seal record failed, so nothing was written to the next segment.
    let path = segment_path(directory.path(), after.active);
    let mut content = fs::read(&path).unwrap();
    content[SEGMENT_HEADER as usize..].fill(0);
    fs::write(&path, content).unwrap();
    let before = recover(directory.path(), incarnation).unwrap().unwrap();
    assert_eq!((before.active, before.tail), (after.active, SEGMENT_HEADER));
    assert_eq!(before.unconfirmed.segment, after.active - 1);
    assert!(before.unconfirmed.from < before.unconfirmed.to, "{before:?}");
}

#[test]
fn a_torn_write_is_found_again_until_its_clearing_was_synced() {
    let directory = tempfile::tempdir().unwrap();
    let (mut content, _) = unsynced(directory.path());
    // The first record is unreadable, and those after it are intact.
    let first = read(directory.path(), &content).unconfirmed.from as usize;
    content[first] ^= 1;
    let found = read(directory.path(), &content).torn_tail.unwrap();
    let (offset, last) = (u64::from(found.offset), u64::from(found.offset) + found.bytes - 1);
    let cached = Cached::new(content.clone(), content);
    cached.fails.set(true);
    clear_torn_write(&cached, offset, last, SEGMENT).unwrap_err();
    let after = read(directory.path(), &cached.cache.borrow()).torn_tail.unwrap();
    assert_eq!((after.offset, after.bytes), (found.offset, found.bytes), "the next start must see it");
    cached.fails.set(false);
    clear_torn_write(&cached, offset, last, SEGMENT).unwrap();
    assert_eq!(*cached.disk.borrow(), *cached.cache.borrow());
    assert_eq!(read(directory.path(), &cached.disk.borrow()).torn_tail, None);
}
