//! Receives a snapshot from another node in chunks.
//!
//! The chunks are collected in a file whose name identifies the snapshot exactly. An interrupted transfer therefore
//! resumes where it stopped, even after a restart or from another leader, because the same state has the same bytes on
//! every node.

use std::io::{self, Read};
use std::sync::PoisonError;

use super::{PART_EXTENSION, SnapshotOpenError, SnapshotStore, StoredSnapshot, with_causes};
use crate::transport::{SnapshotChunk, SnapshotId};

/// The number of bytes between two syncs. A crash may lose the bytes since the last sync, and the transfer then resumes
/// from there.
const SYNC_BYTES: u64 = 8 << 20;

/// The progress of a transfer after a chunk.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// This many bytes have arrived. They exclude the chunk if it was out of order.
    Partial(u64),
    /// The complete snapshot is on disk, has the right checksum, and is readable by this node.
    Complete(StoredSnapshot),
}

/// Why a chunk was not accepted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReceiveError {
    #[error("checksum mismatch in the received data")]
    Corrupt,
    #[error("the snapshot arrived intact, but this node cannot read it: {}", with_causes(.0))]
    Unreadable(SnapshotOpenError),
    #[error("cannot receive the Raft snapshot")]
    Io(#[from] io::Error),
}

impl SnapshotId {
    /// Returns the name of the file that collects the chunks.
    fn part_name(&self) -> String {
        let SnapshotId { index, term, total, crc } = self;
        format!("{index:016x}-{term:016x}-{total:016x}-{crc:08x}.{PART_EXTENSION}")
    }
}

impl SnapshotStore {
    /// Stores a chunk. Blocks, sometimes for a sync.
    pub(crate) fn receive(&self, chunk: &SnapshotChunk) -> Result<Received, ReceiveError> {
        // The same chunk may arrive twice, and the two must not be stored concurrently.
        let _one_at_a_time = self.receive_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let name = chunk.id.part_name();
        let mut have = self.storage.size(&name)?.unwrap_or(0);
        if have == 0 {
            self.remove_all(PART_EXTENSION, |_part| true)?;
        }
        let end = chunk.offset.saturating_add(chunk.bytes.len() as u64);
        if chunk.offset == have && !chunk.bytes.is_empty() && end <= chunk.id.total {
            if chunk.crc != crc32fast::hash(&chunk.bytes) {
                return Err(ReceiveError::Corrupt);
            }
            self.storage.append(&name, &chunk.bytes)?;
            if have / SYNC_BYTES != end / SYNC_BYTES || end == chunk.id.total {
                self.sync_part(&name)?;
            }
            have = end;
        }
        if have < chunk.id.total {
            return Ok(Received::Partial(have));
        }
        if have > chunk.id.total || self.checksum(&name)? != chunk.id.crc {
            self.storage.remove(&name)?;
            return Err(ReceiveError::Corrupt);
        }
        // An unreadable snapshot stays on disk, so that it can be rejected again without another transfer.
        let (machine, snapshot) = self.read(&name).map_err(ReceiveError::Unreadable)?;
        *self.verified() = Some((machine, snapshot.clone()));
        Ok(Received::Complete(snapshot))
    }

    /// Syncs the chunks that have arrived. If the sync fails, removes the file, because the page cache would still
    /// return the unwritten data, and the next sync would succeed.
    fn sync_part(&self, name: &str) -> io::Result<()> {
        let synced = self.storage.sync(name);
        if synced.is_err() {
            // The sync error is the one to report.
            let _ = self.storage.remove(name);
        }
        synced
    }

    /// Cleans up after a received snapshot that Raft has installed.
    pub(crate) fn clean_up(&self, snapshot: &StoredSnapshot) -> io::Result<()> {
        self.verified().take();
        let is_partial = snapshot.name.ends_with(PART_EXTENSION);
        if is_partial && self.storage.size(&snapshot.name)?.is_some() {
            self.storage.remove(&snapshot.name)
        } else {
            Ok(())
        }
    }

    fn checksum(&self, name: &str) -> io::Result<u32> {
        checksum(self.storage.open(name)?)
    }
}

impl StoredSnapshot {
    /// Returns the ID that identifies this snapshot's exact bytes. Reads the whole file for the checksum.
    pub(crate) fn identify(&self) -> io::Result<SnapshotId> {
        let (index, term) = self.meta.position();
        let total = self.storage.size(&self.name)?.unwrap_or(0);
        Ok(SnapshotId { index, term, total, crc: checksum(self.storage.open(&self.name)?)? })
    }

    /// Reads up to `length` bytes of the snapshot, starting at `offset`.
    pub(crate) fn read_at(&self, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        self.storage.read_at(&self.name, offset, length)
    }

    /// Returns whether reading blocks.
    pub(crate) fn blocks(&self) -> bool {
        self.storage.blocks()
    }
}

fn checksum(mut reader: Box<dyn Read + Send>) -> io::Result<u32> {
    let mut hasher = crc32fast::Hasher::new();
    let mut buffer = vec![0; 1 << 17];
    loop {
        match reader.read(&mut buffer) {
            Ok(0) => return Ok(hasher.finalize()),
            Ok(read) => hasher.update(buffer.get(..read).unwrap_or_default()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
