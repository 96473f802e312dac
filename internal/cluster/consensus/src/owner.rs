//! Checks that a data directory belongs to this node and to the right cluster incarnation. A cluster restore or
//! recovery starts a new incarnation.
//!
//! The node ID and incarnation ID are stored in a small identity file that is created with the directory.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use jaco_types::NodeId;
use prost::Message;

use crate::data_dir::replace_file;

const MAGIC: &[u8; 8] = b"JACORAFT";
const FORMAT_VERSION: u32 = 1;

/// The stored identity.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct StoredIdentity {
    #[prost(uint64, tag = "1")]
    node_id: u64,
    #[prost(uint64, tag = "2")]
    incarnation: u64,
}

/// Why the identity of a data directory could not be verified.
#[derive(Debug, thiserror::Error)]
pub enum OwnerError {
    /// The file could not be read or created.
    #[error("cannot open {}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is corrupt.
    #[error("{} is corrupt. Nothing was changed; restore this node from a backup, or join it to the cluster again", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
    },
    /// The directory belongs to another cluster incarnation.
    #[error(
        "according to {}, this data directory belongs to another cluster, or predates a restore or recovery \
         (incarnation ID {found:016x}, expected {expected:016x})",
        path.display()
    )]
    OtherIncarnation {
        /// The file.
        path: PathBuf,
        /// The incarnation in the file.
        found: u64,
        /// The incarnation that the node was opened with.
        expected: u64,
    },
    /// The directory belongs to another node.
    #[error("according to {}, this data directory belongs to node {found}, but this is node {expected}", path.display())]
    OtherNode {
        /// The file.
        path: PathBuf,
        /// The node in the file.
        found: NodeId,
        /// The node that opened the directory.
        expected: NodeId,
    },
}

/// The incarnation that a data directory must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Incarnation {
    /// The cluster's incarnation ID. A directory with a different ID is rejected.
    Required(u64),
    /// The incarnation ID for a new directory. An existing directory keeps its own.
    Fresh(u64),
}

/// Reads a directory's identity file, or creates it. Returns the incarnation ID.
pub(crate) fn open_identity_file(
    directory: &Path,
    node_id: NodeId,
    incarnation: Incarnation,
) -> Result<u64, OwnerError> {
    let path = directory.join("identity");
    match fs::read(&path) {
        Ok(bytes) => {
            let identity = decode(&bytes).ok_or_else(|| OwnerError::Corrupt { path: path.clone() })?;
            if identity.node_id != node_id.0 {
                return Err(OwnerError::OtherNode { path, found: NodeId(identity.node_id), expected: node_id });
            }
            match incarnation {
                Incarnation::Required(expected) if expected != identity.incarnation => {
                    Err(OwnerError::OtherIncarnation { path, found: identity.incarnation, expected })
                }
                Incarnation::Required(_) | Incarnation::Fresh(_) => Ok(identity.incarnation),
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let (Incarnation::Required(incarnation) | Incarnation::Fresh(incarnation)) = incarnation;
            let identity = StoredIdentity { node_id: node_id.0, incarnation };
            replace_file(&path, |mut file| file.write_all(&encode(&identity)))
                .map_err(|source| OwnerError::Io { path, source })?;
            Ok(incarnation)
        }
        Err(source) => Err(OwnerError::Io { path, source }),
    }
}

fn encode(identity: &StoredIdentity) -> Vec<u8> {
    let body = identity.encode_to_vec();
    let mut bytes = MAGIC.to_vec();
    bytes.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    bytes.extend_from_slice(&crc32fast::hash(&body).to_le_bytes());
    bytes.extend_from_slice(&body);
    bytes
}

fn decode(bytes: &[u8]) -> Option<StoredIdentity> {
    let number = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    let body = bytes.get(16..)?;
    let is_valid = bytes.starts_with(MAGIC) && number(8)? == FORMAT_VERSION && number(12)? == crc32fast::hash(body);
    is_valid.then(|| StoredIdentity::decode(body).ok()).flatten()
}

#[cfg(test)]
mod tests;
