//! Encrypts and decrypts copies of the data key (the key that encrypts secrets in the cluster state). Each copy is
//! encrypted to one recipient's X25519 key.

use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use chacha20poly1305::aead::{Aead, Payload};
use chacha20poly1305::{ChaCha20Poly1305, KeyInit, Nonce};
use hkdf::Hkdf;
use sha2::Sha256;
use x25519_dalek::{PublicKey, StaticSecret};
use zeroize::Zeroizing;

use super::data_key::DataKey;
use crate::hexadecimal::{self, InvalidHex};
use crate::random::{self, RandomError};

/// The first bytes of every copy. The format version follows.
const MAGIC: &[u8; 3] = b"JDK";
const FORMAT: u8 = 1;
/// Length of the encrypted key, including its tag.
const CIPHERTEXT_LEN: usize = 32 + 16;

/// The first line of the file `seal.key`, which stores the node's [`EncryptionSecretKey`]. The number is the format
/// version.
const FILE_HEADER: &str = "jaco-seal-key 1";

/// Why a copy of the data key could not be encrypted or decrypted.
#[derive(Debug, thiserror::Error)]
pub enum KeyCopyError {
    /// The input is not a well-formed copy.
    #[error("the encrypted data key is malformed or corrupt")]
    Malformed,
    /// The copy was written by a newer version.
    #[error("the encrypted data key has format {found}, but this version reads format {FORMAT}; upgrade this node")]
    Format {
        /// The copy's format version.
        found: u8,
    },
    /// The key or cluster is wrong, or the data was modified. The cipher cannot distinguish these cases.
    #[error("cannot decrypt the data key: it was encrypted for a different key or cluster, or has been modified")]
    DecryptionFailed,
    /// The recipient's public key is weak: anyone could compute the shared secret.
    #[error("the recipient's public key is weak and cannot be used")]
    WeakKey,
    /// The random number generator failed.
    #[error(transparent)]
    Random(#[from] RandomError),
}

/// The public key of a copy's recipient: 32 bytes, formatted as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EncryptionPublicKey([u8; 32]);

impl EncryptionPublicKey {
    /// Creates a key from raw bytes.
    pub fn from_bytes(bytes: [u8; 32]) -> EncryptionPublicKey {
        EncryptionPublicKey(bytes)
    }

    /// Returns the raw bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for EncryptionPublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for EncryptionPublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionPublicKey({self})")
    }
}

impl FromStr for EncryptionPublicKey {
    type Err = InvalidHex;
    fn from_str(text: &str) -> Result<Self, InvalidHex> {
        hexadecimal::parse(text).map(|bytes| EncryptionPublicKey(*bytes))
    }
}

/// The key that decrypts a copy: a node's own key, or the recovery key. Zeroized on drop and never displayed.
#[derive(Clone)]
pub struct EncryptionSecretKey(Zeroizing<[u8; 32]>);

impl EncryptionSecretKey {
    /// Generates a random key.
    pub fn generate() -> Result<EncryptionSecretKey, RandomError> {
        random::bytes().map(EncryptionSecretKey)
    }

    pub(super) fn from_bytes(bytes: Zeroizing<[u8; 32]>) -> EncryptionSecretKey {
        EncryptionSecretKey(bytes)
    }

    pub(super) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the public key.
    pub fn public(&self) -> EncryptionPublicKey {
        EncryptionPublicKey(PublicKey::from(&self.secret()).to_bytes())
    }

    fn secret(&self) -> StaticSecret {
        StaticSecret::from(*self.0)
    }

    /// Returns the contents of the file `seal.key`.
    pub(crate) fn to_file_text(&self) -> Zeroizing<String> {
        let digits = Zeroizing::new(hex::encode(self.0.as_slice()));
        Zeroizing::new(format!("{FILE_HEADER}\n{}\n", digits.as_str()))
    }

    /// Parses the contents of the file `seal.key`.
    pub(crate) fn from_file_text(text: &str) -> Result<EncryptionSecretKey, KeyCopyError> {
        let digits =
            text.strip_prefix(FILE_HEADER).and_then(|rest| rest.strip_prefix('\n')).ok_or(KeyCopyError::Malformed)?;
        hexadecimal::parse(digits.trim_end()).map(EncryptionSecretKey).map_err(|_| KeyCopyError::Malformed)
    }
}

impl fmt::Debug for EncryptionSecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EncryptionSecretKey(public {})", self.public())
    }
}

/// The data key, encrypted to one recipient.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DataKeyCopy {
    key_epoch: u64,
    /// The public key of a key pair generated for this copy only.
    ephemeral: [u8; 32],
    ciphertext: [u8; CIPHERTEXT_LEN],
}

impl DataKeyCopy {
    /// Encrypts a data key to a recipient. Decryption requires the same cluster ID.
    pub fn encrypt(
        key: &DataKey,
        recipient: &EncryptionPublicKey,
        cluster_id: &str,
    ) -> Result<DataKeyCopy, KeyCopyError> {
        DataKeyCopy::encrypt_with(&EncryptionSecretKey::generate()?, key, recipient, cluster_id)
    }

