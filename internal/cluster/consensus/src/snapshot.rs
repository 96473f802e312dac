//! Writes, reads and retains snapshots: files with an envelope of Raft metadata, followed by the state as `jaco_state`
//! writes it.
//!
//! Layout: magic `JACORSNP`, format version (u32), CRC-32 of the rest of the envelope (u32), the data directory's
//! incarnation ID (u64), length (u32) and message of [`SnapshotMeta`], then the state stream, which has its own
//! checksum. Integers are little-endian. A file is renamed to its final name only when it is complete and on disk, and
//! a snapshot from another node must also have been read successfully. The newest two are retained, with the log
//! entries after the older one. See [`SnapshotStore::load`].

mod incoming;
mod memory;
mod start;
mod storage;

use std::fmt;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jaco_state::{SnapshotError, StateMachine, View, read_snapshot, write_snapshot};
use prost::Message;

pub(crate) use incoming::{ReceiveError, Received};
pub use memory::MemorySnapshots;
pub(crate) use storage::FileSnapshots;
pub use storage::SnapshotStorage;

use crate::data_dir::format_advice;
use crate::log::{LogId, Membership};

const MAGIC: &[u8; 8] = b"JACORSNP";
/// The envelope's format version.
const FORMAT_VERSION: u32 = 2;
/// The number of snapshots to retain.
const RETAINED_SNAPSHOTS: usize = 2;
/// Extension of complete snapshots.
const EXTENSION: &str = "snap";
/// Extension of snapshots that are being received from another node.
const PART_EXTENSION: &str = "part";
/// The maximum length of the envelope's message. Real messages are far smaller, so a greater length indicates
/// corruption.
const MAX_META_BYTES: u32 = 1 << 20;

/// Extension of complete snapshots that were unreadable and were replaced by an older one.
const UNREADABLE_EXTENSION: &str = "unreadable";

/// A snapshot's Raft metadata.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct SnapshotMeta {
    /// The last entry in the snapshot, or `None` in a snapshot of the empty state.
    #[prost(message, optional, tag = "1")]
    pub last: Option<LogId>,
    /// The entry that set the membership.
    #[prost(message, optional, tag = "2")]
    pub membership_id: Option<LogId>,
    /// The membership.
    #[prost(message, optional, tag = "3")]
    pub membership: Option<Membership>,
}

impl SnapshotMeta {
    /// Returns the index and term of the last entry, or zeros for the empty state.
    pub(crate) fn position(&self) -> (u64, u64) {
        self.last.map_or((0, 0), |last| (last.index, last.term))
    }
}

/// A complete snapshot on disk.
#[derive(Clone)]
pub(crate) struct StoredSnapshot {
    pub storage: Arc<dyn SnapshotStorage>,
    /// Its name in the storage.
    pub name: String,
    pub meta: SnapshotMeta,
}

impl fmt::Debug for StoredSnapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredSnapshot").field("name", &self.name).field("meta", &self.meta).finish_non_exhaustive()
    }
}

impl PartialEq for StoredSnapshot {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.meta == other.meta
    }
}

impl Eq for StoredSnapshot {}

/// Why a snapshot could not be opened. Nothing was changed on disk.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotOpenError {
    /// The file or the directory could not be read.
    #[error("cannot read Raft snapshot {}", path.display())]
    Io {
        /// File or directory.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The envelope is corrupt.
    #[error("Raft snapshot {} is corrupt: {reason}", path.display())]
    Corrupt {
        /// File.
        path: PathBuf,
        /// What is wrong.
        reason: &'static str,
    },
    /// The state in the snapshot cannot be read.
    #[error("cannot load Raft snapshot {}", path.display())]
    State {
        /// File.
        path: PathBuf,
        /// The underlying error.
        source: SnapshotError,
    },
    /// Another version of jacod wrote the snapshot.
    #[error("Raft snapshot {} has format version {found}, \
             but this jacod supports only version \
             {FORMAT_VERSION}. Nothing was changed: {}", path.display(), format_advice(*found, FORMAT_VERSION))]
    OtherFormat {
        /// File.
        path: PathBuf,
        /// The snapshot's format version.
        found: u32,
    },
    /// The snapshot belongs to another cluster, or predates a cluster restore or recovery (each starts a new
    /// incarnation).
    #[error(
        "Raft snapshot {} belongs to another cluster, or predates a restore or recovery (incarnation ID \
         {found:016x}, expected {expected:016x})",
        path.display()
    )]
    WrongIncarnation {
        /// File.
        path: PathBuf,
        /// The snapshot's incarnation ID.
        found: u64,
        /// The data directory's incarnation ID.
        expected: u64,
    },
    /// The newest snapshot is unreadable, and there is no fallback.
    #[error(
        "{}. No older snapshot can be used instead, because the Raft log starts after index {purged}. Nothing was \
         changed; make a copy of the data directory. If the cluster has other nodes, run \
         `jaco node remove --force` for this node on one of them, and join this node again with an empty data \
         directory. Otherwise, restore a backup (`jaco restore`)",
        with_causes(newest)
    )]
    NoFallback {
        /// What is wrong with the newest snapshot.
        newest: Box<SnapshotOpenError>,
        /// The index up to which the log was purged.
        purged: u64,
    },
}

