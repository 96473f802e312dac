//! Stores a node's data keys by epoch (key version), and selects the right one to encrypt or decrypt a value.

use std::collections::BTreeMap;

use jaco_types::secret::SecretText;
use jaco_types::{EncryptedValue, Stored};
use zeroize::Zeroizing;

use super::data_key::{Ciphertext, DataKey, EncryptionContext, EncryptionError};

/// A node's data keys, by epoch. Values are encrypted with the newest key, and decrypted with the key of their epoch.
/// Cheap to clone, so callers replace the whole keyring to add or remove a key.
#[derive(Debug, Clone, Default)]
pub struct Keyring {
    keys: BTreeMap<u64, DataKey>,
}

impl Keyring {
    /// Creates an empty keyring, which cannot encrypt or decrypt.
    pub fn new() -> Keyring {
        Keyring::default()
    }

    /// Adds a key, or replaces the key of the same epoch.
    pub fn insert(&mut self, key: DataKey) {
        self.keys.insert(key.epoch(), key);
    }

    /// Removes the keys of all earlier epochs. No value may still be encrypted with them.
    pub fn remove_before(&mut self, epoch: u64) {
        self.keys.retain(|key_epoch, _| *key_epoch >= epoch);
    }

    /// Returns the epoch of the key used for encryption.
    pub fn newest_epoch(&self) -> Option<u64> {
        self.keys.keys().next_back().copied()
    }

    /// Returns the key for an epoch.
    pub fn get(&self, epoch: u64) -> Option<&DataKey> {
        self.keys.get(&epoch)
    }

    /// Iterates over the keys, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &DataKey> {
        self.keys.values()
    }

    /// Encrypts a value with the newest key.
    pub fn encrypt(&self, context: EncryptionContext<'_>, value: &[u8]) -> Result<Ciphertext, EncryptionError> {
        self.keys.values().next_back().ok_or(EncryptionError::NoKey)?.encrypt(context, value)
    }

    /// Decrypts a value with the key that encrypted it.
    pub fn decrypt(
        &self,
        context: EncryptionContext<'_>,
        encrypted: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, EncryptionError> {
        let epoch = encrypted.key_epoch();
        self.keys.get(&epoch).ok_or(EncryptionError::UnknownEpoch { epoch })?.decrypt(context, encrypted)
    }

    /// Encrypts a string for the record with this type and key.
    pub fn encrypt_text<T: Stored>(&self, key: &str, text: &SecretText) -> Result<EncryptedValue, EncryptionError> {
        Ok(self.encrypt(EncryptionContext { kind: T::KIND.as_str(), key }, text.reveal().as_bytes())?.to_record())
    }

    /// Decrypts a string stored in this record.
    pub fn decrypt_text<T: Stored>(&self, record: &T, value: &EncryptedValue) -> Result<SecretText, EncryptionError> {
        let plaintext = self.decrypt(
            EncryptionContext { kind: T::KIND.as_str(), key: &record.key() },
            &Ciphertext::from_record(value)?,
        )?;
        Ok(String::from_utf8_lossy(&plaintext).into_owned().into())
    }

    /// Returns whether a value was encrypted with an old key and must be re-encrypted.
    pub fn is_stale(&self, encrypted: &Ciphertext) -> bool {
        self.newest_epoch().is_some_and(|newest| encrypted.key_epoch() < newest)
    }
}
