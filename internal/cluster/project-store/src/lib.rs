//! Stores project files (bind mounts with relative paths, which `jaco apply` uploads) as blobs on the nodes' disks. A
//! blob is a file named by its SHA-256 and size; the cluster state contains only these names.
//!
//! Invariants:
//! - A blob under its final name has been verified and synced, and is verified again before each use.
//! - A revision references a blob only after a quorum of the nodes has stored it ([`Blobs::replicate`]).
//! - A blob is deleted only if a linearizable read shows no reference to it, and it has been unused for a day.

mod disk;
mod error;
mod proofs;
mod replication;
#[cfg(test)]
mod tests;

pub use disk::{BlobDisk, CHUNK_BYTES};
pub use replication::{BlobPeers, Blobs};
