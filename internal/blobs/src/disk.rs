//! Keeps the blobs of one node in a directory. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use jaco_types::{BlobId, ErrorCode, UserError};
use sha2::{Digest, Sha256};

/// Blobs travel in pieces of this size.
pub const PIECE_BYTES: u64 = 512 * 1024;
/// The ending of a blob that is not whole yet.
const PARTIAL: &str = "part";
const UNUSED_RETENTION: Duration = Duration::from_hours(24);
const PARTIAL_KEPT: Duration = Duration::from_hours(1);
/// An upload that has paused this long gives way to another when the quota is used up.
const PARTIAL_IDLE: Duration = Duration::from_secs(60);
/// Each blob counts at least this much, so that the quota limits their number as well.
const LEAST_BYTES: u64 = 256 * 1024;
/// Blobs leave this much of the disk to the log.
const RESERVE_BYTES: u64 = 16 << 20;

/// The directory of blobs. Callers work on one blob one at a time.
#[derive(Debug)]
pub struct BlobDisk {
    folder: PathBuf,
    /// Held while a new blob is checked against the quota.
    admitting: Mutex<()>,
}

pub(crate) fn failed(error: impl Into<io::Error>) -> UserError {
    let error = error.into();
    match error.kind() {
        ErrorKind::StorageFull => UserError::new(
            ErrorCode::DiskFull,
            "the node's disk has no room for the project's files; free some space below its data_dir",
        ),
        _ => UserError::internal("the project's files cannot be stored or read", error),
    }
}

pub(crate) fn mismatch(blob: &BlobId) -> UserError {
    let text = "the files that arrived do not have their digest, and were dropped; apply again";
    UserError::new(ErrorCode::DigestMismatch, text).with("blob", blob)
}

fn has_digest(file: &mut File, blob: &BlobId) -> io::Result<bool> {
    let (mut hash, mut piece) = (Sha256::new(), Vec::new());
    file.rewind()?;
    while (&*file).take(PIECE_BYTES).read_to_end(&mut piece)? > 0 {
        hash.update(&piece);
        piece.clear();
    }
    file.rewind()?;
    Ok(BlobId::of(hash.finalize().into(), file.metadata()?.len()) == *blob)
}

impl BlobDisk {
    /// The blobs in this data directory.
    pub fn new(data_dir: &Path) -> Self {
        BlobDisk { folder: data_dir.join("blobs"), admitting: Mutex::default() }
    }

    fn path(&self, blob: &BlobId) -> PathBuf {
        self.folder.join(blob.as_str())
    }

    fn files(&self) -> impl Iterator<Item = (PathBuf, BlobId)> {
        let paths = fs::read_dir(&self.folder).into_iter().flatten().flatten().map(|entry| entry.path());
        paths.filter_map(|path| BlobId::new(path.file_stem()?.to_str()?).ok().map(|blob| (path, blob)))
    }

    /// Resets the expiry of a blob. Returns whether the blob is here.
    pub(crate) fn touch(&self, blob: &BlobId, now: SystemTime) -> bool {
        File::open(self.path(blob)).and_then(|file| file.set_modified(now)).is_ok()
    }

    pub(crate) fn has(&self, blob: &BlobId) -> bool {
        self.path(blob).exists()
    }

    /// Opens a blob after checking it. A damaged one is deleted, so that it is fetched again.
    pub fn open(&self, blob: &BlobId) -> Option<File> {
        let mut file = File::open(self.path(blob)).ok()?;
        // A read error may pass, and this may be the only copy.
        if has_digest(&mut file, blob)
            .inspect_err(|error| tracing::warn!(%blob, %error, "a blob cannot be read"))
            .ok()?
        {
            return Some(file);
        }
        let deleted = fs::remove_file(self.path(blob)).is_ok();
        tracing::warn!(%blob, deleted, "a blob is damaged");
        None
    }

    /// The piece at this offset; empty if the blob is not here. The first piece comes after a check of the whole blob.
    pub(crate) fn read(&self, blob: &BlobId, offset: u64) -> Result<Vec<u8>, UserError> {
        let mut piece = Vec::new();
        if let Some(mut file) = if offset == 0 { self.open(blob) } else { File::open(self.path(blob)).ok() } {
            file.seek(SeekFrom::Start(offset))
                .and_then(|_| file.take(PIECE_BYTES).read_to_end(&mut piece))
                .map_err(failed)?;
        }
        Ok(piece)
    }

