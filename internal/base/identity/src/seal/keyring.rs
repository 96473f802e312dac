//! Holds a node's data keys, and selects the right one to encrypt or decrypt a value.

use std::collections::BTreeMap;

use jaco_types::secret::SecretText;
use jaco_types::{SealedValue, Stored};
use zeroize::Zeroizing;

use super::data_key::{DataKey, SealError, Sealed, SealedFor};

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
    pub fn forget_before(&mut self, epoch: u64) {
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
    pub fn seal(&self, place: SealedFor<'_>, value: &[u8]) -> Result<Sealed, SealError> {
        self.keys.values().next_back().ok_or(SealError::NoKey)?.seal(place, value)
    }

    /// Decrypts a value with the key that encrypted it.
    pub fn open(&self, place: SealedFor<'_>, sealed: &Sealed) -> Result<Zeroizing<Vec<u8>>, SealError> {
        let epoch = sealed.key_epoch();
        self.keys.get(&epoch).ok_or(SealError::UnknownEpoch { epoch })?.open(place, sealed)
    }

    /// Encrypts a string for the record with this type and key.
    pub fn seal_text<T: Stored>(&self, key: &str, text: &SecretText) -> Result<SealedValue, SealError> {
        Ok(self.seal(SealedFor { kind: T::KIND.as_str(), key }, text.reveal().as_bytes())?.to_record())
    }

    /// Decrypts a string stored in this record.
    pub fn open_text<T: Stored>(&self, record: &T, value: &SealedValue) -> Result<SecretText, SealError> {
        let opened =
            self.open(SealedFor { kind: T::KIND.as_str(), key: &record.key() }, &Sealed::from_record(value)?)?;
        Ok(String::from_utf8_lossy(&opened).into_owned().into())
    }

    /// Returns whether a value was encrypted with an old key and must be re-encrypted.
    pub fn is_stale(&self, sealed: &Sealed) -> bool {
        self.newest_epoch().is_some_and(|newest| sealed.key_epoch() < newest)
    }
}
