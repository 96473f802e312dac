//! Parses hex-encoded keys, hashes and fingerprints.

use zeroize::Zeroizing;

/// The input is not the expected number of hex digits. The error never includes the input, which may be a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidHex {
    /// The length is wrong.
    #[error("expected {expected} hexadecimal digits, got {found} characters")]
    Length {
        /// The expected number of digits.
        expected: usize,
        /// The actual number of characters.
        found: usize,
    },
    /// A character is not a hex digit.
    #[error("character {position} is not a hexadecimal digit")]
    Digit {
        /// The character's 1-based position.
        position: usize,
    },
}

/// Parses exactly `N` bytes, ignoring case. The bytes are zeroized on drop, since they may be a secret.
pub(crate) fn parse<const N: usize>(text: &str) -> Result<Zeroizing<[u8; N]>, InvalidHex> {
    if let Some(position) = text.chars().position(|c| !c.is_ascii_hexdigit()) {
        return Err(InvalidHex::Digit { position: position + 1 });
    }
    if text.len() != N * 2 {
        return Err(InvalidHex::Length { expected: N * 2, found: text.len() });
    }
    let mut bytes = Zeroizing::new([0; N]);
    // Cannot fail: the digits and their number were just checked.
    hex::decode_to_slice(text, bytes.as_mut_slice()).map_err(|_| InvalidHex::Digit { position: 1 })?;
    Ok(bytes)
}
