//! Generates, formats and parses the recovery key.
//!
//! `cluster init` prints the key once, and a restore requires it. It is an X25519 key, like a node's: key rotation
//! encrypts the next data key to the public recovery key, so no operator has to enter it. The text form is Crockford's
//! base32 (no letters that look like digits) of a 32-byte key and a 3-byte checksum: 56 characters, in 8 groups of 7.

use std::fmt;

use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::copy::{EncryptionPublicKey, EncryptionSecretKey};
use crate::random::RandomError;

const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
const KEY_LEN: usize = 32;
const CHECKSUM_LEN: usize = 3;
/// 35 bytes are 280 bits: 56 characters of 5 bits, with none left over.
const ENCODED_LEN: usize = 56;
const GROUP_LEN: usize = 7;

/// Why the input is not a valid recovery key. The error never includes the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryKeyError {
    /// The number of characters is wrong.
    #[error("the recovery key must have {ENCODED_LEN} characters, got {found} (not counting spaces and hyphens)")]
    Length {
        /// The actual number of characters.
        found: usize,
    },
    /// A character is not in the recovery key alphabet.
    #[error(
        "character {position} of the recovery key is invalid: only digits and letters other than U are allowed; \
         enter the key without any other text"
    )]
    Character {
        /// The character's 1-based position, not counting spaces and hyphens.
        position: usize,
    },
    /// The checksum does not match.
    #[error("the recovery key's checksum does not match; check it for typos")]
    Checksum,
}

/// The recovery key. Zeroized on drop, and never shown by `Debug`.
#[derive(Clone)]
pub struct RecoveryKey(EncryptionSecretKey);

impl RecoveryKey {
    /// Generates a random key.
    pub fn generate() -> Result<RecoveryKey, RandomError> {
        EncryptionSecretKey::generate().map(RecoveryKey)
    }

    #[cfg(test)]
    pub(super) fn from_secret(secret: EncryptionSecretKey) -> RecoveryKey {
        RecoveryKey(secret)
    }

    /// Returns the public key, which is stored in the cluster state.
    pub fn public(&self) -> EncryptionPublicKey {
        self.0.public()
    }

    /// Returns the secret key, which decrypts the data key copies encrypted to this recovery key.
    pub fn secret(&self) -> &EncryptionSecretKey {
        &self.0
    }

    /// Derives the password of the cluster's backup repository. The password does not reveal this key.
    pub fn repository_password(&self) -> Zeroizing<String> {
        let digest = Sha256::new().chain_update(b"jaco repository password 1").chain_update(self.0.bytes()).finalize();
        Zeroizing::new(hex::encode(digest))
    }

    /// Returns the text to print once: 8 hyphen-separated groups of 7 characters.
    pub fn reveal(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new([0u8; KEY_LEN + CHECKSUM_LEN]);
        bytes[..KEY_LEN].copy_from_slice(self.0.bytes());
        bytes[KEY_LEN..].copy_from_slice(&checksum(self.0.bytes()));
        let mut text = Zeroizing::new(String::with_capacity(ENCODED_LEN + ENCODED_LEN / GROUP_LEN));
        let mut bits = 0u32;
        let mut bit_count = 0u32;
        let mut written = 0usize;
        for byte in bytes.iter() {
            bits = bits << 8 | u32::from(*byte);
            bit_count += 8;
            while bit_count >= 5 {
                bit_count -= 5;
                if written > 0 && written.is_multiple_of(GROUP_LEN) {
                    text.push('-');
                }
                let index = usize::try_from(bits >> bit_count & 31).unwrap_or(0);
                text.push(char::from(ALPHABET.get(index).copied().unwrap_or(b'0')));
                written += 1;
            }
            bits &= (1 << bit_count) - 1;
        }
        text
    }

    /// Parses the text form, ignoring case, spaces and hyphens. `O` is read as 0, `I` and `L` as 1.
    pub fn parse(text: &str) -> Result<RecoveryKey, RecoveryKeyError> {
        let mut values = Zeroizing::new(Vec::with_capacity(ENCODED_LEN));
        let characters = text.chars().filter(|c| !is_separator(*c));
        for (at, character) in characters.enumerate() {
            let value = value(character).ok_or(RecoveryKeyError::Character { position: at + 1 })?;
            // The input may be arbitrarily long, so excess characters are only counted.
            if at < ENCODED_LEN {
                values.push(value);
            } else {
                return Err(RecoveryKeyError::Length { found: text.chars().filter(|c| !is_separator(*c)).count() });
            }
        }
        if values.len() != ENCODED_LEN {
            return Err(RecoveryKeyError::Length { found: values.len() });
        }
        let mut bytes = Zeroizing::new([0u8; KEY_LEN + CHECKSUM_LEN]);
        for (group, out) in values.chunks(8).zip(bytes.chunks_mut(5)) {
            let bits = group.iter().fold(0u64, |bits, value| bits << 5 | u64::from(*value));
            out.copy_from_slice(&bits.to_be_bytes()[3..]);
        }
        let mut key = Zeroizing::new([0u8; KEY_LEN]);
        key.copy_from_slice(&bytes[..KEY_LEN]);
        if checksum(&key) != bytes[KEY_LEN..] {
            return Err(RecoveryKeyError::Checksum);
        }
        Ok(RecoveryKey(EncryptionSecretKey::from_bytes(key)))
    }
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecoveryKey(public {})", self.public())
    }
}

/// Returns the first 24 bits of a hash of the key. One typo in 16 million goes undetected.
fn checksum(key: &[u8; KEY_LEN]) -> [u8; CHECKSUM_LEN] {
    let digest = Sha256::new().chain_update(b"jaco recovery key 1").chain_update(key).finalize();
    let mut checksum = [0; CHECKSUM_LEN];
    for (to, from) in checksum.iter_mut().zip(digest.iter()) {
        *to = *from;
    }
    checksum
}

fn value(character: char) -> Option<u8> {
    let folded = match character.to_ascii_uppercase() {
        'O' => '0',
        'I' | 'L' => '1',
        other => other,
    };
    ALPHABET.iter().position(|c| char::from(*c) == folded).and_then(|at| u8::try_from(at).ok())
}

fn is_separator(character: char) -> bool {
    character.is_whitespace() || character == '-'
}
