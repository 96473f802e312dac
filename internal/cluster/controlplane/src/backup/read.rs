//! Reads a backup, and verifies all of it before returning anything.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::GzDecoder;
use jaco_fs::Hashing;
use jaco_state::{SnapshotError, StateMachine, read_snapshot};
use jaco_types::{ErrorCode, UserError, parse_version};
use serde::Deserialize;

use super::{BACKUP_SCHEMA, BackupMeta, BlobChunk, META_NAME, SNAPSHOT_NAME};

/// Maximum size of `meta.json`. A real one is far smaller, so anything larger is corrupt.
const MAX_META_BYTES: u64 = 64 * 1024;
/// Maximum number of bytes after the last file in the archive: the end marker, and padding that some tools add.
const MAX_TAIL_BYTES: u64 = 64 * 1024;

/// The version of the daemon that reads a backup. Backups from newer versions are rejected.
#[derive(Debug, Clone, Copy)]
pub struct ReaderVersion<'a> {
    /// Version of this daemon.
    pub version: &'a str,
    /// Highest feature level that this daemon supports.
    pub feature_level: u32,
}

/// A verified backup.
#[derive(Debug)]
pub struct Backup {
    /// The metadata.
    pub meta: BackupMeta,
    /// The cluster state.
    pub machine: StateMachine,
    /// The project files.
    pub blobs: Vec<BlobChunk>,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ReadBackupError {
    /// The file could not be read.
    #[error("cannot read the backup")]
    Io(#[source] io::Error),
    /// The file is not a backup, or is corrupt.
    #[error("the file is not a JACO backup, or is corrupt: {reason}")]
    Corrupt {
        /// What is wrong.
        reason: String,
    },
    /// The backup was created by a newer version.
    #[error(
        "the backup has {what} {found}, which is newer than this jacod supports ({supported}); restore it with the \
         version that created it, or a newer one"
    )]
    Newer {
        /// The part that is newer.
        what: &'static str,
        /// The value in the backup.
        found: String,
        /// The newest value that this daemon supports.
        supported: String,
    },
    /// The snapshot has a field that only a newer version recognizes.
    #[error(
        "the backup contains a {what} field that this jacod does not support; restore it with the version that \
         created it, or a newer one"
    )]
    UnknownField {
        /// The part of the snapshot that has the field.
        what: &'static str,
    },
}

impl ReadBackupError {
    /// Converts this to a user-facing error: `backup_incompatible`, or `internal` for a disk error.
    pub fn user_error(&self) -> UserError {
        match self {
            ReadBackupError::Io(source) => UserError::internal(self.to_string(), source),
            ReadBackupError::Corrupt { .. } => {
                UserError::new(ErrorCode::BackupIncompatible, format!("{self}; nothing was changed on disk"))
            }
            ReadBackupError::Newer { found, supported, .. } => {
                UserError::new(ErrorCode::BackupIncompatible, self.to_string())
                    .with("found", found)
                    .with("supported", supported)
            }
            ReadBackupError::UnknownField { what } => UserError::new(ErrorCode::BackupIncompatible, self.to_string())
                .with("found", what)
                .with("supported", "what this version knows"),
        }
    }
}

fn corrupt(reason: impl Into<String>) -> ReadBackupError {
    ReadBackupError::Corrupt { reason: reason.into() }
}

/// Classifies an I/O error. The decoders report invalid data with these kinds; all others come from the disk.
fn read_error(error: io::Error) -> ReadBackupError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => corrupt("the file is truncated"),
        io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput | io::ErrorKind::Other => corrupt(error.to_string()),
        _ => ReadBackupError::Io(error),
    }
}

fn snapshot_error(error: SnapshotError) -> ReadBackupError {
    match error {
        SnapshotError::NewerFormat { found, supported } => {
            ReadBackupError::Newer { what: "format", found: found.to_string(), supported: supported.to_string() }
        }
        SnapshotError::Unknown { what } => ReadBackupError::UnknownField { what },
        SnapshotError::Io(error) => read_error(error),
        SnapshotError::NotASnapshot | SnapshotError::Truncated | SnapshotError::Corrupt { .. } => {
            corrupt(error.to_string())
        }
    }
}