/// Formats an error and its causes on one line.
fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// This node's snapshots.
pub(crate) struct SnapshotStore {
    storage: Arc<dyn SnapshotStorage>,
    incarnation: u64,
    /// Held while a chunk from another node is stored.
    receive_lock: Mutex<()>,
    /// A received snapshot that has been read and is waiting for Raft to install it. The cache avoids a second read.
    verified: Mutex<Option<(StateMachine, StoredSnapshot)>>,
}

impl SnapshotStore {
    /// Opens the snapshot storage in a directory, which is created (mode 0700) if it is missing.
    pub(crate) fn directory(directory: PathBuf) -> Result<Arc<dyn SnapshotStorage>, SnapshotOpenError> {
        match FileSnapshots::open(directory.clone()) {
            Ok(storage) => Ok(Arc::new(storage)),
            Err(source) => Err(SnapshotOpenError::Io { path: directory, source }),
        }
    }

    /// Creates a snapshot store on top of a storage.
    pub(crate) fn new(storage: Arc<dyn SnapshotStorage>, incarnation: u64) -> Self {
        SnapshotStore { storage, incarnation, receive_lock: Mutex::new(()), verified: Mutex::default() }
    }

    /// Returns whether calls to the storage block.
    pub(crate) fn blocks(&self) -> bool {
        self.storage.blocks()
    }

    /// Reads a snapshot, either a stored one or one that was just received.
    fn read(&self, name: &str) -> Result<(StateMachine, StoredSnapshot), SnapshotOpenError> {
        let path = self.storage.location(name);
        let opened = self.storage.open(name);
        let mut reader = BufReader::new(opened.map_err(|source| SnapshotOpenError::Io { path: path.clone(), source })?);
        let (incarnation, meta) = read_envelope(&path, &mut reader)?;
        if incarnation != self.incarnation {
            let expected = self.incarnation;
            return Err(SnapshotOpenError::WrongIncarnation { path, found: incarnation, expected });
        }
        let (machine, header) =
            read_snapshot(reader).map_err(|source| SnapshotOpenError::State { path: path.clone(), source })?;
        if (header.index, header.term) != meta.position() {
            return Err(SnapshotOpenError::Corrupt {
                path,
                reason: "the header and the state refer to different log entries",
            });
        }
        Ok((machine, self.stored(name.to_owned(), meta)))
    }

    fn stored(&self, name: String, meta: SnapshotMeta) -> StoredSnapshot {
        StoredSnapshot { storage: self.storage.clone(), name, meta }
    }

    /// Writes a snapshot, and removes all but the newest two. Leaves no file behind if it fails.
    pub(crate) fn write(&self, view: &View, meta: &SnapshotMeta) -> io::Result<StoredSnapshot> {
        let name = file_name(meta);
        self.storage.write(&name, &mut |file| {
            let mut writer = BufWriter::with_capacity(1 << 17, file);
            writer.write_all(&envelope(self.incarnation, meta))?;
            write_snapshot(view, &mut writer)?;
            writer.flush()
        })?;
        self.remove_old()?;
        Ok(self.stored(name, meta.clone()))
    }

