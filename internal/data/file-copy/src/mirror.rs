//! Copies a directory in sync passes while a process writes to it. Each pass sends the blocks that changed since the
//! previous pass.
//!
//! The copy is exact after a pass during which nothing was written.

mod receivers;

use std::collections::{BTreeMap, HashMap};
use std::fs::{File, Metadata};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

pub(crate) use self::receivers::receive;
use self::receivers::{Change, Receiver, Stream};
use crate::directory::{BLOCK_SIZE, Directory, is_zero};
use crate::entry::{Entry, EntryKind, at_path, if_present, open, walk};
use crate::sparse::extents;

/// Files of at least this size are copied in parallel, one thread per file. A local copy is limited by the CPU time
/// that the kernel spends on each page, so more threads help. A single file is not split across threads, because the
/// kernel allows only one writer per file at a time.
const LARGE_FILE_BYTES: u64 = 8 * BLOCK_SIZE;
/// The thread limit, which leaves the remaining CPUs to the services.
const MAX_THREADS: usize = 4;
/// The coarsest timestamp granularity of file systems. A file that changed this recently may change again and keep its
/// timestamp.
const TIMESTAMP_GRANULARITY_SECS: u64 = 2;

/// Whether another sync pass may follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncPass {
    /// Another pass follows. This pass flushes changed source files to disk, so that the next one can trust their
    /// timestamps.
    Live,
    /// The final pass. It skips the flush, because processes are waiting for it to finish.
    Last,
}

/// A file's `ctime`. Unlike the modification time, no process can set it back.
#[derive(Clone, Copy, PartialEq, Eq)]
struct ChangeTime {
    seconds: i64,
    nanoseconds: i64,
}

impl ChangeTime {
    fn of(metadata: &Metadata) -> Self {
        ChangeTime { seconds: metadata.ctime(), nanoseconds: metadata.ctime_nsec() }
    }

    /// Whether any later write is certain to change the timestamp.
    fn is_settled(self) -> bool {
        UNIX_EPOCH.elapsed().is_ok_and(|now| now.as_secs() >= self.seconds.unsigned_abs() + TIMESTAMP_GRANULARITY_SECS)
    }
}

/// A regular file that is already in the target directory, and whose path is also a regular file in the source.
struct CopiedFile {
    path: PathBuf,
    source_inode: u64,
    size: u64,
}

/// The offset and hash of each nonzero block, in order.
type Blocks = Vec<(u64, u128)>;

/// The state of a regular file on the receiver.
struct SentFile {
    inode: u64,
    /// The file's `ctime` when it was sent. `None` if a later write could leave it unchanged, in which case the next
    /// pass must compare the content.
    change_time: Option<ChangeTime>,
    blocks: Blocks,
}

/// A file that exists on the receiver, but whose content may differ.
struct StaleFile {
    entry: Entry,
    inode: u64,
    /// See [`SentFile::change_time`]. Determined when `entry` is read, which may be long before the content is read.
    change_time: Option<ChangeTime>,
    blocks: Blocks,
}

/// Tracks what the receiver already has.
#[derive(Default)]
pub(crate) struct Sender(BTreeMap<PathBuf, Option<SentFile>>);

impl Sender {
    /// Runs one sync pass into a local directory. The copy is not flushed to disk, so it may not survive a power
    /// failure.
    ///
    /// Before the first pass, the directory may contain anything, such as an earlier copy.
    pub(crate) fn pass_into(&mut self, root: &Path, target: &Path, pass: SyncPass) -> io::Result<()> {
        if self.0.is_empty() {
            self.0 = index_existing_copy(root, target)?;
        }
        let mut directory = Directory::new(target);
        let large = self.send_all_but_large(root, &mut directory, pass)?;
        let copy = |file| send_large_file(root, file, &mut Directory::new(target));
        self.0.extend(in_parallel(large, |file| file.entry.size, copy)?);
        directory.apply_directory_metadata()
    }

    pub(crate) fn pass(&mut self, root: &Path, output: &mut impl Write) -> io::Result<()> {
        let mut stream = Stream(output);
        for file in self.send_all_but_large(root, &mut stream, SyncPass::Live)? {
            self.0.extend([send_large_file(root, file, &mut stream)?]);
        }
        Ok(())
    }

    /// Sends all changes except the content of large files, and returns those files.
    fn send_all_but_large(
        &mut self,
        root: &Path,
        receiver: &mut impl Receiver,
        pass: SyncPass,
    ) -> io::Result<Vec<StaleFile>> {
        let mut previous_pass = std::mem::take(&mut self.0);
        let mut first_names = HashMap::new();
        let mut large = Vec::new();
        walk(root, |path, metadata| {
            let Some(entry) = if_present(Entry::read(root, path, metadata, &mut first_names))?.flatten() else {
                return Ok(false);
            };
            // A hard link is sent as a reference to the first path at which the walk found the file. If that path was
            // deleted before it could be sent, skip the link. The next pass sends it.
            if matches!(&entry.kind, EntryKind::HardLink(first) if !self.0.contains_key(Path::new(first))) {
                return Ok(false);
            }
            let previous = previous_pass.remove(path).flatten();
            self.0.insert(path.to_owned(), None);
            if entry.kind != EntryKind::File {
                return receiver.apply(Change::Put(entry)).map(|()| true);
            }
            let change_time = ChangeTime::of(metadata);
            let blocks = match previous.filter(|previous| previous.inode == metadata.ino()) {
                Some(previous) if previous.change_time == Some(change_time) => {
                    self.0.insert(path.to_owned(), Some(previous));
                    return Ok(true);
                }
                Some(previous) => previous.blocks,
                None => receiver.apply(Change::Put(Entry { size: 0, ..entry.clone() })).map(|()| Vec::new())?,
            };
            let is_trusted = pass == SyncPass::Live && change_time.is_settled();
            let file =
                StaleFile { entry, inode: metadata.ino(), change_time: is_trusted.then_some(change_time), blocks };
            if file.entry.size >= LARGE_FILE_BYTES {
                large.push(file);
            } else {
                self.0.extend([send_file(root, file, receiver)?]);
            }
            Ok(true)
        })?;
        // The walk removed every path that it sent or kept, so the remaining paths were deleted.
        for deleted in previous_pass.into_keys() {
            receiver.apply(Change::Remove(deleted.into()))?;
        }
        Ok(large)
    }
}

