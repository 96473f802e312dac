//! Caches values for a limited time. The number of entries is bounded, because users choose the registries and
//! repositories.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// A map whose entries expire. When it is full, a new entry evicts the one that expires first.
pub(crate) struct Expiring<K, V> {
    entries: Mutex<HashMap<K, (V, Instant)>>,
    capacity: usize,
}

impl<K: Clone + Eq + Hash, V: Clone> Expiring<K, V> {
    pub(crate) fn new(capacity: usize) -> Self {
        Expiring { entries: Mutex::default(), capacity }
    }

    /// Returns the value and its remaining lifetime.
    pub(crate) fn get(&self, key: &K) -> Option<(V, Duration)> {
        self.living().get(key).map(|(value, end)| (value.clone(), end.duration_since(Instant::now())))
    }

    /// Returns the key's existing value, or inserts `value`. Either way, the entry then lives for at least `ttl`.
    pub(crate) fn keep(&self, key: K, value: V, life: Duration) -> V {
        let mut entries = self.living();
        if entries.len() >= self.capacity
            && !entries.contains_key(&key)
            && let Some(first) = entries.iter().min_by_key(|(_, (_, end))| *end).map(|(key, _)| key.clone())
        {
            entries.remove(&first);
        }
        let new_end = Instant::now() + life;
        let (value, end) = entries.entry(key).or_insert((value, new_end));
        *end = new_end.max(*end);
        value.clone()
    }

    pub(crate) fn remove(&self, key: &K) {
        self.living().remove(key);
    }

    fn living(&self) -> MutexGuard<'_, HashMap<K, (V, Instant)>> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        entries.retain(|_, (_, end)| *end > now);
        entries
    }
}
