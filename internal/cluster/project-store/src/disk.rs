//! Stores a node's blobs (uploaded project files, named by their SHA-256 and size) in a directory. All functions block.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime};

use jaco_fs::{AtomicFile, ContentStore, StoredBlob, create_private_directory, disk_space, sha256};
use jaco_types::{BlobId, UserError};

use crate::error::BlobError;

/// Blobs are transferred in chunks of this size.
pub const CHUNK_BYTES: u64 = 512 * 1024;
/// File extension of an incomplete blob.
const PARTIAL_EXTENSION: &str = "part";
const UNUSED_RETENTION: Duration = Duration::from_hours(24);
const PARTIAL_RETENTION: Duration = Duration::from_hours(1);
/// An upload that has been idle for this long is deleted if another upload needs its quota.
const PARTIAL_IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Each blob counts as at least this size, so that the quota also limits the number of blobs.
const MIN_COUNTED_BYTES: u64 = 256 * 1024;
/// Disk space that blobs leave free for the Raft log.
const RESERVE_BYTES: u64 = 16 << 20;

/// The blob directory. Callers must serialize operations on the same blob.
#[derive(Debug)]
pub struct BlobDisk {
    store: ContentStore,
    /// Held while a new blob is checked against the quota.
    quota_lock: Mutex<()>,
}

fn is_partial(path: &Path) -> bool {
    path.extension().is_some()
}

/// Returns the size that a blob counts against the quota.
fn counted_bytes(blob: &BlobId) -> u64 {
    blob.bytes().max(MIN_COUNTED_BYTES)
}

fn has_digest(file: &mut File, blob: &BlobId) -> io::Result<bool> {
    file.rewind()?;
    let content = sha256(&*file)?;
    file.rewind()?;
    Ok(BlobId::of(content.digest(), content.bytes) == *blob)
}

impl BlobDisk {
    /// Creates a handle for the blobs in this data directory.
    pub fn new(data_dir: &Path) -> Self {
        BlobDisk { store: ContentStore(data_dir.join("blobs")), quota_lock: Mutex::default() }
    }

    fn path(&self, blob: &BlobId) -> PathBuf {
        self.store.path(blob.as_str())
    }

    fn partial_path(&self, blob: &BlobId) -> PathBuf {
        self.path(blob).with_extension(PARTIAL_EXTENSION)
    }

    fn files(&self) -> impl Iterator<Item = StoredBlob<BlobId>> {
        self.store.list(|name| BlobId::new(name.file_stem()?.to_str()?).ok()).into_iter().flatten().flatten()
    }

    /// Resets a blob's expiry. Returns whether the blob exists on this node.
    pub(crate) fn touch(&self, blob: &BlobId, now: SystemTime) -> bool {
        self.store.touch(blob.as_str(), now).is_ok()
    }

    pub(crate) fn has(&self, blob: &BlobId) -> bool {
        self.path(blob).exists()
    }

    /// Verifies and opens a blob. A corrupt blob is deleted, so that it is fetched again.
    pub fn open(&self, blob: &BlobId) -> Option<File> {
        let mut file = File::open(self.path(blob)).ok()?;
        match has_digest(&mut file, blob) {
            Ok(true) => return Some(file),
            Ok(false) => {
                let deleted = self.store.remove(blob.as_str()).is_ok();
                tracing::warn!(%blob, deleted, "blob is corrupt");
            }
            // A read error may be transient, and this may be the only copy.
            Err(error) => tracing::warn!(%blob, %error, "cannot read blob"),
        }
        None
    }

    /// Returns the chunk at this offset, which is empty if the blob is missing. Reading the first chunk verifies the
    /// entire blob.
    pub(crate) fn read(&self, blob: &BlobId, offset: u64) -> Result<Vec<u8>, BlobError> {
        let file = if offset == 0 { self.open(blob) } else { File::open(self.path(blob)).ok() };
        let Some(mut file) = file else { return Ok(Vec::new()) };
        file.seek(SeekFrom::Start(offset))?;
        let mut chunk = Vec::new();
        file.take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        Ok(chunk)
    }