    /// Installs a snapshot that was received or is in another storage. It is renamed to its final name only after it
    /// has been read successfully.
    pub(crate) fn install(&self, snapshot: &StoredSnapshot) -> io::Result<(StateMachine, StoredSnapshot)> {
        let name = file_name(&snapshot.meta);
        let mut from = snapshot.name.clone();
        if !Arc::ptr_eq(&self.storage, &snapshot.storage) {
            from = format!("{name}.{PART_EXTENSION}");
            let copy = |file: &mut dyn Write| io::copy(&mut snapshot.storage.open(&snapshot.name)?, file).map(|_| ());
            self.storage.write(&from, &mut { copy })?;
        } else if self.storage.size(&from)?.is_none() {
            // The same snapshot was passed in twice, and is already installed.
            from.clone_from(&name);
        }
        let verified = self.verified().take().filter(|(_, cached)| cached.name == from);
        let (machine, stored) = verified.map_or_else(|| self.read(&from).map_err(io::Error::other), Ok)?;
        if from != name {
            self.storage.rename(&from, &name)?;
        }
        self.remove_old()?;
        Ok((machine, StoredSnapshot { name, ..stored }))
    }

    fn verified(&self) -> MutexGuard<'_, Option<(StateMachine, StoredSnapshot)>> {
        self.verified.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the file names with this extension, oldest first.
    fn list(&self, extension: &str) -> io::Result<Vec<String>> {
        let mut names = self.storage.list()?;
        names.retain(|name| Path::new(name).extension().is_some_and(|found| found == extension));
        names.sort_unstable();
        Ok(names)
    }

    fn remove_old(&self) -> io::Result<()> {
        let names = self.list(EXTENSION)?;
        for name in names.iter().rev().skip(RETAINED_SNAPSHOTS) {
            self.storage.remove(name)?;
        }
        let Some(newest) = names.last() else { return Ok(()) };
        self.remove_all(PART_EXTENSION, |part| part < newest.as_str())?;
        self.remove_all(UNREADABLE_EXTENSION, |unreadable| unreadable < newest.as_str())
    }

    /// Removes the files with this extension for which `is_obsolete` is true.
    fn remove_all(&self, extension: &str, is_obsolete: impl Fn(&str) -> bool) -> io::Result<()> {
        for name in self.list(extension)?.iter().filter(|name| is_obsolete(name)) {
            self.storage.remove(name)?;
        }
        Ok(())
    }
}

/// Returns the file name of a snapshot. Names sort by index, then term.
fn file_name(meta: &SnapshotMeta) -> String {
    let (index, term) = meta.position();
    format!("{index:016x}-{term:016x}.{EXTENSION}")
}

fn envelope(incarnation: u64, meta: &SnapshotMeta) -> Vec<u8> {
    let mut checksummed = incarnation.to_le_bytes().to_vec();
    checksummed.extend_from_slice(&(meta.encoded_len() as u32).to_le_bytes());
    checksummed.extend_from_slice(&meta.encode_to_vec());
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(&checksummed).to_le_bytes());
    bytes.extend_from_slice(&checksummed);
    bytes
}

fn read_envelope(path: &Path, reader: &mut impl Read) -> Result<(u64, SnapshotMeta), SnapshotOpenError> {
    let corrupt = |reason| SnapshotOpenError::Corrupt { path: path.to_owned(), reason };
    let mut read = |length: usize| {
        let mut bytes = vec![0; length];
        reader.read_exact(&mut bytes).map(|()| bytes).map_err(|source| match source.kind() {
            io::ErrorKind::UnexpectedEof => corrupt("the header is truncated"),
            _ => SnapshotOpenError::Io { path: path.to_owned(), source },
        })
    };
    let number = |bytes: Vec<u8>| bytes.try_into().map(u32::from_le_bytes).unwrap_or_default();
    if read(8)? != MAGIC {
        return Err(corrupt("invalid magic number"));
    }
    let format = number(read(4)?);
    if format != FORMAT_VERSION {
        return Err(SnapshotOpenError::OtherFormat { path: path.to_owned(), found: format });
    }
    let crc = number(read(4)?);
    let mut checksummed = read(8)?;
    let incarnation = checksummed.as_slice().try_into().map(u64::from_le_bytes).unwrap_or_default();
    let length = read(4)?;
    checksummed.extend_from_slice(&length);
    let length = number(length);
    if length > MAX_META_BYTES {
        return Err(corrupt("invalid header length"));
    }
    let message = read(length as usize)?;
    checksummed.extend_from_slice(&message);
    if crc != crc32fast::hash(&checksummed) {
        return Err(corrupt("header checksum mismatch"));
    }
    let meta = SnapshotMeta::decode(message.as_slice()).map_err(|_error| corrupt("cannot decode the header"))?;
    Ok((incarnation, meta))
}

#[cfg(test)]
mod tests;
