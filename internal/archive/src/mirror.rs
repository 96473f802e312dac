//! Copies a directory in rounds while a program writes to it. Each round sends the blocks that differ from the round before.
//!
//! The copy is exact after a round during which nothing was written.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::{File, Metadata};
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_128;

use crate::directory::{BLOCK, Directory, is_zero, remove, set_metadata};
use crate::entry::{Entry, EntryKind, if_present, invalid, open, walk};
use crate::frames::{read_frame, read_json, write_frame, write_json};

/// File systems count time in steps. A file that was changed this recently may change again and keep its time.
const TIME_STEP_SECONDS: u64 = 2;

/// Whether another round may follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Round {
    /// It prepares the next one, for which it writes the changed files of the source to their disk.
    Live,
    /// It leaves that out, since programs wait for its end.
    Last,
}

#[derive(Serialize, Deserialize)]
enum Change {
    /// Creates an entry anew; a file is empty.
    Put(Entry),
    /// The next frame belongs into this file.
    Write {
        path: OsString,
        offset: u64,
    },
    /// Sets the size and the metadata of a file.
    Complete(Entry),
    Remove(OsString),
}

/// A regular file as the receiver has it.
struct SentFile {
    inode: u64,
    /// Time of its last change, if an equal time proves equal content.
    changed: Option<(i64, i64)>,
    blocks: Vec<u128>,
}

/// Remembers what the receiver has.
#[derive(Default)]
pub(crate) struct Sender(BTreeMap<PathBuf, Option<SentFile>>);

impl Sender {
    /// Makes one round into a directory of this machine. It does not wait for the disk, so the copy does not survive a power cut.
    pub(crate) fn round_into(&mut self, root: &Path, target: &Path, round: Round) -> io::Result<()> {
        let (changes, pipe) = io::pipe()?;
        std::thread::scope(|scope| {
            let applying = scope.spawn(|| apply(target, BufReader::new(changes))?.complete());
            let mut pipe = BufWriter::new(pipe);
            let sent = self.send(root, &mut pipe, round).and_then(|()| pipe.flush());
            drop(pipe);
            let applied = applying.join().unwrap_or_else(|_| Err(io::Error::other("the copy has broken off")));
            // Each side fails when the other has ended, and only the first failure has the cause.
            match sent {
                Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(error),
                sent => applied.and(sent),
            }
        })
    }

    pub(crate) fn round(&mut self, root: &Path, output: &mut impl Write) -> io::Result<()> {
        self.send(root, output, Round::Live)
    }

    fn send(&mut self, root: &Path, output: &mut impl Write, round: Round) -> io::Result<()> {
        let (mut before, mut first_names) = (std::mem::take(&mut self.0), HashMap::new());
        walk(root, |path, metadata| {
            let Some(entry) = if_present(Entry::read(root, path, metadata, &mut first_names))?.flatten() else {
                return Ok(false);
            };
            let sent = match &entry.kind {
                EntryKind::File => {
                    let Some(file) = if_present(open(&root.join(path)))? else { return Ok(false) };
                    Some(send_file((&file, metadata), entry, before.remove(path).flatten(), round, output)?)
                }
                // The first name vanished before it was read. The next round sends this one.
                EntryKind::HardLink(first) if !self.0.contains_key(Path::new(first)) => return Ok(false),
                EntryKind::Directory | EntryKind::Link(_) | EntryKind::HardLink(_) | EntryKind::Fifo => {
                    before.remove(path);
                    write_json(output, &Change::Put(entry))?;
                    None
                }
            };
            self.0.insert(path.to_owned(), sent);
            Ok(true)
        })?;
        before.into_keys().try_for_each(|gone| write_json(output, &Change::Remove(gone.into())))
    }
}

fn send_file(
    (file, metadata): (&File, &Metadata),
    entry: Entry,
    before: Option<SentFile>,
    round: Round,
    output: &mut impl Write,
) -> io::Result<SentFile> {
    let changed = Some((metadata.ctime(), metadata.ctime_nsec()));
    let known = match before.filter(|before| before.inode == metadata.ino()) {
        Some(before) if before.changed == changed => return Ok(before),
        Some(before) => before.blocks,
        None => write_json(output, &Change::Put(Entry { size: 0, ..entry.clone() })).map(|()| Vec::new())?,
    };
    let is_settled = round == Round::Live
        && UNIX_EPOCH.elapsed().is_ok_and(|now| now.as_secs() >= metadata.ctime().unsigned_abs() + TIME_STEP_SECONDS);
    if is_settled {
        // A write through mapped memory changes the file's time only if its page was clean.
        file.sync_data()?;
    }
    let (mut blocks, mut block, mut size) = (Vec::new(), Vec::with_capacity(entry.size.min(BLOCK) as usize), 0);
    while size % BLOCK == 0 && file.take(BLOCK.min(entry.size - size)).read_to_end(&mut block)? > 0 {
        let hash = XxHash3_128::oneshot(&block);
        if known.get(blocks.len()).map_or_else(|| !is_zero(&block), |known| *known != hash) {
            write_json(output, &Change::Write { path: entry.path.clone(), offset: size })?;
            write_frame(output, &block)?;
        }
        blocks.push(hash);
        size += block.len() as u64;
        block.clear();
    }
    write_json(output, &Change::Complete(Entry { size, ..entry }))?;
    Ok(SentFile { inode: metadata.ino(), changed: changed.filter(|_| is_settled), blocks })
}

/// Applies one round, and waits until it is on the disk.
pub(crate) fn receive(root: &Path, input: impl Read) -> io::Result<()> {
    apply(root, input)?.finish()
}

fn apply(root: &Path, mut input: impl Read) -> io::Result<Directory<'_>> {
    let mut directory = Directory::new(root);
    let writable = |path: PathBuf| match path.symlink_metadata()?.is_file() {
        true => File::options().write(true).open(path),
        false => Err(invalid("a block belongs to no file")),
    };
    while let Some(change) = read_json(&mut input)? {
        match change {
            Change::Put(entry) => directory.put(&entry, &mut io::empty())?,
            Change::Write { path, offset } => {
                writable(directory.locate(path)?)?.write_all_at(&read_frame(&mut input)?, offset)?
            }
            Change::Complete(entry) => {
                writable(directory.locate(&entry.path)?)?.set_len(entry.size)?;
                set_metadata(&directory.locate(&entry.path)?, &entry)?;
            }
            // A path cannot be located when a file has replaced its directory. Then it is gone already.
            Change::Remove(path) => directory.locate(path).map_or(Ok(()), |path| remove(&path))?,
        }
    }
    Ok(directory)
}