    /// Adds a piece, if it is the next one. Returns the offset at which to go on; at the blob's size it is checked and on the disk.
    pub fn write(&self, blob: &BlobId, offset: u64, piece: &[u8], quota: u64) -> Result<u64, UserError> {
        if self.has(blob) {
            return Ok(blob.bytes());
        }
        let partial = self.path(blob).with_extension(PARTIAL);
        let mut file = self.open_partial(blob, &partial, quota)?;
        let mut append = || {
            if file.metadata()?.len() == offset {
                file.write_all(piece)?;
            }
            let length = file.metadata()?.len();
            self.check_room(blob.bytes().saturating_sub(length))?;
            if length >= blob.bytes() {
                if !has_digest(&mut file, blob)? {
                    return Ok(None);
                }
                file.sync_all()?;
                fs::rename(&partial, self.path(blob))?;
                File::open(&self.folder)?.sync_all()?;
            }
            Ok::<_, io::Error>(Some(length))
        };
        append()
            .map_err(failed)
            .and_then(|length| length.ok_or_else(|| mismatch(blob)))
            .inspect_err(|_| drop(fs::remove_file(&partial)))
    }

    fn check_room(&self, needed: u64) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.folder)?;
        let fits = disk.f_bavail.saturating_mul(disk.f_frsize) >= needed.saturating_add(RESERVE_BYTES);
        if fits { Ok(()) } else { Err(ErrorKind::StorageFull.into()) }
    }

    /// A blob that is not whole yet counts with its announced size.
    fn used_bytes(&self) -> u64 {
        self.files().fold(0, |sum, (_, blob)| sum.saturating_add(blob.bytes().max(LEAST_BYTES)))
    }

    fn remove_idle_partials(&self) {
        let age = |path: &Path| path.metadata().ok()?.modified().ok()?.elapsed().ok();
        for (path, _) in self.files().filter(|(path, _)| path.extension().is_some() && age(path) > Some(PARTIAL_IDLE)) {
            drop(fs::remove_file(path));
        }
    }

    fn open_partial(&self, blob: &BlobId, partial: &Path, quota: u64) -> Result<File, UserError> {
        let _admitting = self.admitting.lock().unwrap_or_else(PoisonError::into_inner);
        if !partial.exists() {
            if self.used_bytes().saturating_add(blob.bytes().max(LEAST_BYTES)) > quota {
                self.remove_idle_partials();
            }
            let used = self.used_bytes();
            if used.saturating_add(blob.bytes().max(LEAST_BYTES)) > quota {
                let [used, wanted, limit] = [used, blob.bytes(), quota].map(|bytes| bytes.div_ceil(1 << 20));
                let text = format!(
                    "the node holds {used} MiB of project files, and {wanted} MiB more exceed its quota of {limit} MiB; raise blob_quota in jacod.yaml on every node, or wait: files that no revision uses go after a day"
                );
                return Err(UserError::new(ErrorCode::RequestTooLarge, text)
                    .with("reason", "blob_quota")
                    .with("limit", quota));
            }
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder).map_err(failed)?;
        }
        File::options().read(true).append(true).create(true).open(partial).map_err(failed)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files().next().is_none()
    }

    /// Deletes abandoned uploads, and blobs that have not been used for a day. The time of a file is that of its last use.
    pub(crate) fn collect_garbage(&self, used: &BTreeSet<BlobId>, now: SystemTime) -> io::Result<()> {
        for (path, blob) in self.files() {
            let Ok(last_use) = path.metadata().and_then(|found| found.modified()) else { continue };
            let (is_partial, age) = (path.extension().is_some(), now.duration_since(last_use));
            if (used.contains(&blob) && !is_partial) || age.is_err() {
                File::open(&path)?.set_modified(now)?;
            } else if age.is_ok_and(|age| age >= if is_partial { PARTIAL_KEPT } else { UNUSED_RETENTION }) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}
