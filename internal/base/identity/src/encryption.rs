//! Encrypts secrets with the cluster's data key before they enter the cluster state.
//!
//! - The data key itself is stored only as copies, each encrypted to one node's key or to the recovery key (which
//!   `jaco cluster init` prints, and a restore requires).
//! - Secrets are encrypted with XChaCha20-Poly1305 and a random 192-bit nonce. Random 96-bit nonces would be safe only
//!   for a limited number of messages, which would require a cluster-wide counter.
//! - A secret's context (the kind and key of its record) is authenticated as associated data, so an encrypted value
//!   that is copied to another record cannot be decrypted.
//! - A copy of the data key is encrypted to an X25519 key using an ephemeral key pair and HKDF-SHA256. Each derived key
//!   encrypts a single message, so its nonce can be constant.
//! - Key rotation generates a data key with the next epoch (key version). A [`Keyring`] encrypts with the newest key
//!   and decrypts with any of its keys, while a control loop re-encrypts the old values.

mod copy;
mod data_key;
mod keyring;
mod recovery;

pub use copy::{DataKeyCopy, EncryptionPublicKey, EncryptionSecretKey, KeyCopyError};
pub use data_key::{Ciphertext, DataKey, EncryptionContext, EncryptionError};
pub use keyring::Keyring;
pub use recovery::{RecoveryKey, RecoveryKeyError};

#[cfg(test)]
mod tests;
