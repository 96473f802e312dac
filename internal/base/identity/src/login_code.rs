//! Generates and parses the code of a dashboard login link. It is short enough to type on a phone.

use zeroize::Zeroizing;

use crate::random::{self, RandomError};
use crate::token::TokenHash;

/// Crockford's base 32, which has no letters that look like digits.
const ALPHABET: &[u8; 32] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
/// 80 bits.
const LENGTH: usize = 16;

/// A secret that logs one browser in.
pub struct LoginCode(Zeroizing<String>);

impl LoginCode {
    /// Generates a random code.
    pub fn generate() -> Result<LoginCode, RandomError> {
        let bytes = random::bytes::<LENGTH>()?;
        let letters = bytes.iter().map(|byte| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()]));
        Ok(LoginCode(Zeroizing::new(letters.collect())))
    }

    /// Parses a code, tolerating common typing variations. Returns `None` if it is invalid.
    pub fn parse(text: &str) -> Option<LoginCode> {
        let letters = text.chars().filter(|letter| *letter != '-' && !letter.is_whitespace());
        let letters = letters.map(|letter| match letter.to_ascii_uppercase() {
            'O' => '0',
            'I' | 'L' => '1',
            other => other,
        });
        let code = Zeroizing::new(String::from_iter(letters));
        (code.len() == LENGTH && code.bytes().all(|byte| ALPHABET.contains(&byte))).then_some(LoginCode(code))
    }

    /// Returns the code for display, in groups of four characters.
    pub fn reveal(&self) -> String {
        Vec::from_iter(self.0.as_bytes().chunks(4).map(String::from_utf8_lossy)).join("-")
    }

    /// Returns the hash to store.
    pub fn hash(&self) -> TokenHash {
        TokenHash::of_text(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_read_however_it_was_typed() {
        let code = LoginCode::generate().unwrap();
        assert_eq!(LoginCode::parse(&code.reveal()).unwrap().hash(), code.hash());
        assert_ne!(LoginCode::generate().unwrap().hash(), code.hash());
        assert_eq!(LoginCode::parse(" abcd efgh oOil-2345\n").unwrap().reveal(), "ABCD-EFGH-0011-2345");
        for wrong in ["", "ABCD-EFGH-0011-234", "ABCD-EFGH-0011-234U", "ABCD-EFGH-0011-23ü"] {
            assert!(LoginCode::parse(wrong).is_none(), "{wrong}");
        }
    }
}
