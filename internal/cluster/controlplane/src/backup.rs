//! Writes and reads backups: the complete cluster state at one log index, in a single file.
//!
//! Layout: a gzipped tar archive with `meta.json` ([`BackupMeta`]), then `snapshot.bin` (a [`jaco_state`] snapshot),
//! then the encrypted chunks of project files. Encrypted values stay encrypted, and only the recovery key can decrypt
//! them.
//!
//! Invariants:
//! - The backup is streamed; neither the archive nor the snapshot is buffered in memory or in a file.
//! - [`read_backup`] returns a complete, verified state or an error. It checks lengths, the snapshot and archive
//!   checksums, and that there is no trailing data.

mod project_files;
mod read;
mod write;

use serde::{Deserialize, Serialize};

pub use project_files::{BlobChunk, blobs_to_back_up};
pub use read::{Backup, ReadBackupError, ReaderVersion, read_backup};
pub use write::{BackupOrigin, BackupSummary, write_backup};

/// The archive layout version that this code writes, and the newest that it reads.
pub const BACKUP_SCHEMA: u32 = 1;

const META_NAME: &str = "meta.json";
const SNAPSHOT_NAME: &str = "snapshot.bin";

/// Backup metadata, stored as `meta.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupMeta {
    /// See [`BACKUP_SCHEMA`].
    pub schema_version: u32,
    /// UUID of the cluster.
    pub cluster_id: String,
    /// Log index of the last entry in the backup.
    pub snapshot_index: u64,
    /// Term of that entry.
    pub snapshot_term: u64,
    /// Version of the daemon that created the backup.
    pub jaco_version: String,
    /// Creation time, in RFC 3339 format and UTC.
    pub taken_at: String,
    /// Hostname of the leader at that time, or empty if unknown.
    pub leader_at_snapshot: String,
    /// Size of `snapshot.bin` in bytes.
    pub snapshot_bytes: u64,
    /// SHA-256 of `snapshot.bin`, in lowercase hex.
    pub snapshot_sha256: String,
}

/// Returns the digests and names of the images that a restored cluster needs and that exist in no registry.
pub fn images_to_back_up(view: &jaco_state::View) -> Vec<(String, String)> {
    // Include the last stable revision, because a rollout that fails after the restore rolls back to it.
    let specs = view.list::<jaco_types::Deployment>().flat_map(|deployment| {
        let revisions = [Some(deployment.active_revision), deployment.outcomes.baseline];
        revisions.into_iter().filter_map(|revision| view.spec(&deployment.name, revision?))
    });
    let services = specs.flat_map(|spec| spec.services.values());
    let cluster_only = services.filter(|service| service.image_source == jaco_types::ImageSource::Cluster);
    cluster_only
        .filter_map(|service| Some((service.container.digest.clone()?, service.container.image.clone())))
        .collect()
}

#[cfg(test)]
mod tests;