    pub(super) fn encrypt_with(
        ephemeral: &EncryptionSecretKey,
        key: &DataKey,
        recipient: &EncryptionPublicKey,
        cluster_id: &str,
    ) -> Result<DataKeyCopy, KeyCopyError> {
        let public = ephemeral.public();
        let shared_secret = ephemeral.secret().diffie_hellman(&PublicKey::from(recipient.0));
        // With a small-order public key, anyone would know the shared secret.
        if !shared_secret.was_contributory() {
            return Err(KeyCopyError::WeakKey);
        }
        let info = context(key.epoch(), cluster_id);
        let ciphertext = cipher(shared_secret.as_bytes(), &public, recipient, &info)?
            .encrypt(&Nonce::default(), Payload { msg: key.bytes(), aad: &info })
            .map_err(|_| KeyCopyError::DecryptionFailed)?;
        let ciphertext = ciphertext.try_into().map_err(|_| KeyCopyError::Malformed)?;
        Ok(DataKeyCopy { key_epoch: key.epoch(), ephemeral: public.0, ciphertext })
    }

    /// Decrypts a copy that was encrypted to this key for this cluster.
    pub fn decrypt(&self, recipient: &EncryptionSecretKey, cluster_id: &str) -> Result<DataKey, KeyCopyError> {
        let ephemeral = EncryptionPublicKey(self.ephemeral);
        let shared_secret = recipient.secret().diffie_hellman(&PublicKey::from(self.ephemeral));
        if !shared_secret.was_contributory() {
            return Err(KeyCopyError::DecryptionFailed);
        }
        let info = context(self.key_epoch, cluster_id);
        let plaintext = cipher(shared_secret.as_bytes(), &ephemeral, &recipient.public(), &info)?
            .decrypt(&Nonce::default(), Payload { msg: &self.ciphertext, aad: &info })
            .map(Zeroizing::new)
            .map_err(|_| KeyCopyError::DecryptionFailed)?;
        let mut bytes = Zeroizing::new([0; 32]);
        if plaintext.len() != bytes.len() {
            return Err(KeyCopyError::Malformed);
        }
        bytes.copy_from_slice(&plaintext);
        Ok(DataKey::from_parts(self.key_epoch, bytes))
    }

    /// Returns the epoch (key version) of the encrypted data key.
    pub fn key_epoch(&self) -> u64 {
        self.key_epoch
    }

    /// Returns the stored form: `JDK`, format (1 byte), epoch (8 bytes, little-endian), ephemeral key (32 bytes),
    /// ciphertext (48 bytes).
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.push(FORMAT);
        bytes.extend_from_slice(&self.key_epoch.to_le_bytes());
        bytes.extend_from_slice(&self.ephemeral);
        bytes.extend_from_slice(&self.ciphertext);
        bytes
    }

    /// Returns the stored form in base64, as used in cluster state records.
    pub fn to_text(&self) -> String {
        BASE64.encode(self.to_bytes())
    }

    /// Parses the base64-encoded stored form.
    pub fn from_text(text: &str) -> Result<DataKeyCopy, KeyCopyError> {
        DataKeyCopy::from_bytes(&BASE64.decode(text).map_err(|_| KeyCopyError::Malformed)?)
    }

    /// Parses the stored form.
    pub fn from_bytes(bytes: &[u8]) -> Result<DataKeyCopy, KeyCopyError> {
        let rest = bytes.strip_prefix(MAGIC).ok_or(KeyCopyError::Malformed)?;
        let (&format, rest) = rest.split_first().ok_or(KeyCopyError::Malformed)?;
        if format != FORMAT {
            return Err(KeyCopyError::Format { found: format });
        }
        let (epoch, rest) = rest.split_first_chunk::<8>().ok_or(KeyCopyError::Malformed)?;
        let (ephemeral, rest) = rest.split_first_chunk::<32>().ok_or(KeyCopyError::Malformed)?;
        let ciphertext = rest.try_into().map_err(|_| KeyCopyError::Malformed)?;
        Ok(DataKeyCopy { key_epoch: u64::from_le_bytes(*epoch), ephemeral: *ephemeral, ciphertext })
    }
}

/// Encodes a copy's purpose, format, epoch and cluster. These feed the key derivation and are authenticated.
fn context(epoch: u64, cluster_id: &str) -> Vec<u8> {
    let mut info = b"jaco data key copy".to_vec();
    info.push(FORMAT);
    info.extend_from_slice(&epoch.to_le_bytes());
    info.extend_from_slice(cluster_id.as_bytes());
    info
}

/// Returns the cipher for one copy. Its key is derived from both public keys, so a copy cannot be retargeted to another
/// recipient.
fn cipher(
    shared_secret: &[u8; 32],
    ephemeral: &EncryptionPublicKey,
    recipient: &EncryptionPublicKey,
    info: &[u8],
) -> Result<ChaCha20Poly1305, KeyCopyError> {
    let mut salt = ephemeral.0.to_vec();
    salt.extend_from_slice(&recipient.0);
    let mut key = Zeroizing::new([0u8; 32]);
    Hkdf::<Sha256>::new(Some(&salt), shared_secret)
        .expand(info, key.as_mut_slice())
        .map_err(|_| KeyCopyError::Malformed)?;
    Ok(ChaCha20Poly1305::new(&(*key).into()))
}
