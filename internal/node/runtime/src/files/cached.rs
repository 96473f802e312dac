//! Caches staging copies (local copies of volumes that backups read from), so that the next backup writes only the
//! changes (docs/adr/0029).
//!
//! The next backup still compares every byte, and cached copies are evicted whenever anything else needs the disk
//! space. They are tracked only in memory, so after a daemon restart they are deleted like any other leftover staging
//! copy.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use jaco_state::View;
use jaco_types::{BackupSettings, CLUSTER_KEY, NodeId};

/// Copies stay cached while the free disk space is at least this multiple of their total size.
const MIN_FREE_SPACE_RATIO: u64 = 4;
/// Long enough to survive one failed nightly backup.
const CACHE_TTL: Duration = Duration::from_hours(50);

/// A staging copy that is kept for the next backup.
#[derive(Debug, Clone)]
pub(crate) struct CachedCopy {
    /// The source volume.
    pub(crate) volume: String,
    /// The copy's directory on the host.
    pub(crate) mountpoint: String,
    pub(crate) bytes: u64,
    /// When the copy was cached, on the monotonic clock.
    pub(crate) cached_at: Duration,
}

/// The cached copies, by name.
#[derive(Default)]
pub(crate) struct CachedCopies(Mutex<BTreeMap<String, CachedCopy>>);

impl CachedCopies {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, CachedCopy>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Caches a copy if there is enough disk space, and returns whether it did. `free` is the disk's free bytes.
    pub(crate) fn add(&self, name: String, copy: CachedCopy, free: u64) -> bool {
        let mut entries = self.lock();
        let has_space = has_enough_space(free, entries.values().chain([&copy]));
        if has_space {
            entries.insert(name, copy);
        }
        has_space
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.lock().contains_key(name)
    }

    /// Removes a copy from the cache, and returns whether it was cached.
    pub(super) fn take(&self, name: &str) -> bool {
        self.lock().remove(name).is_some()
    }

    /// Empties the cache, and returns whether it held any copies.
    pub(super) fn evict_all(&self) -> bool {
        !std::mem::take(&mut *self.lock()).is_empty()
    }

    /// Evicts the copies that no backup will use, or all of them if the disk is filling up. `free_bytes_at` returns the free
    /// bytes at a path.
    pub(super) fn evict_stale(&self, view: &View, node: NodeId, now: Duration, free_bytes_at: impl Fn(&str) -> u64) {
        let is_backed_up = |volume: &str| {
            let settings = view.get::<BackupSettings>(CLUSTER_KEY);
            let record = view.copy_on(volume, node);
            settings.zip(record).is_some_and(|(settings, record)| {
                !record.is_superseded() && !settings.left_out.contains(&record.name())
            })
        };
        let mut entries = self.lock();
        entries.retain(|_, copy| now.saturating_sub(copy.cached_at) < CACHE_TTL && is_backed_up(&copy.volume));
        if entries
            .values()
            .next()
            .is_some_and(|first| !has_enough_space(free_bytes_at(&first.mountpoint), entries.values()))
        {
            entries.clear();
        }
    }
}

fn has_enough_space<'a>(free: u64, copies: impl Iterator<Item = &'a CachedCopy>) -> bool {
    free / MIN_FREE_SPACE_RATIO >= copies.map(|copy| copy.bytes).sum()
}

/// Returns the free bytes on the disk that contains a volume. The daemon lacks permission to enter Docker's data
/// directory, so it measures the nearest accessible ancestor.
pub(super) fn free_bytes_at(mountpoint: &str) -> u64 {
    Path::new(mountpoint).ancestors().find_map(|dir| jaco_fs::disk_space(dir).ok()).map_or(0, |(free, _)| free)
}

#[cfg(test)]
mod tests {
    use jaco_state::Store;
    use jaco_testkit::{cluster_store, deployment_name};
    use jaco_types::VolumeCopy;

    use super::*;

    const NODE: NodeId = NodeId(1);

    fn cached(volume: &str) -> CachedCopy {
        CachedCopy { volume: volume.to_owned(), mountpoint: String::new(), bytes: 100, cached_at: Duration::ZERO }
    }

    #[test]
    fn cached_copies_use_at_most_a_quarter_of_the_free_space() {
        let copies = CachedCopies::default();
        assert_eq!(
            [("a", 400), ("b", 799), ("c", 800)].map(|(name, free)| copies.add(name.into(), cached(name), free)),
            [true, false, true]
        );
        assert!(copies.take("a") && !copies.take("a") && !copies.has("b"));
    }

    #[test]
    fn a_copy_is_evicted_when_unneeded_expired_or_short_of_disk_space() {
        let cluster = cluster_store(&["a"]);
        let record = |name: &str| VolumeCopy::new(name.to_owned(), NODE, deployment_name("shop"), name.to_owned());
        let settings = BackupSettings {
            left_out: ["shop/left-out".to_owned()].into(),
            ..jaco_testkit::backup_settings("/backups")
        };
        let records = [record("db"), record("left-out"), record("moved").superseded()];
        cluster.write(|transaction| records.into_iter().for_each(|record| _ = transaction.put(record))).unwrap();
        cluster.write(|transaction| _ = transaction.put(settings)).unwrap();
        let left = |now, free| {
            let copies = CachedCopies::default();
            for name in ["db", "left-out", "moved", "removed"] {
                assert!(copies.add(name.to_owned(), cached(name), u64::MAX));
            }
            copies.evict_stale(&cluster.store.view(), NODE, now, |_| free);
            Vec::from_iter(copies.lock().keys().cloned())
        };
        assert_eq!(left(CACHE_TTL / 2, 400), ["db"]);
        assert!(left(CACHE_TTL, 400).is_empty() && left(CACHE_TTL / 2, 399).is_empty());
    }
}
