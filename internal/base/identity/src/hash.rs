//! Computes the hashes that identify certificates and public keys.

use std::fmt;
use std::str::FromStr;

use sha2::{Digest, Sha256};

use crate::hexadecimal::{self, InvalidHex};

/// SHA-256 of a DER-encoded certificate, as used in join tokens and `--ca-fingerprint`. Formatted as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint([u8; 32]);

impl Fingerprint {
    /// Computes the fingerprint of a DER-encoded certificate.
    pub fn of_der(der: &[u8]) -> Fingerprint {
        Fingerprint(Sha256::digest(der).into())
    }

    /// Returns the raw bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({self})")
    }
}

impl FromStr for Fingerprint {
    type Err = InvalidHex;

    /// Parses 64 hex digits, ignoring case.
    fn from_str(text: &str) -> Result<Self, InvalidHex> {
        hexadecimal::parse(text).map(|bytes| Fingerprint(*bytes))
    }
}

/// SHA-256 of a DER-encoded `SubjectPublicKeyInfo`. Together with the node ID, it identifies a node. Formatted as 64
/// hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicKeyHash([u8; 32]);

impl PublicKeyHash {
    /// Hashes a DER-encoded public key.
    pub(crate) fn of_der(der: &[u8]) -> PublicKeyHash {
        PublicKeyHash(Sha256::digest(der).into())
    }
}

impl fmt::Display for PublicKeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for PublicKeyHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKeyHash({self})")
    }
}

impl FromStr for PublicKeyHash {
    type Err = InvalidHex;

    /// Parses 64 hex digits, ignoring case.
    fn from_str(text: &str) -> Result<Self, InvalidHex> {
        hexadecimal::parse(text).map(|bytes| PublicKeyHash(*bytes))
    }
}
