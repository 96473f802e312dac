//! Encrypts and decrypts values with the cluster's data key.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{KeyInit, XChaCha20Poly1305, XNonce};
use jaco_types::EncryptedValue;
use zeroize::Zeroizing;

use crate::random::{self, RandomError};

/// The first bytes of every encrypted value. The format version follows.
const MAGIC: &[u8; 3] = b"JSV";
const FORMAT: u8 = 1;
const NONCE_LEN: usize = 24;
const HEADER_LEN: usize = 3 + 1 + 8 + NONCE_LEN;
const TAG_LEN: usize = 16;

/// The record that an encrypted value is bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncryptionContext<'a> {
    /// The kind of the record, for example `Authority`.
    pub kind: &'a str,
    /// The key of the record.
    pub key: &'a str,
}

/// Why a value could not be encrypted or decrypted. No error reveals the content.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionError {
    /// The input is not a well-formed encrypted value.
    #[error("the encrypted value is malformed or corrupt")]
    Malformed,
    /// The value was written by a newer version.
    #[error("the encrypted value has format {found}, but this version reads format {FORMAT}; upgrade this node")]
    Format {
        /// The value's format version.
        found: u8,
    },
    /// This node does not have the data key that encrypted the value.
    #[error("the encrypted value requires data key {epoch}, which this node does not have")]
    UnknownEpoch {
        /// The epoch (version) of that key.
        epoch: u64,
    },
    /// This node has no data key at all.
    #[error("this node has no data key yet")]
    NoKey,
    /// The key or context is wrong, or the data was modified. The cipher cannot distinguish these cases.
    #[error("cannot decrypt the value: it has been modified, or belongs to another record")]
    DecryptionFailed,
    /// The value is too large for the cipher.
    #[error("the value is too large to encrypt")]
    TooLarge,
    /// The random number generator failed.
    #[error(transparent)]
    Random(#[from] RandomError),
}

/// An encrypted value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ciphertext {
    key_epoch: u64,
    nonce: [u8; NONCE_LEN],
    ciphertext: Vec<u8>,
}

impl Ciphertext {
    /// Returns the epoch of the data key that encrypted the value.
    pub fn key_epoch(&self) -> u64 {
        self.key_epoch
    }

    /// Returns the stored form: `JSV`, format (1 byte), epoch (8 bytes, little-endian), nonce (24 bytes), ciphertext
    /// with its tag.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_LEN + self.ciphertext.len());
        bytes.extend_from_slice(MAGIC);
        bytes.push(FORMAT);
        bytes.extend_from_slice(&self.key_epoch.to_le_bytes());
        bytes.extend_from_slice(&self.nonce);
        bytes.extend_from_slice(&self.ciphertext);
        bytes
    }

    /// Converts the value to the form used in cluster state records.
    pub fn to_record(&self) -> EncryptedValue {
        EncryptedValue { epoch: self.key_epoch, bytes: BASE64.encode(self.to_bytes()) }
    }

    /// Parses the form used in cluster state records.
    pub fn from_record(record: &EncryptedValue) -> Result<Ciphertext, EncryptionError> {
        let encrypted = Ciphertext::from_bytes(&BASE64.decode(&record.bytes).map_err(|_| EncryptionError::Malformed)?)?;
        if encrypted.key_epoch == record.epoch { Ok(encrypted) } else { Err(EncryptionError::Malformed) }
    }

    /// Parses the stored form.
    pub fn from_bytes(bytes: &[u8]) -> Result<Ciphertext, EncryptionError> {
        let rest = bytes.strip_prefix(MAGIC).ok_or(EncryptionError::Malformed)?;
        let (&format, rest) = rest.split_first().ok_or(EncryptionError::Malformed)?;
        if format != FORMAT {
            return Err(EncryptionError::Format { found: format });
        }
        let (epoch, rest) = rest.split_first_chunk::<8>().ok_or(EncryptionError::Malformed)?;
        let (nonce, ciphertext) = rest.split_first_chunk::<NONCE_LEN>().ok_or(EncryptionError::Malformed)?;
        if ciphertext.len() < TAG_LEN {
            return Err(EncryptionError::Malformed);
        }
        Ok(Ciphertext { key_epoch: u64::from_le_bytes(*epoch), nonce: *nonce, ciphertext: ciphertext.to_vec() })
    }
}

