//! Generates, parses and encodes the private keys of nodes, operators and the CA.
//!
//! New keys are ECDSA P-256: every TLS stack supports them, and signing takes tens of microseconds.

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use rcgen::{KeyPair, PublicKeyData};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use zeroize::Zeroizing;

use crate::hash::PublicKeyHash;

/// Why a private key could not be generated or parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The input is not a PEM-encoded PKCS #8 private key.
    #[error("not a PEM-encoded PKCS #8 private key")]
    Malformed,
    /// The key is corrupt, or the certificate library does not support its type.
    #[error("cannot use the private key: {reason}")]
    Unusable {
        /// The library's error message. Never includes the key.
        reason: String,
    },
}

/// A private key. It is zeroized on drop, and `Debug` does not show it.
///
/// Copies that the signing libraries keep are not zeroized.
pub struct PrivateKey {
    der: Zeroizing<Vec<u8>>,
    public: PublicKeyHash,
}

impl PrivateKey {
    /// Generates a random key.
    pub fn generate() -> Result<PrivateKey, KeyError> {
        PrivateKey::from_pair(&generate_pair().map_err(unusable)?)
    }

    /// Parses a PEM-encoded PKCS #8 key.
    pub fn from_pem(text: &str) -> Result<PrivateKey, KeyError> {
        let key = PrivatePkcs8KeyDer::from_pem_slice(text.as_bytes()).map_err(|_| KeyError::Malformed)?;
        PrivateKey::from_pair(&KeyPair::try_from(&key).map_err(unusable)?)
    }

    /// Returns the PKCS #8 PEM encoding, with a trailing newline. Treat it as secret.
    pub fn to_pem(&self) -> Zeroizing<String> {
        pem("PRIVATE KEY", &self.der)
    }

    /// Returns the hash of the public key.
    pub fn public_key(&self) -> PublicKeyHash {
        self.public
    }

    fn from_pair(pair: &KeyPair) -> Result<PrivateKey, KeyError> {
        let public = PublicKeyHash::of_der(&pair.subject_public_key_info());
        Ok(PrivateKey { der: Zeroizing::new(pair.serialize_der()), public })
    }

    /// Converts the key for the certificate library.
    pub(crate) fn pair(&self) -> Result<KeyPair, KeyError> {
        KeyPair::try_from(&PrivatePkcs8KeyDer::from(self.der.as_slice())).map_err(unusable)
    }

    /// Converts the key for the TLS library, which keeps it for as long as it may need to sign.
    pub(crate) fn pki_der(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::from(PrivatePkcs8KeyDer::from(self.der.to_vec()))
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PrivateKey").field("public", &self.public).finish_non_exhaustive()
    }
}

/// Generates a P-256 key pair. The certificate library's default is P-384, which makes a handshake many times slower.
pub(crate) fn generate_pair() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

// Takes the error by value, because `map_err` passes it that way.
#[allow(clippy::needless_pass_by_value)]
fn unusable(error: rcgen::Error) -> KeyError {
    KeyError::Unusable { reason: error.to_string() }
}

/// Encodes bytes as PEM (RFC 7468), with 64 characters per line.
pub(crate) fn pem(label: &str, der: &[u8]) -> Zeroizing<String> {
    let digits = Zeroizing::new(BASE64.encode(der));
    // Preallocate, because reallocation would leave partial copies of a secret in memory.
    let mut text = Zeroizing::new(String::with_capacity(digits.len() * 66 / 64 + 2 * label.len() + 64));
    text.push_str("-----BEGIN ");
    text.push_str(label);
    text.push_str("-----\n");
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && at % 64 == 0 {
            text.push('\n');
        }
        text.push(digit);
    }
    text.push_str("\n-----END ");
    text.push_str(label);
    text.push_str("-----\n");
    text
}

#[cfg(test)]
mod tests;
