//! Computes the hash that determines whether a replica needs a new container.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::ContainerSpec;

/// The first 128 bits of the SHA-256 of a container spec's canonical JSON, as 32 hexadecimal digits.
///
/// In canonical JSON, struct fields are in declaration order, maps are sorted, and defaults are omitted. A replica
/// keeps its container as long as the hash is unchanged.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SpecHash(String);

impl SpecHash {
    /// Hashes a container's settings.
    pub fn of(container: &ContainerSpec) -> Self {
        // Cannot fail: serializing to bytes fails only for maps with non-string keys, and a spec has none.
        let canonical = serde_json::to_vec(container).unwrap_or_default();
        SpecHash::digest(&canonical)
    }

    fn digest(bytes: &[u8]) -> Self {
        SpecHash(hex::encode(&Sha256::digest(bytes)[..16]))
    }

    /// Mixes in the `jaco restart` count. A count of 0 leaves the hash unchanged.
    #[must_use]
    pub(super) fn with_restarts(self, restarts: u32) -> Self {
        if restarts == 0 {
            return self;
        }
        SpecHash::digest(format!("{} restarted {restarts}", self.0).as_bytes())
    }

    /// Mixes in the replica count that the placeholder `.Replica.Peers` is expanded with.
    #[must_use]
    pub(super) fn with_templates(self, peers: u32) -> Self {
        SpecHash::digest(format!("{} peers {peers}", self.0).as_bytes())
    }

    /// Mixes in the generic resources. Different amounts may require a different node, so they trigger a rollout.
    #[must_use]
    pub(super) fn with_generic_resources(self, amounts: &crate::Amounts) -> Self {
        amounts.iter().fold(self, |hash, (name, amount)| SpecHash::digest(format!("{hash} {name} {amount}").as_bytes()))
    }

    /// Wraps a hash from a label or record. Any string is accepted, because an invalid one never equals a computed
    /// hash.
    pub fn from_text(text: impl Into<String>) -> Self {
        SpecHash(text.into())
    }

    /// Returns the hexadecimal digits.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SpecHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for SpecHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SpecHash({})", self.0)
    }
}
