//! Caches the last known routing table on disk, to be served from startup until the cluster state is loaded.
//!
//! Losing the file does no lasting harm, because the first table from the cluster state replaces it.

use std::fs;
use std::io;
use std::path::Path;

use jaco_fs::{Durability, create_private_directory, if_present, write_atomic};
use jaco_identity::{Ciphertext, DataKey, DataKeyCopy, EncryptionContext, EncryptionSecretKey};
use jaco_types::EncryptedValue;
use serde::{Deserialize, Serialize};

use crate::routes::secrets::TableSecrets;
use crate::routes::table::Table;

#[cfg(test)]
mod tests;

/// Stored in the file. A file with a different version is ignored.
const FORMAT_VERSION: u32 = 1;

/// Larger files are not read, because no route cache is that large.
const MAX_BYTES: u64 = 64 * 1024 * 1024;

#[derive(Serialize, Deserialize)]
struct CacheFile<T> {
    version: u32,
    table: T,
    #[serde(default)]
    secrets: Option<EncryptedSecrets>,
}

/// The table's secrets, encrypted for this node only. They let it serve HTTPS after a restart, even if the cluster has
/// no quorum.
#[derive(Serialize, Deserialize)]
struct EncryptedSecrets {
    /// A random key, encrypted with the node's own key.
    key: String,
    value: EncryptedValue,
}

impl EncryptedSecrets {
    const CONTEXT: EncryptionContext<'static> = EncryptionContext { kind: "route-cache", key: "secrets" };

    fn encrypt(secrets: &TableSecrets, node_key: &EncryptionSecretKey) -> Option<Self> {
        let key = DataKey::generate(1).ok()?;
        let value = key.encrypt(Self::CONTEXT, &serde_json::to_vec(secrets).ok()?).ok()?.to_record();
        Some(EncryptedSecrets {
            key: DataKeyCopy::encrypt(&key, &node_key.public(), Self::CONTEXT.kind).ok()?.to_text(),
            value,
        })
    }

    fn decrypt(&self, node_key: &EncryptionSecretKey) -> Option<TableSecrets> {
        let key = DataKeyCopy::from_text(&self.key).ok()?.decrypt(node_key, Self::CONTEXT.kind).ok()?;
        serde_json::from_slice(&key.decrypt(Self::CONTEXT, &Ciphertext::from_record(&self.value).ok()?).ok()?).ok()
    }
}

/// Why the cache could not be read or written. This is never fatal.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CacheError {
    /// A file system operation failed.
    #[error("cannot read or write the route cache")]
    Io(#[from] io::Error),
    /// The file is corrupt or is not a route cache.
    #[error("the route cache is corrupt")]
    Format(#[from] serde_json::Error),
    /// A different version of the daemon wrote the file.
    #[error("the route cache has format version {0}, but this daemon supports version {FORMAT_VERSION}")]
    Version(u32),
    /// The file is too large for a route cache.
    #[error("the route cache is {0} bytes, which exceeds the limit of {MAX_BYTES}")]
    TooLarge(u64),
}

/// Reads the cached table. Returns `None` if the file does not exist yet.
pub(crate) fn load(path: &Path, node_key: Option<&EncryptionSecretKey>) -> Result<Option<Table>, CacheError> {
    let Some(size) = if_present(fs::metadata(path))?.map(|metadata| metadata.len()) else { return Ok(None) };
    if size > MAX_BYTES {
        return Err(CacheError::TooLarge(size));
    }
    let text = fs::read(path)?;
    // Read only the version first, because another version's table may have a different structure.
    let version = serde_json::from_slice::<CacheFile<serde::de::IgnoredAny>>(&text)?.version;
    if version != FORMAT_VERSION {
        return Err(CacheError::Version(version));
    }
    let file = serde_json::from_slice::<CacheFile<Table>>(&text)?;
    let secrets = file.secrets.and_then(|encrypted| encrypted.decrypt(node_key?)).unwrap_or_default();
    Ok(Some(Table { secrets, ..file.table }))
}

/// Replaces the cached table atomically. Only the owner can read the file.
pub(crate) fn store(path: &Path, node_key: Option<&EncryptionSecretKey>, table: &Table) -> Result<(), CacheError> {
    if let Some(dir) = path.parent() {
        create_private_directory(dir)?;
    }
    let secrets = node_key.and_then(|key| EncryptedSecrets::encrypt(&table.secrets, key));
    let text = serde_json::to_vec(&CacheFile { version: FORMAT_VERSION, table, secrets })?;
    // Sync the data first. Otherwise, a power failure after the rename could leave an empty file. Losing the rename
    // itself is harmless.
    Ok(write_atomic(path, &text, 0o600, Durability::Data)?)
}