/// Reads and verifies an entire backup. Blocks.
///
/// # Errors
/// See [`ReadBackupError`].
pub fn read_backup(reader: impl Read, reader_version: ReaderVersion<'_>) -> Result<Backup, ReadBackupError> {
    let mut archive = tar::Archive::new(GzDecoder::new(BufReader::with_capacity(1 << 17, reader)));
    let mut files = archive.entries().map_err(read_error)?;
    let mut next = |name: &'static str| {
        let file =
            files.next().ok_or_else(|| corrupt(format!("the archive ends before {name}")))?.map_err(read_error)?;
        let found = file.path().map_err(read_error)?.into_owned();
        let is_file = file.header().entry_type() == tar::EntryType::Regular;
        let is_expected = is_file && found == std::path::Path::new(name);
        if is_expected { Ok(file) } else { Err(corrupt(format!("found {} instead of {name}", found.display()))) }
    };
    let meta = read_meta(next(META_NAME)?, reader_version)?;
    let file = next(SNAPSHOT_NAME)?;
    if file.size() != meta.snapshot_bytes {
        return Err(corrupt("the snapshot size does not match the metadata"));
    }
    let mut hashing = Hashing::new(file);
    let (machine, header) = read_snapshot(&mut hashing).map_err(snapshot_error)?;
    if hashing.hex() != meta.snapshot_sha256 {
        return Err(corrupt("the snapshot checksum does not match the metadata"));
    }
    let blobs = files.map(read_chunk).collect::<Result<_, _>>()?;
    read_tail(archive.into_inner())?;
    if (header.index, header.term) != (meta.snapshot_index, meta.snapshot_term) {
        return Err(corrupt("the snapshot index does not match the metadata"));
    }
    check_cluster(&machine, &meta, reader_version)?;
    Ok(Backup { meta, machine, blobs })
}

fn read_chunk(file: io::Result<tar::Entry<'_, impl Read>>) -> Result<BlobChunk, ReadBackupError> {
    let mut file = file.map_err(read_error)?;
    let unexpected_data = || corrupt("the archive contains unexpected data");
    let mut chunk = BlobChunk::from_name(&String::from_utf8_lossy(&file.path_bytes())).ok_or_else(unexpected_data)?;
    if file.size() > 2 * jaco_project_store::CHUNK_BYTES {
        return Err(unexpected_data());
    }
    file.read_to_end(&mut chunk.encrypted).map_err(read_error)?;
    Ok(chunk)
}

fn check_cluster(
    machine: &StateMachine,
    meta: &BackupMeta,
    reader_version: ReaderVersion<'_>,
) -> Result<(), ReadBackupError> {
    let view = machine.view();
    let cluster = view.cluster().ok_or_else(|| corrupt("the snapshot contains no cluster"))?;
    if cluster.cluster_id != meta.cluster_id {
        return Err(corrupt("the snapshot's cluster ID does not match the metadata"));
    }
    if cluster.feature_level > reader_version.feature_level {
        return Err(ReadBackupError::Newer {
            what: "feature level",
            found: cluster.feature_level.to_string(),
            supported: reader_version.feature_level.to_string(),
        });
    }
    Ok(())
}

/// The one field that every schema version has.
#[derive(Deserialize)]
struct Schema {
    schema_version: u32,
}

fn read_meta(file: impl Read, reader_version: ReaderVersion<'_>) -> Result<BackupMeta, ReadBackupError> {
    let mut text = Vec::new();
    file.take(MAX_META_BYTES + 1).read_to_end(&mut text).map_err(read_error)?;
    if text.len() as u64 > MAX_META_BYTES {
        return Err(corrupt(format!("{META_NAME} is too large")));
    }
    let unreadable = |error: serde_json::Error| corrupt(format!("{META_NAME}: {error}"));
    let Schema { schema_version } = serde_json::from_slice(&text).map_err(unreadable)?;
    if schema_version > BACKUP_SCHEMA {
        let found = schema_version.to_string();
        let supported = BACKUP_SCHEMA.to_string();
        return Err(ReadBackupError::Newer { what: "schema", found, supported });
    }
    if schema_version == 0 {
        return Err(corrupt("invalid schema version 0"));
    }
    let meta: BackupMeta = serde_json::from_slice(&text).map_err(unreadable)?;
    let invalid_version = || corrupt(format!("{META_NAME}: invalid version {:?}", meta.jaco_version));
    let found = parse_version(&meta.jaco_version).ok_or_else(invalid_version)?;
    if parse_version(reader_version.version).is_some_and(|local_version| found > local_version) {
        let found = meta.jaco_version;
        let supported = reader_version.version.to_owned();
        return Err(ReadBackupError::Newer { what: "version", found, supported });
    }
    Ok(meta)
}

/// Reads the tar trailer and the end of the gzip stream, which verifies its checksum. Rejects trailing data.
fn read_tail(decoder: GzDecoder<BufReader<impl Read>>) -> Result<(), ReadBackupError> {
    let mut tail = Vec::new();
    let mut limited = decoder.take(MAX_TAIL_BYTES + 1);
    limited.read_to_end(&mut tail).map_err(read_error)?;
    if tail.len() as u64 > MAX_TAIL_BYTES || tail.iter().any(|byte| *byte != 0) {
        return Err(corrupt("trailing data after the archive"));
    }
    let mut rest = limited.into_inner().into_inner();
    if !rest.fill_buf().map_err(read_error)?.is_empty() {
        return Err(corrupt("trailing data after the archive"));
    }
    Ok(())
}
