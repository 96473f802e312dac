//! Caches values for a limited time. The number of entries is bounded, because users choose the registries and
//! repositories.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A map whose entries expire. When it is full, a new entry evicts the one that expires first.
pub(crate) struct TtlCache<K, V> {
    entries: Mutex<HashMap<K, (V, Instant)>>,
    capacity: usize,
}

impl<K: Clone + Eq + Hash, V: Clone> TtlCache<K, V> {
    pub(crate) fn new(capacity: usize) -> Self {
        TtlCache { entries: Mutex::default(), capacity }
    }

    /// Returns the value and its remaining lifetime.
    pub(crate) fn get(&self, key: &K) -> Option<(V, Duration)> {
        self.unexpired().get(key).map(|(value, expiry)| (value.clone(), expiry.duration_since(Instant::now())))
    }

    /// Returns the key's existing value, or inserts `value`. Either way, the entry then lives for at least `ttl`.
    pub(crate) fn get_or_insert(&self, key: K, value: V, ttl: Duration) -> V {
        let mut entries = self.unexpired();
        if entries.len() >= self.capacity
            && !entries.contains_key(&key)
            && let Some(first) = entries.iter().min_by_key(|(_, (_, expiry))| *expiry).map(|(key, _)| key.clone())
        {
            entries.remove(&first);
        }
        let new_expiry = Instant::now() + ttl;
        let (value, expiry) = entries.entry(key).or_insert((value, new_expiry));
        *expiry = new_expiry.max(*expiry);
        value.clone()
    }

    pub(crate) fn remove(&self, key: &K) {
        self.unexpired().remove(key);
    }

    fn unexpired(&self) -> MutexGuard<'_, HashMap<K, (V, Instant)>> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        entries.retain(|_, (_, expiry)| *expiry > now);
        entries
    }
}
