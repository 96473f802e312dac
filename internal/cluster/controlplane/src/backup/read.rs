//! Reads a backup, and verifies all of it before returning anything.

use std::io::{self, BufRead, BufReader, Read};

use flate2::bufread::GzDecoder;
use jaco_fs::Hashing;
use jaco_state::{SnapshotError, StateMachine, read_snapshot};
use jaco_types::{ErrorCode, UserError, parse_version};
use serde::Deserialize;

use super::{BACKUP_SCHEMA, BackupMeta, BlobPiece, META_NAME, SNAPSHOT_NAME};

/// Maximum size of `meta.json`. A real one is far smaller, so anything larger is corrupt.
const MAX_META: u64 = 64 * 1024;
/// Maximum number of bytes after the last file in the archive: the end marker, and padding that some tools add.
const MAX_TAIL: u64 = 64 * 1024;

/// The version of the daemon that reads a backup. Backups from newer versions are rejected.
#[derive(Debug, Clone, Copy)]
pub struct Reader<'a> {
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
    pub blobs: Vec<BlobPiece>,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ReadBackupError {
    /// The file could not be read.
    #[error("cannot read the backup")]
    Io(#[source] io::Error),
    /// The file is not a backup, or is corrupt.
    #[error("the file is not a JACO backup, or is corrupt: {reason}")]
    Damaged {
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
}

impl ReadBackupError {
    /// Converts this to a user-facing error: `backup_incompatible`, or `internal` for a disk error.
    pub fn user_error(&self) -> UserError {
        match self {
            ReadBackupError::Io(source) => UserError::internal(self.to_string(), source),
            ReadBackupError::Damaged { .. } => {
                UserError::new(ErrorCode::BackupIncompatible, format!("{self}; nothing was changed on disk"))
            }
            ReadBackupError::Newer { found, supported, .. } => {
                UserError::new(ErrorCode::BackupIncompatible, self.to_string())
                    .with("found", found)
                    .with("supported", supported)
            }
        }
    }
}

fn damaged(reason: impl Into<String>) -> ReadBackupError {
    ReadBackupError::Damaged { reason: reason.into() }
}

/// Classifies an I/O error. The decoders report invalid data with these kinds; all others come from the disk.
fn not_read(error: io::Error) -> ReadBackupError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => damaged("the file is truncated"),
        io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput | io::ErrorKind::Other => damaged(error.to_string()),
        _ => ReadBackupError::Io(error),
    }
}

fn not_a_state(error: SnapshotError) -> ReadBackupError {
    match error {
        SnapshotError::NewerFormat { found, supported } => {
            ReadBackupError::Newer { what: "format", found: found.to_string(), supported: supported.to_string() }
        }
        SnapshotError::Unknown { what } => ReadBackupError::Newer {
            what: "an unknown type of",
            found: what.to_owned(),
            supported: "known types only".to_owned(),
        },
        SnapshotError::Io(error) => not_read(error),
        SnapshotError::NotASnapshot | SnapshotError::Truncated | SnapshotError::Damaged { .. } => {
            damaged(error.to_string())
        }
    }
}

/// Reads and verifies an entire backup. Blocks.
///
/// # Errors
/// See [`ReadBackupError`].
pub fn read_backup(reader: impl Read, by: Reader<'_>) -> Result<Backup, ReadBackupError> {
    let mut archive = tar::Archive::new(GzDecoder::new(BufReader::with_capacity(1 << 17, reader)));
    let mut files = archive.entries().map_err(not_read)?;
    let mut next = |name: &'static str| {
        let file = files.next().ok_or_else(|| damaged(format!("the archive ends before {name}")))?.map_err(not_read)?;
        let found = file.path().map_err(not_read)?.into_owned();
        let is_file = file.header().entry_type() == tar::EntryType::Regular;
        let right = is_file && found == std::path::Path::new(name);
        if right { Ok(file) } else { Err(damaged(format!("found {} instead of {name}", found.display()))) }
    };
    let meta = read_meta(next(META_NAME)?, by)?;
    let file = next(SNAPSHOT_NAME)?;
    if file.size() != meta.snapshot_bytes {
        return Err(damaged("the snapshot size does not match the metadata"));
    }
    let mut hashing = Hashing::new(file);
    let (machine, header) = read_snapshot(&mut hashing).map_err(not_a_state)?;
    if hashing.hex() != meta.snapshot_sha256 {
        return Err(damaged("the snapshot checksum does not match the metadata"));
    }
    let blobs = files.map(read_piece).collect::<Result<_, _>>()?;
    read_tail(archive.into_inner())?;
    if (header.index, header.term) != (meta.snapshot_index, meta.snapshot_term) {
        return Err(damaged("the snapshot index does not match the metadata"));
    }
    check_cluster(&machine, &meta, by)?;
    Ok(Backup { meta, machine, blobs })
}

