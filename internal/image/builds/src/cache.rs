//! Caches the files of recent build contexts on disk, so that only changed files are uploaded. All code here is
//! blocking.
//!
//! Each context of each deployment has a directory that holds the files of its last listing, named by digest. When the
//! quota is reached, entire directories are evicted, least recently used first.

use std::collections::{HashSet, VecDeque};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use jaco_fs::{Hashing, sha256};
use jaco_types::{ContextContent, ContextEntry, DeploymentName};
use sha2::{Digest, Sha256};

use crate::error::ContextError;

/// The file that records a directory's size for the quota. Its modification time is the directory's last use.
const SIZE: &str = "size";
const PARTIAL: &str = "partial";
/// File sizes are rounded up to whole blocks.
const BLOCK_BYTES: u64 = 4096;
/// Each directory counts as at least this fraction of the quota, which limits the number of directories.
const MAX_DIRS: u64 = 256;

/// The cached contexts of all deployments.
#[derive(Clone)]
pub(crate) struct Cache {
    root: PathBuf,
    quota_bytes: u64,
    /// The directories whose files this process has verified or written. Files are not synced, so a power failure may
    /// have damaged any others.
    verified: Arc<Mutex<HashSet<PathBuf>>>,
}

struct ContextDir {
    path: PathBuf,
    bytes: u64,
    used_at: SystemTime,
}

/// A file that is not in the cache.
pub(crate) struct MissingFile {
    /// The file's index in the listing.
    pub(crate) index: u32,
    pub(crate) bytes: u64,
    digest: [u8; 32],
}

/// Returns a file's name in its context directory.
pub(crate) fn file_name(digest: &[u8; 32]) -> String {
    hex::encode(digest)
}

impl Cache {
    pub(crate) fn new(root: PathBuf, quota_bytes: u64) -> Self {
        Cache { root, quota_bytes, verified: Arc::default() }
    }

    /// Returns when any of the deployment's contexts was last used.
    pub(crate) fn last_use(&self, deployment: &DeploymentName) -> Option<SystemTime> {
        let is_of_deployment = |dir: &ContextDir| dir.path.file_stem().is_some_and(|stem| stem == deployment.as_str());
        self.dirs().into_iter().filter(is_of_deployment).map(|dir| dir.used_at).max()
    }

    /// Frees up space for a context, and returns its directory and the missing files. `context` is only a cache key.
    pub(crate) fn prepare(
        &self,
        deployment: &DeploymentName,
        context: &str,
        entries: &[ContextEntry],
    ) -> io::Result<(PathBuf, Vec<MissingFile>)> {
        let dir = self.root.join(format!("{deployment}.{:.16}", hex::encode(Sha256::digest(context))));
        fs::create_dir_all(&dir)?;
        let verified = || self.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if !verified().contains(&dir) {
            remove_damaged(&dir)?;
            verified().insert(dir.clone());
        }
        let mut names = HashSet::new();
        let mut missing = Vec::new();
        let mut total = 0;
        for (index, entry) in (0..).zip(entries) {
            let ContextContent::File { bytes, digest } = entry.content else { continue };
            if bytes > 0 && names.insert(digest) {
                total += bytes.next_multiple_of(BLOCK_BYTES);
                let is_cached = dir.join(file_name(&digest)).metadata().is_ok_and(|file| file.len() == bytes);
                if !is_cached {
                    missing.push(MissingFile { index, bytes, digest });
                }
            }
        }
        remove_unlisted(&dir, &names)?;
        let total = total.max(self.quota_bytes / MAX_DIRS);
        self.evict(&dir, total)?;
        fs::write(dir.join(SIZE), total.to_string())?;
        Ok((dir, missing))
    }

    fn evict(&self, current_dir: &Path, mut total: u64) -> io::Result<()> {
        let mut other_dirs = self.dirs();
        other_dirs.retain(|dir| dir.path != current_dir);
        other_dirs.sort_by_key(|dir| std::cmp::Reverse(dir.used_at));
        for dir in other_dirs {
            total = total.saturating_add(dir.bytes);
            if total > self.quota_bytes {
                fs::remove_dir_all(&dir.path)?;
                self.verified.lock().unwrap_or_else(PoisonError::into_inner).remove(&dir.path);
            }
        }
        Ok(())
    }

    /// A directory whose size file was lost in a crash counts as old and over the quota.
    fn dirs(&self) -> Vec<ContextDir> {
        let read = |path: PathBuf| {
            let size = path.join(SIZE);
            let size_and_time =
                || Some((fs::read_to_string(&size).ok()?.parse().ok()?, size.metadata().ok()?.modified().ok()?));
            let (bytes, used_at) = size_and_time().unwrap_or((u64::MAX, SystemTime::UNIX_EPOCH));
            ContextDir { path, bytes, used_at }
        };
        fs::read_dir(&self.root).into_iter().flatten().flatten().map(|entry| read(entry.path())).collect()
    }
}

/// Removes every file that is not named after one of these digests.
fn remove_unlisted(dir: &Path, listed: &HashSet<[u8; 32]>) -> io::Result<()> {
    for file in fs::read_dir(dir)? {
        let file = file?;
        let mut digest = [0; 32];
        let is_named_after_digest = hex::decode_to_slice(file.file_name().as_encoded_bytes(), &mut digest).is_ok();
        let is_listed = is_named_after_digest && listed.contains(&digest);
        if !is_listed {
            fs::remove_file(file.path())?;
        }
    }
    Ok(())
}

/// Removes every file whose name does not match its digest.
fn remove_damaged(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_name() != *file_name(&sha256(File::open(entry.path())?)?.digest()) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Splits a byte stream into the requested files. A file is renamed into place only once its digest is verified.
pub(crate) struct Receiver {
    dir: PathBuf,
    missing: VecDeque<MissingFile>,
    /// The partly written file. Its `MissingFile::bytes` is the number of bytes remaining.
    partial: Option<Hashing<File>>,
}

impl Receiver {
    pub(crate) fn new(dir: PathBuf, missing: Vec<MissingFile>) -> Self {
        Receiver { dir, missing: missing.into(), partial: None }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.missing.is_empty()
    }

    pub(crate) fn write(&mut self, mut data: &[u8]) -> io::Result<()> {
        let mismatch = || io::Error::other(ContextError::DigestMismatch);
        while !data.is_empty() {
            let missing = self.missing.front_mut().ok_or_else(mismatch)?;
            let mut file = match self.partial.take() {
                Some(file_in_progress) => file_in_progress,
                None => Hashing::new(File::create(self.dir.join(PARTIAL))?),
            };
            let (chunk, rest) = data.split_at(data.len().min(usize::try_from(missing.bytes).unwrap_or(usize::MAX)));
            file.write_all(chunk)?;
            data = rest;
            missing.bytes -= chunk.len() as u64;
            if missing.bytes > 0 {
                self.partial = Some(file);
            } else if file.digest() == missing.digest {
                fs::rename(self.dir.join(PARTIAL), self.dir.join(file_name(&missing.digest)))?;
                self.missing.pop_front();
            } else {
                return Err(mismatch());
            }
        }
        Ok(())
    }
}
