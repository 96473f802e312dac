//! Stores a node's latest sequence number and its self-check result in one small file.
//!
//! The sequence number is a counter that the node also writes to the cluster state. The self-check compares the two to
//! detect a restore from a disk snapshot.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use jaco_state::View;
use jaco_types::{NodeId, SequenceNumber};
use prost::Message;

use super::rules::known_sequence_number;
use crate::data_dir::replace_file;
use crate::transport::EncodedSequenceNumber;

const MAGIC: &[u8; 8] = b"JACOMARK";
const FORMAT_VERSION: u32 = 1;

/// The file content. A missing file is equivalent to the default. Never reuse or change a field number.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StoredSequence {
    #[prost(message, required, tag = "1")]
    pub(crate) mark: EncodedSequenceNumber,
    /// Whether the node was restored from a snapshot and has not caught up yet. After a crash, its log may be long
    /// enough to hide the restore.
    #[prost(bool, tag = "2")]
    pub is_put_back: bool,
    /// On a clone, the address of the original. It is stored so that the clone does not take over while the original
    /// reboots.
    #[prost(string, tag = "3")]
    pub original: String,
}

impl StoredSequence {
    /// Returns the latest sequence number.
    pub fn sequence_number(&self) -> SequenceNumber {
        self.mark.into()
    }

    /// Returns whether the node was restored from a snapshot, judging by its committed sequence number in `view`.
    pub fn is_restored(&self, view: &View, node: NodeId) -> bool {
        self.is_put_back || self.sequence_number().lacks(known_sequence_number(view, node))
    }

    /// Returns the content with the next sequence number to commit.
    #[must_use]
    pub fn next(&self, view: &View, node: NodeId, random: impl FnOnce() -> u64) -> Self {
        let committed = known_sequence_number(view, node);
        // An uncommitted sequence number is proposed again. If it were incremented instead, a clone and its original
        // could keep superseding each other's numbers.
        if self.mark.count > committed.count {
            return self.clone();
        }
        let mark = SequenceNumber { count: committed.count.saturating_add(1), id: random() };
        StoredSequence { mark: mark.into(), ..self.clone() }
    }
}

/// An in-memory replacement for the file, for simulations and tests. Every write is durable immediately.
#[derive(Debug, Default)]
pub struct MemorySequenceFile(Mutex<StoredSequence>);

impl Clone for MemorySequenceFile {
    fn clone(&self) -> Self {
        MemorySequenceFile(Mutex::new(self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()))
    }
}

/// Where the sequence number is stored.
#[derive(Debug, Clone)]
pub enum SequenceFile {
    /// In this file.
    Disk(PathBuf),
    /// In memory.
    Memory(Arc<MemorySequenceFile>),
}

impl SequenceFile {
    /// Returns the path of the file.
    pub fn path_in(data_dir: &Path) -> PathBuf {
        data_dir.join("raft/mark")
    }

    /// Reads the file. Blocks.
    pub fn read(&self) -> io::Result<StoredSequence> {
        let corrupt = || {
            let text = "the file is corrupt; delete it, and this node will be treated as restored from a snapshot";
            io::Error::new(io::ErrorKind::InvalidData, text)
        };
        match self {
            SequenceFile::Memory(memory) => Ok(memory.0.lock().unwrap_or_else(PoisonError::into_inner).clone()),
            SequenceFile::Disk(path) => jaco_fs::if_present(std::fs::read(path))?
                .map_or(Ok(StoredSequence::default()), |bytes| decode(&bytes).ok_or_else(corrupt)),
        }
    }

    /// Replaces the content, and returns when it is durable.
    pub async fn write(&self, stored: StoredSequence) -> io::Result<()> {
        match self.clone() {
            SequenceFile::Memory(memory) => {
                *memory.0.lock().unwrap_or_else(PoisonError::into_inner) = stored;
                Ok(())
            }
            SequenceFile::Disk(path) => {
                let replace = move || replace_file(&path, |mut file| file.write_all(&encode(&stored)));
                tokio::task::spawn_blocking(replace).await.map_err(io::Error::other)?
            }
        }
    }
}

fn encode(stored: &StoredSequence) -> Vec<u8> {
    let body = stored.encode_to_vec();
    [&MAGIC[..], &FORMAT_VERSION.to_le_bytes(), &crc32fast::hash(&body).to_le_bytes(), &body].concat()
}

fn decode(bytes: &[u8]) -> Option<StoredSequence> {
    let (version, rest) = bytes.strip_prefix(MAGIC)?.split_first_chunk::<4>()?;
    let (checksum, body) = rest.split_first_chunk::<4>()?;
    let is_intact = *version == FORMAT_VERSION.to_le_bytes() && *checksum == crc32fast::hash(body).to_le_bytes();
    if !is_intact {
        return None;
    }
    StoredSequence::decode(body).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> StoredSequence {
        StoredSequence {
            mark: EncodedSequenceNumber { count: 5, id: 9 },
            is_put_back: true,
            original: "a:1".to_owned(),
        }
    }

    #[test]
    fn the_format_is_stable() {
        let bytes = encode(&stored());
        assert_eq!(bytes[..12], *b"JACOMARK\x01\0\0\0");
        assert_eq!(bytes[16..], *b"\x0a\x04\x08\x05\x10\x09\x10\x01\x1a\x03a:1");
    }

    #[tokio::test]
    async fn a_missing_file_is_the_default_and_a_corrupt_one_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("mark");
        let file = SequenceFile::Disk(path.clone());
        assert_eq!(file.read().unwrap(), StoredSequence::default());
        file.write(stored()).await.unwrap();
        assert_eq!(file.read().unwrap(), stored());
        let intact = std::fs::read(&path).unwrap();
        for offset in 0..intact.len() {
            let mut bytes = intact.clone();
            bytes[offset] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(file.read().unwrap_err().kind(), io::ErrorKind::InvalidData, "byte {offset}");
        }
    }
}