fn read_piece(file: io::Result<tar::Entry<'_, impl Read>>) -> Result<BlobPiece, ReadBackupError> {
    let mut file = file.map_err(not_read)?;
    let too_much = || damaged("the archive contains unexpected data");
    let mut piece = BlobPiece::named(&String::from_utf8_lossy(&file.path_bytes())).ok_or_else(too_much)?;
    if file.size() > 2 * jaco_project_store::PIECE_BYTES {
        return Err(too_much());
    }
    file.read_to_end(&mut piece.sealed).map_err(not_read)?;
    Ok(piece)
}

fn check_cluster(machine: &StateMachine, meta: &BackupMeta, by: Reader<'_>) -> Result<(), ReadBackupError> {
    let view = machine.view();
    let cluster = view.cluster().ok_or_else(|| damaged("the snapshot contains no cluster"))?;
    if cluster.cluster_id != meta.cluster_id {
        return Err(damaged("the snapshot's cluster ID does not match the metadata"));
    }
    if cluster.feature_level > by.feature_level {
        return Err(ReadBackupError::Newer {
            what: "feature level",
            found: cluster.feature_level.to_string(),
            supported: by.feature_level.to_string(),
        });
    }
    Ok(())
}

/// The one field that every schema version has.
#[derive(Deserialize)]
struct Schema {
    schema_version: u32,
}

fn read_meta(file: impl Read, by: Reader<'_>) -> Result<BackupMeta, ReadBackupError> {
    let mut text = Vec::new();
    file.take(MAX_META + 1).read_to_end(&mut text).map_err(not_read)?;
    if text.len() as u64 > MAX_META {
        return Err(damaged(format!("{META_NAME} is too large")));
    }
    let unreadable = |error: serde_json::Error| damaged(format!("{META_NAME}: {error}"));
    let Schema { schema_version } = serde_json::from_slice(&text).map_err(unreadable)?;
    if schema_version > BACKUP_SCHEMA {
        let found = schema_version.to_string();
        let supported = BACKUP_SCHEMA.to_string();
        return Err(ReadBackupError::Newer { what: "schema", found, supported });
    }
    if schema_version == 0 {
        return Err(damaged("invalid schema version 0"));
    }
    let meta: BackupMeta = serde_json::from_slice(&text).map_err(unreadable)?;
    let no_version = || damaged(format!("{META_NAME}: invalid version {:?}", meta.jaco_version));
    let found = parse_version(&meta.jaco_version).ok_or_else(no_version)?;
    if parse_version(by.version).is_some_and(|own| found > own) {
        let found = meta.jaco_version;
        let supported = by.version.to_owned();
        return Err(ReadBackupError::Newer { what: "version", found, supported });
    }
    Ok(meta)
}

/// Reads the tar trailer and the end of the gzip stream, which verifies its checksum. Rejects trailing data.
fn read_tail(decoder: GzDecoder<BufReader<impl Read>>) -> Result<(), ReadBackupError> {
    let mut tail = Vec::new();
    let mut limited = decoder.take(MAX_TAIL + 1);
    limited.read_to_end(&mut tail).map_err(not_read)?;
    if tail.len() as u64 > MAX_TAIL || tail.iter().any(|byte| *byte != 0) {
        return Err(damaged("trailing data after the archive"));
    }
    let mut rest = limited.into_inner().into_inner();
    if !rest.fill_buf().map_err(not_read)?.is_empty() {
        return Err(damaged("trailing data after the archive"));
    }
    Ok(())
}
