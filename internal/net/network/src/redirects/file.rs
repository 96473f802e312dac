//! Keeps what is known of addresses over a restart of the daemon, which the containers outlive.

use std::fs;
use std::io;
use std::path::Path;

use jaco_fs::{Durability, write_atomic};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// `None` when the file is missing or damaged.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// The file is not synced: after a power cut the containers start anew, and ask again.
pub(crate) fn write(path: &Path, known: &impl Serialize) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    write_atomic(path, &serde_json::to_vec(known)?, 0o666, Durability::Unsynced)
}
