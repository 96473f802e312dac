//! Lets one task at a time work on each key.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError};

use tokio::sync::{Mutex, OwnedMutexGuard};

/// A per-key lock. A key uses memory only while it is in use.
#[derive(Debug, Default)]
pub struct KeyedLock(std::sync::Mutex<HashMap<String, Arc<Mutex<()>>>>);

impl KeyedLock {
    /// Waits for the lock on this key.
    pub async fn lock(&self, key: &str) -> OwnedMutexGuard<()> {
        self.mutex(key).lock_owned().await
    }

    /// Takes the lock on this key, or returns `None` if another task holds it.
    pub fn try_lock(&self, key: &str) -> Option<OwnedMutexGuard<()>> {
        self.mutex(key).try_lock_owned().ok()
    }

    fn mutex(&self, key: &str) -> Arc<Mutex<()>> {
        let mut mutexes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        mutexes.retain(|_, mutex| Arc::strong_count(mutex) > 1);
        Arc::clone(mutexes.entry(key.to_owned()).or_default())
    }
}