/// Indexes the existing content of `target`. No timestamp is trusted, so the pass compares all content.
fn index_existing_copy(root: &Path, target: &Path) -> io::Result<BTreeMap<PathBuf, Option<SentFile>>> {
    let mut entries = BTreeMap::new();
    let mut files = Vec::new();
    walk(target, |path, metadata| {
        entries.insert(path.to_owned(), None);
        // Hard-linked files are recreated, because their names may refer to different files by now.
        if metadata.is_file() && metadata.nlink() == 1 {
            let source = root.join(path).symlink_metadata().ok().filter(Metadata::is_file);
            files.extend(source.map(|source| CopiedFile {
                path: path.to_owned(),
                source_inode: source.ino(),
                size: metadata.len(),
            }));
        }
        Ok(true)
    })?;
    let read = |CopiedFile { path, source_inode, size }| {
        let mut blocks = Vec::new();
        read_blocks(&open(&target.join(&path))?, size, |offset, block| {
            blocks.push((offset, XxHash3_128::oneshot(block)));
            Ok(())
        })?;
        Ok((path, Some(SentFile { inode: source_inode, change_time: None, blocks })))
    };
    entries.extend(in_parallel(files, |file| file.size, read)?);
    Ok(entries)
}

/// Processes files in parallel. The results are unordered.
fn in_parallel<F: Send, R: Send>(
    mut files: Vec<F>,
    size: impl Fn(&F) -> u64,
    work: impl Fn(F) -> io::Result<R> + Sync,
) -> io::Result<Vec<R>> {
    let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS).min(files.len());
    // Start with the largest files, so that the threads finish at about the same time.
    files.sort_by_key(size);
    let pending = Mutex::new(files);
    let next = || pending.lock().unwrap_or_else(PoisonError::into_inner).pop();
    let work_on_all = || std::iter::from_fn(next).map(&work).collect::<io::Result<Vec<R>>>();
    std::thread::scope(|scope| {
        let mut results = Vec::new();
        for thread in Vec::from_iter((0..threads).map(|_| scope.spawn(work_on_all))) {
            results.extend(thread.join().unwrap_or_else(|_| Err(io::Error::other("a copy thread panicked")))?);
        }
        Ok(results)
    })
}

/// Calls `visit` with each nonzero block and its offset. Returns `size`, or less if the file ends earlier.
fn read_blocks(mut file: &File, size: u64, mut visit: impl FnMut(u64, &[u8]) -> io::Result<()>) -> io::Result<u64> {
    let mut block = Vec::with_capacity(size.min(BLOCK_SIZE) as usize);
    for extent in extents(file, size, BLOCK_SIZE)? {
        file.seek(SeekFrom::Start(extent.start))?;
        for offset in extent.step_by(BLOCK_SIZE as usize) {
            let wanted = BLOCK_SIZE.min(size - offset);
            block.clear();
            let read = file.take(wanted).read_to_end(&mut block)? as u64;
            if !is_zero(&block) {
                visit(offset, &block)?;
            }
            if read < wanted {
                return Ok(offset + read);
            }
        }
    }
    Ok(size)
}

/// Adds the path to errors, because this runs outside the walk that normally does so.
fn send_large_file(
    root: &Path,
    file: StaleFile,
    receiver: &mut impl Receiver,
) -> io::Result<(PathBuf, Option<SentFile>)> {
    let path = Path::new(".").join(&file.entry.path);
    send_file(root, file, receiver).map_err(at_path(path))
}

/// Sends the changed blocks of a file. Returns its path and what the receiver now has, or `None` for the latter if the
/// source file was deleted. In that case, the next pass removes the file from the receiver.
fn send_file(
    root: &Path,
    StaleFile { entry, inode, change_time, blocks: previous }: StaleFile,
    receiver: &mut impl Receiver,
) -> io::Result<(PathBuf, Option<SentFile>)> {
    let path = PathBuf::from(&entry.path);
    let Some(file) = if_present(open(&root.join(&path)))? else { return Ok((path, None)) };
    if change_time.is_some() {
        // The next pass skips this file if its timestamp is unchanged, but a write through mapped memory updates the
        // timestamp only if the page was clean. Flushing makes all pages clean, so any later write is detected.
        file.sync_data()?;
    }
    let mut blocks = Vec::new();
    let size = read_blocks(&file, entry.size, |offset, block| {
        let hash = XxHash3_128::oneshot(block);
        if previous.binary_search(&(offset, hash)).is_err() {
            receiver.write(&entry.path, offset, block)?;
        }
        blocks.push((offset, hash));
        Ok(())
    })?;
    for (offset, _) in previous {
        let has_become_zeros = offset < size && blocks.binary_search_by_key(&offset, |(offset, _)| *offset).is_err();
        if has_become_zeros {
            receiver.write(&entry.path, offset, &vec![0; BLOCK_SIZE.min(size - offset) as usize])?;
        }
    }
    receiver.apply(Change::Complete(Entry { size, ..entry }))?;
    Ok((path, Some(SentFile { inode, change_time, blocks })))
}
