//! Writes the cluster state as a backup.

use std::io::{self, Write};
use std::time::{Duration, UNIX_EPOCH};

use flate2::Compression;
use flate2::write::GzEncoder;
use jaco_fs::Hashing;
use jaco_state::{View, write_snapshot};

use super::{BACKUP_SCHEMA, BackupMeta, META_NAME, SNAPSHOT_NAME};

/// The tar block size.
const TAR_BLOCK_BYTES: u64 = 512;

/// Where and when a backup was created, for its metadata.
#[derive(Debug, Clone)]
pub struct BackupOrigin {
    /// Version of the daemon.
    pub version: String,
    /// Hostname of the leader, or empty if unknown.
    pub leader: String,
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
}

/// Summary of a written backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSummary {
    /// The metadata.
    pub meta: BackupMeta,
    /// Size of the archive in bytes.
    pub bytes: u64,
    /// SHA-256 of the archive, in lowercase hex.
    pub sha256: String,
}

/// Writes a view of the cluster state as a backup. Blocks for a time proportional to the size of the state.
///
/// # Errors
/// Errors from the writer, and [`io::ErrorKind::InvalidInput`] for a view without a cluster. Discard any output written
/// before an error.
pub fn write_backup(
    view: &View,
    origin: &BackupOrigin,
    blobs: Option<(&jaco_project_store::BlobDisk, &jaco_identity::Keyring)>,
    writer: impl Write,
) -> io::Result<BackupSummary> {
    let missing = || io::Error::new(io::ErrorKind::InvalidInput, "there is no cluster to back up");
    let cluster = view.cluster().ok_or_else(missing)?;
    // A tar header needs the file size before the content. Snapshots are deterministic, so a first pass computes the
    // size and hash.
    let mut first_pass = Hashing::new(io::sink());
    let header = write_snapshot(view, &mut first_pass)?;
    let meta = BackupMeta {
        schema_version: BACKUP_SCHEMA,
        cluster_id: cluster.cluster_id.clone(),
        snapshot_index: header.index,
        snapshot_term: header.term,
        jaco_version: origin.version.clone(),
        taken_at: humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(origin.now_ms)).to_string(),
        leader_at_snapshot: origin.leader.clone(),
        snapshot_bytes: first_pass.bytes,
        snapshot_sha256: first_pass.hex(),
    };
    let mut text = serde_json::to_vec_pretty(&meta)?;
    text.push(b'\n');
    let mtime = origin.now_ms / 1000;
    let mut archive = tar::Builder::new(GzEncoder::new(Hashing::new(writer), Compression::fast()));
    archive.append(&file_header(META_NAME, text.len() as u64, mtime)?, text.as_slice())?;
    let file = archive.get_mut();
    file.write_all(file_header(SNAPSHOT_NAME, meta.snapshot_bytes, mtime)?.as_bytes())?;
    let written = write_snapshot(view, &mut *file)?;
    if written.bytes != meta.snapshot_bytes {
        return Err(io::Error::other("the cluster state serialized to two different sizes"));
    }
    let padding = (TAR_BLOCK_BYTES - meta.snapshot_bytes % TAR_BLOCK_BYTES) % TAR_BLOCK_BYTES;
    file.write_all(&vec![0; usize::try_from(padding).unwrap_or(0)])?;
    if let Some((disk, keyring)) = blobs {
        super::project_files::encrypt_chunks(view, disk, keyring, |chunk| {
            archive.append(&file_header(&chunk.name(), chunk.encrypted.len() as u64, mtime)?, &chunk.encrypted[..])
        })?;
    }
    let mut hashing = archive.into_inner()?.finish()?;
    hashing.flush()?;
    Ok(BackupSummary { meta, bytes: hashing.bytes, sha256: hashing.hex() })
}

fn file_header(name: &str, size: u64, mtime: u64) -> io::Result<tar::Header> {
    let mut header = tar::Header::new_ustar();
    header.set_path(name)?;
    header.set_size(size);
    header.set_mode(0o600);
    header.set_mtime(mtime);
    header.set_uid(0);
    header.set_gid(0);
    header.set_entry_type(tar::EntryType::Regular);
    header.set_cksum();
    Ok(header)
}
