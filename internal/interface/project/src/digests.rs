//! Hashes the files of a build context, and caches the digests of a large context so that an apply does not reread
//! unchanged files.

use std::collections::HashMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use jaco_fs::{AtomicFile, Durability};
use sha2::{Digest, Sha256};

/// A smaller context is hashed quickly enough that it needs no cache file.
const MIN_CACHED_CONTEXT_BYTES: u64 = 16 << 20;
/// The digest of a file that was modified within this period is not cached, because the file could change again within
/// the same file system timestamp tick.
const SETTLE_PERIOD: Duration = Duration::from_secs(2);

/// A hash of the metadata that changes whenever a file changes.
type Fingerprint = [u8; 32];

/// The file digests of one context.
pub(crate) struct Digests {
    file: Option<PathBuf>,
    cached_digests: HashMap<Fingerprint, [u8; 32]>,
    used: HashMap<Fingerprint, [u8; 32]>,
    bytes: u64,
    settled_before: SystemTime,
}

impl Digests {
    /// Loads the cached digests. `cache` is the directory with the cache files of all contexts. A missing or corrupt
    /// cache file is treated as empty.
    pub(crate) fn open(cache: Option<&Path>, context: &Path, now: SystemTime) -> Self {
        let file = cache.map(|cache| cache.join(hex::encode(Sha256::digest(context.as_os_str().as_encoded_bytes()))));
        let cached = file.as_ref().and_then(|file| std::fs::read(file).ok()).unwrap_or_default();
        let intact = cached.split_last_chunk::<32>().filter(|(records, sum)| Sha256::digest(records)[..] == sum[..]);
        let (chunks, _) = intact.map_or(&[][..], |(records, _)| records).as_chunks::<32>();
        let cached_digests =
            chunks.as_chunks::<2>().0.iter().map(|[fingerprint, digest]| (*fingerprint, *digest)).collect();
        Digests { file, cached_digests, used: HashMap::new(), bytes: 0, settled_before: now - SETTLE_PERIOD }
    }

    /// Returns the digest of a file. `listed` is the file's metadata from when the context was listed.
    pub(crate) fn of(&mut self, path: &Path, listed: &Metadata) -> io::Result<[u8; 32]> {
        let fingerprint = fingerprint(listed);
        let digest = self
            .cached_digests
            .get(&fingerprint)
            .map_or_else(|| hash(path, &fingerprint), |cached_digests| Ok(*cached_digests))?;
        if SystemTime::UNIX_EPOCH + Duration::from_secs(listed.ctime().unsigned_abs() + 1) < self.settled_before {
            self.used.insert(fingerprint, digest);
        }
        self.bytes += listed.len();
        Ok(digest)
    }

    /// Writes the digests used in this run to the cache.
    pub(crate) fn save(self) -> io::Result<()> {
        let should_save = self.bytes >= MIN_CACHED_CONTEXT_BYTES && self.used != self.cached_digests;
        if !should_save {
            return Ok(());
        }
        let Some(file) = &self.file else { return Ok(()) };
        let Some(dir) = file.parent() else { return Ok(()) };
        let records =
            Vec::from_iter(self.used.into_iter().flat_map(|(fingerprint, digest)| [fingerprint, digest]).flatten());
        std::fs::create_dir_all(dir)?;
        let content = [&records[..], &Sha256::digest(&records)[..]].concat();
        AtomicFile::unique_in(dir, ".tmp")?.commit_with(&content, file, Durability::Unsynced)
    }
}

fn fingerprint(file: &Metadata) -> Fingerprint {
    let times = [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()].map(i64::cast_unsigned);
    let fields = [file.dev(), file.ino(), file.len()].into_iter().chain(times);
    fields.fold(Sha256::new(), |hash, field| hash.chain_update(field.to_be_bytes())).finalize().into()
}

fn hash(path: &Path, listed: &Fingerprint) -> io::Result<[u8; 32]> {
    let file = File::open(path)?;
    let digest = jaco_fs::sha256(&file)?.digest();
    if fingerprint(&file.metadata()?) != *listed {
        return Err(io::Error::other("the file changed while it was being read"));
    }
    Ok(digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_file_is_rehashed_only_if_changed_or_recently_modified() {
        let dir = tempfile::tempdir().unwrap();
        let (path, cache) = (dir.path().join("large"), dir.path().join("cache"));
        let file = File::create(&path).unwrap();
        file.set_len(MIN_CACHED_CONTEXT_BYTES).unwrap();
        let digest_of = |path: &Path, age: u64| {
            let now = SystemTime::now() + Duration::from_secs(age);
            let mut digests = Digests::open(Some(&cache), dir.path(), now);
            digests.of(path, &file.metadata().unwrap()).inspect(|_| digests.save().unwrap()).ok()
        };
        let unreadable = dir.path().join("missing");
        let digest = digest_of(&path, 0).unwrap();
        assert_eq!(digest_of(&unreadable, 0), None);
        digest_of(&path, 60).unwrap();
        assert_eq!(digest_of(&unreadable, 60), Some(digest));
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(digest_of(&unreadable, 60), None);
    }
}
