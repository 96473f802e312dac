//! Computes the IDs by which sticky cookies identify routes and upstreams.

use sha2::{Digest, Sha256};

/// Returns a hash of `text` that is identical on every node.
pub(crate) fn short_hash(text: &str) -> u64 {
    Sha256::digest(text).first_chunk().copied().map_or(0, u64::from_be_bytes)
}
