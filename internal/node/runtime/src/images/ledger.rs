//! Remembers the names that JACO has added to the engine.
//!
//! A ledger that is lost only leaves images behind, so a failure to write it stops no pull.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_fs::{Durability, write_atomic};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::files::ledger::make_private;

/// What is known of a name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// The image that JACO gave the name to. Once the name stands for another, it is not JACO's any more. `None` for names that only JACO
    /// uses.
    pub(super) id: Option<String>,
    /// The digest by which revisions name the image.
    pub(super) pin: Option<String>,
    /// The engine has pulled the image by itself, and the image store has not got it yet.
    pub(super) waits_for_store: bool,
    /// Since when no revision needs it, on the monotonic clock.
    #[serde(skip)]
    pub(super) unneeded_since: Option<Duration>,
    /// When the engine is next asked about it, on the monotonic clock.
    #[serde(skip)]
    pub(super) next_try: Duration,
}

pub(super) type Entries = BTreeMap<String, Entry>;

pub(super) struct Ledger {
    path: Option<PathBuf>,
    entries: Mutex<Entries>,
}

impl Ledger {
    pub(super) fn open(path: Option<PathBuf>) -> Self {
        let bytes = path.as_ref().and_then(|path| std::fs::read(path).ok());
        let entries = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Ledger { path, entries: Mutex::new(entries) }
    }

    pub(super) async fn get(&self, name: &str) -> Option<Entry> {
        self.entries.lock().await.get(name).cloned()
    }

    pub(super) async fn insert(&self, name: &str, entry: Entry) {
        self.change(|entries| entries.insert(name.to_owned(), entry)).await;
    }

    pub(super) async fn remove(&self, name: &str) {
        self.change(|entries| entries.remove(name)).await;
    }

    /// Changes the entries, and writes them if that changes the file.
    pub(super) async fn change<T>(&self, change: impl FnOnce(&mut Entries) -> T) -> T {
        let mut entries = self.entries.lock().await;
        let before = serde_json::to_vec(&*entries).unwrap_or_default();
        let result = change(&mut entries);
        let after = serde_json::to_vec(&*entries).unwrap_or_default();
        if after != before
            && let Some(path) = self.path.clone()
            && let Ok(Err(error)) = tokio::task::spawn_blocking(move || replace(&path, &after)).await
        {
            tracing::warn!(%error, "the list of the images that JACO has brought cannot be written");
        }
        result
    }
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    make_private(&path.with_file_name(""))?;
    write_atomic(path, bytes, 0o666, Durability::File)
}
