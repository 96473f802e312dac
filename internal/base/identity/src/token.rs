//! Generates, parses and hashes operator tokens and join tokens.
//!
//! The client generates a token and prints it once. The cluster stores only its hash.

use std::fmt;
use std::str::FromStr;

use jaco_types::{ErrorCode, UserError};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::hash::Fingerprint;
use crate::hexadecimal::{self, InvalidHex};
use crate::random::{self, RandomError};

/// SHA-256 of a token, which is all that is stored. Formatted as 64 hex digits, so it can be a key in the cluster
/// state.
///
/// A token is 32 random bytes and cannot be brute-forced, so the hash needs no salt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash([u8; 32]);

impl TokenHash {
    fn of(secret: &[u8; 32]) -> TokenHash {
        // Hash the lowercase text form, so that users can compute the same hash with `sha256sum`.
        TokenHash::of_text(&Zeroizing::new(hex::encode(secret)))
    }

    pub(crate) fn of_text(text: &str) -> TokenHash {
        TokenHash(Sha256::digest(text.as_bytes()).into())
    }
}

impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash({self})")
    }
}

impl FromStr for TokenHash {
    type Err = InvalidHex;
    fn from_str(text: &str) -> Result<Self, InvalidHex> {
        hexadecimal::parse(text).map(|bytes| TokenHash(*bytes))
    }
}

/// The input is not a valid bearer token. The error never includes the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid token: {0}")]
pub struct InvalidToken(#[from] pub InvalidHex);

impl InvalidToken {
    /// Converts this to a user-facing error.
    pub fn user_error(&self) -> UserError {
        UserError::new(ErrorCode::TokenInvalid, self.to_string())
    }
}

/// An operator's bearer token: 64 hex digits. Zeroized on drop, and never shown by `Debug`.
#[derive(Clone)]
pub struct OperatorToken(Zeroizing<[u8; 32]>);

impl OperatorToken {
    /// Generates a random token.
    pub fn generate() -> Result<OperatorToken, RandomError> {
        random::bytes().map(OperatorToken)
    }

    /// Parses 64 hex digits, ignoring case and surrounding whitespace.
    pub fn parse(text: &str) -> Result<OperatorToken, InvalidToken> {
        Ok(OperatorToken(hexadecimal::parse(text.trim())?))
    }

    /// Returns the token text, to print once or to send.
    pub fn reveal(&self) -> Zeroizing<String> {
        Zeroizing::new(hex::encode(self.0.as_slice()))
    }

    /// Returns the hash to store.
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(&self.0)
    }
}

impl fmt::Debug for OperatorToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OperatorToken(..)")
    }
}

/// The secret part of a join token. It is sent only after the cluster CA has been verified.
#[derive(Clone)]
pub struct JoinSecret(Zeroizing<[u8; 32]>);

impl JoinSecret {
    /// Parses 64 hex digits, ignoring case.
    pub fn parse(text: &str) -> Result<JoinSecret, InvalidJoinToken> {
        hexadecimal::parse(text).map(JoinSecret).map_err(InvalidJoinToken::Secret)
    }

    /// Returns the text to send.
    pub fn reveal(&self) -> Zeroizing<String> {
        Zeroizing::new(hex::encode(self.0.as_slice()))
    }

    /// Returns the hash to store.
    pub fn hash(&self) -> TokenHash {
        TokenHash::of(&self.0)
    }
}

impl fmt::Debug for JoinSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JoinSecret(..)")
    }
}

/// Why the input is not a valid join token. The error never includes the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidJoinToken {
    /// The input does not contain exactly one dot.
    #[error("invalid join token: expected <secret>.<CA fingerprint>; copy the entire token")]
    Format,
    /// The part before the dot is not valid.
    #[error("invalid secret in the join token (before the dot): {0}; copy the entire token")]
    Secret(InvalidHex),
    /// The part after the dot is not valid.
    #[error("invalid CA fingerprint in the join token (after the dot): {0}; copy the entire token")]
    Fingerprint(InvalidHex),
}

impl InvalidJoinToken {
    /// Converts this to a user-facing error.
    pub fn user_error(&self) -> UserError {
        UserError::new(ErrorCode::JoinTokenInvalid, self.to_string())
    }
}

/// A join token: `<64-digit secret>.<64-digit CA fingerprint>`.
#[derive(Debug, Clone)]
pub struct JoinToken {
    secret: JoinSecret,
    fingerprint: Fingerprint,
}

impl JoinToken {
    /// Generates a random token for the cluster with this CA fingerprint.
    pub fn generate(fingerprint: Fingerprint) -> Result<JoinToken, RandomError> {
        Ok(JoinToken { secret: JoinSecret(random::bytes()?), fingerprint })
    }

    /// Parses a token, ignoring surrounding whitespace.
    pub fn parse(text: &str) -> Result<JoinToken, InvalidJoinToken> {
        let (secret, fingerprint) = text.trim().split_once('.').ok_or(InvalidJoinToken::Format)?;
        if fingerprint.contains('.') {
            return Err(InvalidJoinToken::Format);
        }
        let fingerprint = fingerprint.parse().map_err(InvalidJoinToken::Fingerprint)?;
        Ok(JoinToken { secret: JoinSecret::parse(secret)?, fingerprint })
    }

    /// Returns the secret part. Send it only over a connection pinned to [`JoinToken::fingerprint`].
    pub fn secret(&self) -> &JoinSecret {
        &self.secret
    }

    /// Returns the expected fingerprint of the cluster CA.
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// Returns the token text, to print once.
    pub fn reveal(&self) -> Zeroizing<String> {
        Zeroizing::new(format!("{}.{}", self.secret.reveal().as_str(), self.fingerprint))
    }
}

#[cfg(test)]
mod tests;
