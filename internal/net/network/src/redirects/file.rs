//! Saves the addresses that containers have resolved or were assigned, because containers keep running across daemon
//! restarts.

use std::fs;
use std::io;
use std::path::Path;

use jaco_fs::{Durability, write_atomic};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Returns `None` if the file is missing or corrupt.
pub(crate) fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&fs::read(path).ok()?).ok()
}

/// The file is not synced: after a power failure, the containers restart and resolve names again.
pub(crate) fn write(path: &Path, value: &impl Serialize) -> io::Result<()> {
    fs::create_dir_all(path.parent().unwrap_or(path))?;
    write_atomic(path, &serde_json::to_vec(value)?, 0o666, Durability::Unsynced)
}
