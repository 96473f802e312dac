//! Finds the encrypted values in records, and re-encrypts them with the newest data key (the key that encrypts the
//! secrets in the cluster state).
//!
//! Values are found only through [`jaco_types::EncryptedValues`], so that a key rotation cannot miss one.
//!
//! Invariant: a transaction that writes a newly encrypted value checks that the newest data key is unchanged
//! ([`check_newest_key`]). Nothing is therefore encrypted with a key that was rotated concurrently, and a key can be
//! dropped once no record in the view needs it.

use std::sync::Arc;

use jaco_identity::{Ciphertext, EncryptionContext, Keyring};
use jaco_state::{Check, Record, Transaction, View, Write};
use jaco_types::{Actor, DataKey, Entity, UserError};

use crate::encryption::Encryption;
use crate::error::decrypt_error;

/// Maximum number of records per batch, well below the transaction limit.
const MAX_BATCH_RECORDS: usize = 1_000;
/// Maximum size of the records in one batch: half the transaction limit. A larger record gets its own batch.
const MAX_BATCH_BYTES: usize = 512 * 1024;

/// Returns the epoch (version) of the oldest data key that still encrypts a stored value.
pub(crate) fn oldest_epoch_in_use(view: &View) -> Option<u64> {
    entities(view).flat_map(|(_, entity)| entity.encrypted_values()).map(|value| value.epoch).min()
}

/// Returns the next transaction that re-encrypts values with the newest data key, or `None` if none use an older key.
pub(crate) fn reencrypt(view: &View, encryption: &Encryption, newest: u64) -> Result<Option<Transaction>, UserError> {
    let is_stale = |entity: &Entity| entity.encrypted_values().iter().any(|value| value.epoch < newest);
    let mut stale = entities(view).filter(|(_, entity)| is_stale(entity)).peekable();
    if stale.peek().is_none() {
        return Ok(None);
    }
    let keyring = encryption.newest_keyring(view)?;
    encrypt_batch(view, stale, |record, entity| {
        let mut entity = entity.clone();
        let context = EncryptionContext { kind: entity.kind().as_str(), key: &record.key };
        for value in entity.encrypted_values_mut() {
            let plaintext = keyring
                .decrypt(context, &Ciphertext::from_record(value).map_err(decrypt_error)?)
                .map_err(decrypt_error)?;
            *value = keyring.encrypt(context, &plaintext).map_err(decrypt_error)?.to_record();
        }
        Ok(Some(entity))
    })
}

/// Builds a transaction from as many of these records as fit in one batch, each transformed by `encrypt`. A record for
/// which `encrypt` returns `None` is left unchanged.
pub(crate) fn encrypt_batch<'a>(
    view: &View,
    records: impl Iterator<Item = (&'a Arc<Record>, &'a Entity)>,
    encrypt: impl Fn(&Record, &Entity) -> Result<Option<Entity>, UserError>,
) -> Result<Option<Transaction>, UserError> {
    let mut transaction = Transaction::new(Actor::System);
    let mut bytes = 0;
    for (record, entity) in records {
        bytes += record.body.len();
        let is_full = transaction.writes.len() >= MAX_BATCH_RECORDS || bytes > MAX_BATCH_BYTES;
        if is_full && !transaction.writes.is_empty() {
            break;
        }
        let Some(encrypted) = encrypt(record, entity)? else { continue };
        let kind = entity.kind();
        let key = record.key.to_string();
        transaction.check(Check::Version { kind, key, version: record.version });
        transaction.writes.push(Write::Put(encrypted));
    }
    if transaction.writes.is_empty() {
        return Ok(None);
    }
    check_newest_key(&mut transaction, view);
    Ok(Some(transaction))
}

/// Adds a check that the newest data key is still the one in this view.
pub(crate) fn check_newest_key(transaction: &mut Transaction, view: &View) {
    if let Some(newest) = view.list::<DataKey>().last() {
        let key = DataKey::key_of(newest.epoch);
        transaction.check_unchanged::<DataKey>(key.clone(), view.version::<DataKey>(&key));
    }
}

/// Iterates over all records that this version can decode.
pub(crate) fn entities(view: &View) -> impl Iterator<Item = (&Arc<Record>, &Entity)> {
    view.records().filter_map(|record| Some((record, record.entity.as_ref()?)))
}

impl Encryption {
    /// Returns the data keys for encrypting this transaction's values, and makes the transaction fail if the key is
    /// rotated concurrently.
    ///
    /// # Errors
    /// `internal` if this node has no copy of the newest data key yet.
    pub fn keyring_for(&self, transaction: &mut Transaction, view: &View) -> Result<Keyring, UserError> {
        check_newest_key(transaction, view);
        self.newest_keyring(view)
    }

    /// Returns the data keys, which must include the newest one.
    ///
    /// # Errors
    /// `internal` if this node has no copy of the newest data key yet.
    pub(crate) fn newest_keyring(&self, view: &View) -> Result<Keyring, UserError> {
        let newest = view.list::<DataKey>().last().map(|record| record.epoch);
        let keyring = self.keyring(view)?;
        if newest.is_none() || keyring.newest_epoch() != newest {
            let epoch = newest.unwrap_or_default();
            return Err(decrypt_error(format!("this node has no copy of data key {epoch} yet")).into());
        }
        Ok(keyring)
    }
}
