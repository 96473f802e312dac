//! Defines the SHA-256 digest that identifies a blob.

use std::fmt;
use std::io::{self, Write};
use std::str::FromStr;

use jaco_fs::Hashing;

use crate::error::ImageError;

/// A blob's digest. It is formatted as `sha256:` and 64 lowercase hex digits, so it is safe in a path or URL.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Deserialize)]
#[serde(try_from = "String")]
pub struct Digest(pub(crate) [u8; 32]);

impl Digest {
    /// Returns the digest of these bytes.
    pub fn of(bytes: &[u8]) -> Self {
        let mut hashing = Hashing::new(io::sink());
        // Writing to a sink cannot fail.
        let _ = hashing.write_all(bytes);
        Digest(hashing.digest())
    }

    pub(crate) fn hex(self) -> String {
        hex::encode(self.0)
    }

    pub(crate) fn from_hex(text: &str) -> Option<Self> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes).ok()?;
        Some(Digest(bytes)).filter(|digest| digest.hex() == text)
    }
}

impl FromStr for Digest {
    type Err = ImageError;

    fn from_str(text: &str) -> Result<Self, ImageError> {
        let digest = text.strip_prefix("sha256:").and_then(Digest::from_hex);
        digest.ok_or_else(|| ImageError::Invalid(format!("{:?} is not a SHA-256 digest", format!("{text:.80}"))))
    }
}

impl TryFrom<String> for Digest {
    type Error = ImageError;

    fn try_from(text: String) -> Result<Self, ImageError> {
        text.parse()
    }
}

/// A precision truncates the digest. `{:.19}` is the form that users see.
impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("sha256:{}", self.hex()))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:.19}")
    }
}
