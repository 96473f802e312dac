//! Stores blobs as files. All calls are blocking.
//!
//! `sha256/<hex>` is a blob, and its modification time is its last use. `partial/` contains blobs that are being
//! written. `stand-ins/<hex>-<architecture>` contains the digest of the substitute manifest for the image `<hex>`.
//!
//! Substitutes exist because Docker pulls the images that JACO cannot download, and then pushes them to this store. The
//! push may recompress the layers, so the same image arrives with a different manifest and digest.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use jaco_fs::{
    AtomicFile, ContentStore, Durability, Hashing, StoredBlob, create_private_directory, if_present, sync_directory,
};

use crate::digest::Digest;
use crate::error::ImageError;
use crate::manifest::MAX_MANIFEST_BYTES;

const BLOBS: &str = "sha256";
const PARTIAL: &str = "partial";
const SUBSTITUTES: &str = "stand-ins";
/// A blob is synced every this many bytes. Otherwise a Raft log sync on the same disk would wait for an entire layer.
const SYNC_BYTES: u64 = 32 << 20;

/// The `images` directory under a data directory. It is created on the first write.
#[derive(Debug)]
pub(crate) struct Disk {
    data_dir: PathBuf,
    blobs: ContentStore,
    /// Returns the bytes that must stay free on a disk of the given size.
    reserve: fn(u64) -> u64,
}

/// A blob that is being written. Dropping it deletes the file.
pub(crate) struct Writer {
    disk: Arc<Disk>,
    file: Hashing<AtomicFile>,
    synced: u64,
}

impl Disk {
    /// Opens the store, and deletes any partial blobs that a crash left behind.
    pub(crate) fn open(data_dir: &Path, reserve: fn(u64) -> u64) -> Self {
        let blobs = ContentStore(data_dir.join("images").join(BLOBS));
        let disk = Disk { data_dir: data_dir.to_owned(), blobs, reserve };
        // The directory usually does not exist, and the first write reveals a failing disk.
        let _ = fs::remove_dir_all(disk.dir(PARTIAL));
        disk
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.data_dir.join("images").join(name)
    }

    /// Images may contain secrets, so only the daemon can read these directories.
    fn ensure_dir(&self, name: &str) -> io::Result<PathBuf> {
        let dir = self.dir(name);
        if !dir.is_dir() {
            create_private_directory(&dir)?;
            sync_directory(&self.data_dir.join("images"))?;
            sync_directory(&self.data_dir)?;
        }
        Ok(dir)
    }

    pub(crate) fn path(&self, digest: Digest) -> PathBuf {
        self.blobs.path(&digest.hex())
    }

    /// Returns the disk's free and total bytes.
    pub(crate) fn space(&self) -> io::Result<(u64, u64)> {
        jaco_fs::disk_space(&self.data_dir)
    }

    fn check_disk_space(&self, bytes: u64) -> Result<(), ImageError> {
        let (free, size) = self.space()?;
        if free < bytes.saturating_add((self.reserve)(size)) {
            return Err(ImageError::DiskFull);
        }
        Ok(())
    }

    /// Returns the size of a blob, if it is present.
    pub(crate) fn size(&self, digest: Digest) -> Option<u64> {
        fs::metadata(self.path(digest)).ok().map(|file| file.len())
    }

    /// Opens a blob and updates its last-use time.
    pub(crate) fn use_blob(&self, digest: Digest, now: SystemTime) -> Option<(File, u64)> {
        let file = File::open(self.path(digest)).ok()?;
        // If the update fails, the blob may be deleted early, but only if nothing needs it.
        let _ = self.blobs.touch(&digest.hex(), now);
        let size = file.metadata().ok()?.len();
        Some((file, size))
    }

    /// Reads a blob that is within the manifest size limit. Deletes the blob if it is damaged.
    pub(crate) fn read_small(&self, digest: Digest) -> Option<Vec<u8>> {
        self.try_read_small(digest).ok().flatten()
    }

    /// Like [`Disk::read_small`], for callers that must distinguish an error from a missing blob.
    pub(crate) fn try_read_small(&self, digest: Digest) -> io::Result<Option<Vec<u8>>> {
        let path = self.path(digest);
        if if_present(path.metadata())?.is_none_or(|file| file.len() > MAX_MANIFEST_BYTES) {
            return Ok(None);
        }
        let Some(bytes) = if_present(fs::read(path))? else { return Ok(None) };
        if Digest::of(&bytes) != digest {
            self.remove_damaged(digest);
            return Ok(None);
        }
        Ok(Some(bytes))
    }

