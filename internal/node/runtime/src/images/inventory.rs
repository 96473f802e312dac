//! Tracks the image names that JACO has added to Docker.
//!
//! Losing the inventory only leaves unused images behind, so a failure to write it does not fail a pull.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use jaco_fs::{Durability, write_atomic};
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use crate::files::state_file::create_private_dir;

/// The record of one image name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Entry {
    /// The ID of the image that JACO gave this name. Once the name refers to another image, JACO no longer owns it.
    /// `None` for names that only JACO uses.
    pub(super) id: Option<String>,
    /// The pinned digest by which revisions refer to the image.
    pub(super) pin: Option<String>,
    /// Whether Docker pulled the image directly and the image store does not have it yet.
    pub(super) waits_for_store: bool,
    /// When the last revision stopped needing the image, on the monotonic clock.
    #[serde(skip)]
    pub(super) unneeded_since: Option<Duration>,
    /// When to check the image in Docker again, on the monotonic clock.
    #[serde(skip)]
    pub(super) next_try: Duration,
}

pub(super) type Entries = BTreeMap<String, Entry>;

pub(super) struct Inventory {
    path: Option<PathBuf>,
    entries: Mutex<Entries>,
}

impl Inventory {
    pub(super) fn open(path: Option<PathBuf>) -> Self {
        let bytes = path.as_ref().and_then(|path| std::fs::read(path).ok());
        let entries = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
        Inventory { path, entries: Mutex::new(entries) }
    }

    pub(super) async fn get(&self, name: &str) -> Option<Entry> {
        self.entries.lock().await.get(name).cloned()
    }

    pub(super) async fn insert(&self, name: &str, entry: Entry) {
        self.update(|entries| entries.insert(name.to_owned(), entry)).await;
    }

    pub(super) async fn remove(&self, name: &str) {
        self.update(|entries| entries.remove(name)).await;
    }

    /// Modifies the entries, and writes the file if its content changed.
    pub(super) async fn update<T>(&self, update: impl FnOnce(&mut Entries) -> T) -> T {
        let mut entries = self.entries.lock().await;
        let before = serde_json::to_vec(&*entries).unwrap_or_default();
        let result = update(&mut entries);
        let after = serde_json::to_vec(&*entries).unwrap_or_default();
        if after != before
            && let Some(path) = self.path.clone()
            && let Ok(Err(error)) = tokio::task::spawn_blocking(move || replace(&path, &after)).await
        {
            tracing::warn!(%error, "cannot write the list of images that JACO manages");
        }
        result
    }
}

fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    create_private_dir(&path.with_file_name(""))?;
    write_atomic(path, bytes, 0o666, Durability::File)
}
