//! Encrypts the manifests of stored revisions, and other fields that may contain secrets, with the data key.
//!
//! A revision is encrypted when it is applied. Revisions from before the cluster reached [`ENCRYPTED_REVISIONS_LEVEL`]
//! stay in plaintext until the leader's loop encrypts them ([`encrypt_plaintext_revisions`]). A revision is decrypted only where its
//! values are needed ([`Encryption::decrypt_revision`]): for a new container, a diff or a response, never in a loop over all
//! revisions. No plaintext copy is kept.

use std::borrow::Cow;
use std::io::{Read, Write as _};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use jaco_identity::{Ciphertext, EncryptionContext, Keyring};
use jaco_state::{MAX_TRANSACTION_BYTES, ProposeError, Transaction, View, Write};
use jaco_types::{DeploymentRevision, Entity, Kind, RevisionTexts, Stored, UserError};

use crate::encrypted_records::{check_newest_key, encrypt_batch, entities};
use crate::encryption::Encryption;
use crate::error::{InternalError, decrypt_error};
use crate::feature_level::ENCRYPTED_REVISIONS_LEVEL;

/// Bytes that a transaction may need in addition to one record.
const TRANSACTION_OVERHEAD_BYTES: usize = 4096;

impl Encryption {
    /// Decrypts a revision.
    ///
    /// # Errors
    /// `internal` if this node has no copy of the data key yet, or the encrypted value was modified.
    pub fn decrypt_revision<'a>(
        &self,
        view: &View,
        revision: &'a DeploymentRevision,
    ) -> Result<Cow<'a, DeploymentRevision>, UserError> {
        let Some(encrypted) = &revision.sealed else { return Ok(Cow::Borrowed(revision)) };
        let encrypted = Ciphertext::from_record(encrypted).map_err(decrypt_error)?;
        let compressed =
            self.keyring(view)?.decrypt(encryption_context(&revision.key()), &encrypted).map_err(decrypt_error)?;
        let mut plaintext = revision.clone();
        plaintext.sealed = None;
        plaintext.put_texts(decompress(&compressed)?);
        Ok(Cow::Owned(plaintext))
    }

    /// Encrypts the revisions that a transaction writes, provided that every node supports encrypted revisions.
    ///
    /// # Errors
    /// `request_too_large`; `internal` if this node has no copy of the newest data key yet.
    pub(crate) fn encrypt_revisions(&self, view: &View, transaction: &mut Transaction) -> Result<(), UserError> {
        if !supports_encrypted_revisions(view) {
            return Ok(());
        }
        let plaintext = transaction.writes.iter_mut().filter_map(|write| match write {
            Write::Put(Entity::DeploymentRevision(revision)) if revision.sealed.is_none() => Some(revision),
            Write::Put(_) | Write::Delete { .. } => None,
        });
        let mut plaintext = plaintext.peekable();
        if plaintext.peek().is_none() {
            return Ok(());
        }
        let keyring = self.newest_keyring(view)?;
        for revision in plaintext {
            encrypt(&keyring, revision)?;
        }
        check_newest_key(transaction, view);
        Ok(())
    }
}

/// Returns the next transaction that encrypts revisions that an older version stored in plaintext. Returns `None` if
/// there are none, or while a node does not support encrypted revisions.
pub(crate) fn encrypt_plaintext_revisions(
    view: &View,
    encryption: &Encryption,
) -> Result<Option<Transaction>, UserError> {
    let is_plaintext =
        |entity: &Entity| DeploymentRevision::from_entity(entity).is_some_and(|revision| revision.sealed.is_none());
    let mut plaintext = entities(view).filter(|(_, entity)| is_plaintext(entity)).peekable();
    if !supports_encrypted_revisions(view) || plaintext.peek().is_none() {
        return Ok(None);
    }
    let keyring = encryption.newest_keyring(view)?;
    encrypt_batch(view, plaintext, |_, entity| {
        let Some(mut revision) = DeploymentRevision::from_entity(entity).cloned() else { return Ok(None) };
        encrypt(&keyring, &mut revision)?;
        let encrypted = revision.into_entity();
        // A revision that barely fit in plaintext may be too large once encrypted. Leave it in plaintext and encrypt
        // the others.
        let fits =
            encrypted.encode().is_ok_and(|body| body.len() + TRANSACTION_OVERHEAD_BYTES <= MAX_TRANSACTION_BYTES);
        Ok(fits.then_some(encrypted))
    })
}

fn supports_encrypted_revisions(view: &View) -> bool {
    view.cluster().is_some_and(|cluster| cluster.feature_level >= ENCRYPTED_REVISIONS_LEVEL)
}

fn encryption_context(key: &str) -> EncryptionContext<'_> {
    EncryptionContext { kind: Kind::DeploymentRevision.as_str(), key }
}

fn encrypt(keyring: &Keyring, revision: &mut DeploymentRevision) -> Result<(), UserError> {
    let texts = revision.take_texts();
    encrypt_texts(keyring, revision, &texts)
}

/// Stores the values that were taken from a revision in its encrypted field.
pub(crate) fn encrypt_texts(
    keyring: &Keyring,
    revision: &mut DeploymentRevision,
    texts: &RevisionTexts,
) -> Result<(), UserError> {
    let compressed = compress(texts)?;
    revision.sealed =
        Some(keyring.encrypt(encryption_context(&revision.key()), &compressed).map_err(decrypt_error)?.to_record());
    Ok(())
}

/// Serializes the texts as compressed JSON. They are highly repetitive, and ciphertext cannot be compressed later.
fn compress(texts: &RevisionTexts) -> Result<Vec<u8>, UserError> {
    let text = serde_json::to_vec(texts).map_err(decrypt_error)?;
    // The limit applies to the uncompressed plaintext.
    if text.len() > MAX_TRANSACTION_BYTES {
        let error = ProposeError::TooLarge { unit: "bytes", size: text.len(), limit: MAX_TRANSACTION_BYTES };
        return Err(error.user_error());
    }
    let mut compressed = DeflateEncoder::new(Vec::new(), Compression::fast());
    Ok(compressed.write_all(&text).and_then(|()| compressed.finish()).map_err(decrypt_error)?)
}

fn decompress(compressed: &[u8]) -> Result<RevisionTexts, InternalError> {
    let mut text = Vec::new();
    let limit = u64::try_from(MAX_TRANSACTION_BYTES).unwrap_or(u64::MAX);
    DeflateDecoder::new(compressed).take(limit).read_to_end(&mut text).map_err(decrypt_error)?;
    serde_json::from_slice(&text).map_err(|_| decrypt_error("the decrypted data is not a valid revision"))
}

#[cfg(test)]
mod tests;