/// The cluster's data key for one epoch. Zeroized on drop and never displayed.
#[derive(Clone)]
pub struct DataKey {
    epoch: u64,
    key: Zeroizing<[u8; 32]>,
}

impl DataKey {
    /// Generates a random key. A cluster's first key has epoch 1, and each rotation increments it.
    pub fn generate(epoch: u64) -> Result<DataKey, RandomError> {
        Ok(DataKey { epoch, key: random::bytes()? })
    }

    /// Derives the key with which a worker's copies of this key's values are encrypted. It reveals neither this key nor
    /// that of another worker.
    pub fn for_worker(&self, node: jaco_types::NodeId) -> DataKey {
        let salt = [b"jaco worker key".as_slice(), &node.0.to_le_bytes()].concat();
        let (key, _) = hkdf::Hkdf::<sha2::Sha256>::extract(Some(&salt), self.key.as_slice());
        DataKey { epoch: self.epoch, key: Zeroizing::new(key.into()) }
    }

    pub(super) fn from_parts(epoch: u64, key: Zeroizing<[u8; 32]>) -> DataKey {
        DataKey { epoch, key }
    }

    pub(super) fn bytes(&self) -> &[u8; 32] {
        &self.key
    }

    /// Returns the key's epoch.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Encrypts a value and binds it to a record.
    pub fn encrypt(&self, context: EncryptionContext<'_>, value: &[u8]) -> Result<Ciphertext, EncryptionError> {
        let nonce = *random::bytes::<NONCE_LEN>()?;
        self.encrypt_with(nonce, context, value)
    }

    pub(super) fn encrypt_with(
        &self,
        nonce: [u8; NONCE_LEN],
        context: EncryptionContext<'_>,
        value: &[u8],
    ) -> Result<Ciphertext, EncryptionError> {
        let aad = associated_data(self.epoch, context);
        let ciphertext = self
            .cipher()
            .encrypt(&XNonce::from(nonce), Payload { msg: value, aad: &aad })
            .map_err(|_| EncryptionError::TooLarge)?;
        Ok(Ciphertext { key_epoch: self.epoch, nonce, ciphertext })
    }

    /// Decrypts a value that was encrypted with this key for this record.
    pub fn decrypt(
        &self,
        context: EncryptionContext<'_>,
        encrypted: &Ciphertext,
    ) -> Result<Zeroizing<Vec<u8>>, EncryptionError> {
        if encrypted.key_epoch != self.epoch {
            return Err(EncryptionError::UnknownEpoch { epoch: encrypted.key_epoch });
        }
        let aad = associated_data(self.epoch, context);
        self.cipher()
            .decrypt(&XNonce::from(encrypted.nonce), Payload { msg: &encrypted.ciphertext, aad: &aad })
            .map(Zeroizing::new)
            .map_err(|_| EncryptionError::DecryptionFailed)
    }

    fn cipher(&self) -> XChaCha20Poly1305 {
        XChaCha20Poly1305::new(&(*self.key).into())
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataKey").field("epoch", &self.epoch).finish_non_exhaustive()
    }
}

/// Returns the associated data of a value: format, epoch and context. Length prefixes distinguish (`a`, `bc`) from
/// (`ab`, `c`).
fn associated_data(epoch: u64, context: EncryptionContext<'_>) -> Vec<u8> {
    let mut data = MAGIC.to_vec();
    data.push(FORMAT);
    data.extend_from_slice(&epoch.to_le_bytes());
    for part in [context.kind, context.key] {
        data.extend_from_slice(&(part.len() as u64).to_le_bytes());
        data.extend_from_slice(part.as_bytes());
    }
    data
}