    pub(crate) fn remove_damaged(&self, digest: Digest) {
        let removed = self.remove(digest);
        tracing::warn!(%digest, ?removed, "image blob is damaged on disk; it will be fetched again");
    }

    pub(crate) fn remove(&self, digest: Digest) -> io::Result<()> {
        self.blobs.remove(&digest.hex())
    }

    /// Starts writing a blob of the expected size.
    pub(crate) fn writer(self: &Arc<Self>, expected_bytes: u64) -> Result<Writer, ImageError> {
        self.check_disk_space(expected_bytes)?;
        let file = AtomicFile::unique_in(&self.ensure_dir(PARTIAL)?, ".tmp")?;
        Ok(Writer { disk: Arc::clone(self), file: Hashing::new(file), synced: 0 })
    }

    pub(crate) fn list(&self) -> io::Result<Vec<StoredBlob<Digest>>> {
        self.blobs.list(|name| Digest::from_hex(name.to_str()?))?.collect()
    }

    /// Returns `None` unless the architecture is alphanumeric, because it may come from another node.
    fn substitute_name(image: Digest, architecture: &str) -> Option<String> {
        architecture.chars().all(|c| c.is_ascii_alphanumeric()).then(|| format!("{}-{architecture}", image.hex()))
    }

    pub(crate) fn substitute(&self, image: Digest, architecture: &str) -> Option<Digest> {
        self.try_substitute(image, architecture).ok().flatten()
    }

    pub(crate) fn try_substitute(&self, image: Digest, architecture: &str) -> io::Result<Option<Digest>> {
        let Some(name) = Disk::substitute_name(image, architecture) else { return Ok(None) };
        let text = if_present(fs::read(self.dir(SUBSTITUTES).join(name)))?.unwrap_or_default();
        Ok(String::from_utf8_lossy(&text).parse().ok())
    }

    pub(crate) fn set_substitute(&self, image: Digest, architecture: &str, manifest: Digest) -> Result<(), ImageError> {
        let name = Disk::substitute_name(image, architecture);
        let name = name.ok_or_else(|| ImageError::Invalid(format!("{architecture:?} is not a valid architecture")))?;
        let file = AtomicFile::unique_in(&self.ensure_dir(PARTIAL)?, ".tmp")?;
        let path = self.ensure_dir(SUBSTITUTES)?.join(name);
        Ok(file.commit_with(manifest.to_string().as_bytes(), &path, Durability::Full)?)
    }

    /// Removes the substitute entries whose manifests are among these deleted blobs.
    pub(crate) fn remove_substitutes(&self, deleted: &BTreeSet<Digest>) -> io::Result<()> {
        for entry in if_present(fs::read_dir(self.dir(SUBSTITUTES)))?.into_iter().flatten() {
            let path = entry?.path();
            if fs::read_to_string(&path)?.parse().is_ok_and(|manifest| deleted.contains(&manifest)) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

impl Writer {
    pub(crate) fn written(&self) -> u64 {
        self.file.bytes
    }

    /// Returns the digest of the bytes written so far.
    pub(crate) fn digest(&self) -> Digest {
        Digest(self.file.digest())
    }

    /// Returns a handle for readers that tail the file while it is written.
    pub(crate) fn share(&self) -> io::Result<File> {
        self.file.inner.as_file().try_clone()
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) -> Result<(), ImageError> {
        // Other processes also fill the disk, and an upload's size is not known in advance.
        self.disk.check_disk_space(bytes.len() as u64)?;
        self.file.write_all(bytes)?;
        if self.written() - self.synced >= SYNC_BYTES {
            self.file.inner.as_file().sync_data()?;
            self.synced = self.written();
        }
        Ok(())
    }

    /// Stores the blob if it matches this digest.
    pub(crate) fn finish(self, digest: Digest, now: SystemTime) -> Result<(), ImageError> {
        if self.digest() != digest {
            return Err(ImageError::Mismatch(format!("{digest:.19}")));
        }
        self.file.inner.as_file().set_modified(now)?;
        self.disk.ensure_dir(BLOBS)?;
        Ok(self.disk.blobs.insert(&digest.hex(), self.file.inner)?)
    }
}

/// Runs blocking work on a separate thread.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ImageError> + Send + 'static,
) -> Result<T, ImageError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| ImageError::Io(error.to_string()))?
}