    /// Appends a chunk if it is the next one, and returns the offset to continue at. When the returned offset equals
    /// the blob's size, the blob is verified and on disk.
    pub fn write(&self, blob: &BlobId, offset: u64, chunk: &[u8], quota: u64) -> Result<u64, UserError> {
        Ok(self.store_chunk(blob, offset, chunk, quota)?)
    }

    /// Like [`BlobDisk::write`], for callers that need to distinguish its errors.
    pub(crate) fn store_chunk(&self, blob: &BlobId, offset: u64, chunk: &[u8], quota: u64) -> Result<u64, BlobError> {
        if self.has(blob) {
            return Ok(blob.bytes());
        }
        let stored = self.append(self.open_partial(blob, quota)?, blob, offset, chunk);
        if stored.is_err() {
            drop(fs::remove_file(self.partial_path(blob)));
        }
        stored
    }

    /// Appends to the partial file, and renames it once it is complete.
    fn append(&self, mut file: File, blob: &BlobId, offset: u64, chunk: &[u8]) -> Result<u64, BlobError> {
        let is_next_chunk = file.metadata()?.len() == offset;
        if is_next_chunk {
            file.write_all(chunk)?;
        }
        let length = file.metadata()?.len();
        self.check_disk_space(blob.bytes().saturating_sub(length))?;
        if length < blob.bytes() {
            return Ok(length);
        }
        if !has_digest(&mut file, blob)? {
            return Err(BlobError::Mismatch(blob.clone()));
        }
        self.store.insert(blob.as_str(), AtomicFile::from_parts(file, &self.partial_path(blob))?)?;
        Ok(length)
    }

    fn check_disk_space(&self, needed: u64) -> Result<(), BlobError> {
        let fits = disk_space(&self.store.0)?.0 >= needed.saturating_add(RESERVE_BYTES);
        if fits { Ok(()) } else { Err(BlobError::DiskFull) }
    }

    /// Returns the quota usage. An incomplete blob counts with its declared size.
    fn used_bytes(&self) -> u64 {
        self.files().fold(0, |sum, file| sum.saturating_add(counted_bytes(&file.digest)))
    }

    fn remove_idle_partials(&self) {
        for StoredBlob { path, used_at, .. } in self.files() {
            if is_partial(&path) && used_at.elapsed().is_ok_and(|age| age > PARTIAL_IDLE_TIMEOUT) {
                drop(fs::remove_file(path));
            }
        }
    }

    fn open_partial(&self, blob: &BlobId, quota: u64) -> Result<File, BlobError> {
        let _quota_guard = self.quota_lock.lock().unwrap_or_else(PoisonError::into_inner);
        let partial = self.partial_path(blob);
        if !partial.exists() {
            self.check_quota(blob, quota)?;
            create_private_directory(&self.store.0)?;
        }
        Ok(File::options().read(true).append(true).create(true).open(partial)?)
    }

    /// Checks that a new blob fits in the quota, deleting idle uploads if necessary.
    fn check_quota(&self, blob: &BlobId, quota_bytes: u64) -> Result<(), BlobError> {
        let fits_in_quota = |used_bytes: u64| used_bytes.saturating_add(counted_bytes(blob)) <= quota_bytes;
        if !fits_in_quota(self.used_bytes()) {
            self.remove_idle_partials();
        }
        let used_bytes = self.used_bytes();
        if !fits_in_quota(used_bytes) {
            return Err(BlobError::OverQuota { used_bytes, requested_bytes: blob.bytes(), quota_bytes });
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.files().next().is_none()
    }

    /// Deletes abandoned uploads, and blobs that have been unused for a day. A file's modification time records its
    /// last use.
    pub(crate) fn collect_garbage(&self, used: &BTreeSet<BlobId>, now: SystemTime) -> io::Result<()> {
        for StoredBlob { digest: blob, path, used_at: last_use, .. } in self.files() {
            let is_in_use = used.contains(&blob) && !is_partial(&path);
            // A future timestamp comes from a wrong clock, and would keep the file until that time.
            let is_from_future = last_use > now;
            if is_in_use || is_from_future {
                File::open(&path)?.set_modified(now)?;
                continue;
            }
            let retention = if is_partial(&path) { PARTIAL_RETENTION } else { UNUSED_RETENTION };
            let has_expired = now.duration_since(last_use).is_ok_and(|unused_for| unused_for >= retention);
            if has_expired {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}
