//! Writes and reads backups: the whole state of the store at one log index, as one file.
//!
//! Layout: a gzipped tar with two files in this order, `meta.json` ([`BackupMeta`]) and `snapshot.bin` (the state as
//! [`jaco_state`] writes a snapshot). Sealed values stay sealed in it, and only the recovery key opens them. The sealed pieces of project files follow.
//!
//! Invariants:
//! - The bytes are produced while they are sent; neither the archive nor the state's stream is held in memory or in a file.
//! - [`read_backup`] returns a complete and checked state, or an error. It checks lengths, the checksums of snapshot
//!   and archive, and that nothing follows the archive.

mod project_files;
mod read;
mod write;

use serde::{Deserialize, Serialize};

pub use project_files::{BlobPiece, blobs_to_back_up};
pub use read::{Backup, ReadBackupError, Reader, read_backup};
pub use write::{BackupOrigin, BackupSummary, write_backup};

/// The version of the archive's layout that this code writes, and the newest it reads.
pub const BACKUP_SCHEMA: u32 = 1;

const META_NAME: &str = "meta.json";
const SNAPSHOT_NAME: &str = "snapshot.bin";

/// The description of a backup: the file `meta.json`.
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
    /// Version of the daemon that made it.
    pub jaco_version: String,
    /// When it was made, RFC 3339, UTC.
    pub taken_at: String,
    /// Host name of the leader then; empty when none was known.
    pub leader_at_snapshot: String,
    /// Size of `snapshot.bin`, bytes.
    pub snapshot_bytes: u64,
    /// SHA-256 of `snapshot.bin`, lower-case hex.
    pub snapshot_sha256: String,
}

/// The digests and names of the images that a restored cluster needs, and that no registry has.
pub fn images_to_back_up(view: &jaco_state::View) -> Vec<(String, String)> {
    // A rollout that fails after the restore returns to the baseline.
    let specs = view.list::<jaco_types::Deployment>().flat_map(|deployment| {
        let revisions = [Some(deployment.active_revision), deployment.outcomes.baseline];
        revisions.into_iter().filter_map(|revision| view.spec(&deployment.name, revision?))
    });
    let services = specs.flat_map(|spec| spec.services.values());
    let own = services.filter(|service| service.image_source == jaco_types::ImageSource::Cluster);
    own.filter_map(|service| Some((service.container.digest.clone()?, service.container.image.clone()))).collect()
}

#[cfg(test)]
mod tests;
