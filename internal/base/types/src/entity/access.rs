//! Defines the records for operator tokens, the cluster CA, and the data keys that encrypt secrets in the cluster
//! state.

mod stored_token;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use self::stored_token::StoredToken;
use crate::DeploymentLimit;
use crate::name::OperatorName;
use crate::role::{Permissions, Requester, Role};
use crate::spec::serde_help::is_default;

/// An operator identity, with its bearer token and client certificates.
///
/// A revoked token is kept for at least 30 days, or until its name is reissued, so that it still appears in listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "StoredToken", into = "StoredToken")]
pub struct Token {
    /// Name of the identity.
    pub identity: OperatorName,
    /// SHA-256 of the token, lower-case hex. The token itself is shown once and never stored.
    pub hash: String,
    /// Role of the identity.
    pub role: Role,
    /// Whether the identity may apply privileged services (`jaco token issue --allow-privileged`).
    pub allows_privileged: bool,
    /// The deployments that the identity is restricted to (`jaco token issue --deployment`). Since feature level 7.
    pub deployments: DeploymentLimit,
    /// Cluster time, milliseconds since the Unix epoch.
    pub issued_at_ms: u64,
    /// Cluster time of the revocation; `None` while the token is active.
    pub revoked_at_ms: Option<u64>,
    /// When a temporary token, such as that of an SSO login, stops working. Since feature level 8. Its name has a
    /// colon, so an older node cannot parse the record and ignore the expiry.
    pub expires_at_ms: Option<u64>,
    /// SHA-256 hashes of the public keys of this identity's client certificates, lower-case hex. Certificates with
    /// other keys are rejected.
    pub certificate_keys: BTreeSet<String>,
}

impl Token {
    /// Returns whether this is a temporary token that has expired.
    pub fn has_expired(&self, now_ms: u64) -> bool {
        self.expires_at_ms.is_some_and(|expires_at_ms| expires_at_ms <= now_ms)
    }

    /// Returns the identity's permissions. They apply only while the token is active.
    pub fn permissions(&self) -> Permissions {
        Permissions { role: self.role, allows_privileged: self.allows_privileged }
    }

    /// Returns the identity as the requester of a change. Valid only while the token is active.
    pub fn requester(&self) -> Requester {
        Requester {
            identity: self.identity.to_string(),
            permissions: self.permissions(),
            deployments: self.deployments.clone(),
        }
    }
}

/// A value that is encrypted with the cluster's data key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedValue {
    /// The epoch (sequence number) of the data key that encrypted the value.
    pub epoch: u64,
    /// The format, nonce and ciphertext as written by `jaco_identity`, base64-encoded.
    pub bytes: String,
}

/// The cluster CA. During a rotation, it also holds the next or the previous CA.
///
/// A rotation has two phases. First, every node adds the `next` CA to its trusted roots. Then that CA starts signing,
/// and the old one, now `previous`, remains trusted until every node has a certificate from the new one. Since feature
/// level 2.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Authority {
    /// The PEM certificate of the signing CA.
    pub certificate: String,
    /// The encrypted PEM private key.
    pub key: EncryptedValue,
    /// The CA that will start signing once every node trusts it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub next: Option<NextAuthority>,
    /// The PEM certificate of the previous CA, which is still trusted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub previous: Option<String>,
    /// Whether the rotation proceeds without unavailable nodes. Those nodes must then rejoin.
    #[serde(default, skip_serializing_if = "is_default")]
    pub drop_old: bool,
}

/// A CA that does not sign yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NextAuthority {
    /// The PEM certificate.
    pub certificate: String,
    /// The encrypted PEM private key.
    pub key: EncryptedValue,
}

impl Authority {
    /// Creates a CA record with no rotation in progress.
    pub fn only(certificate: String, key: EncryptedValue) -> Authority {
        Authority { certificate, key, next: None, previous: None, drop_old: false }
    }

    /// Returns the PEM certificates of all CAs that nodes must trust.
    pub fn trusted(&self) -> impl Iterator<Item = &str> {
        let next = self.next.iter().map(|next| next.certificate.as_str());
        std::iter::once(self.certificate.as_str()).chain(next).chain(self.previous.as_deref())
    }

    /// Whether a rotation is in progress.
    pub fn is_rotating(&self) -> bool {
        self.next.is_some() || self.previous.is_some()
    }
}

/// A data key of the cluster. It is stored only as encrypted copies: one for each node, and one for the recovery key.
///
/// The key with the highest epoch encrypts new values. Older keys are kept until no value is encrypted with them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataKey {
    /// The key's sequence number, starting at 1.
    pub epoch: u64,
    /// Each node's base64-encoded copy, by node ID.
    pub copies: BTreeMap<String, String>,
    /// The base64-encoded copy for the recovery key.
    pub recovery: String,
}

impl DataKey {
    /// Returns the record key for an epoch. Record keys sort in epoch order.
    pub fn key_of(epoch: u64) -> String {
        format!("{epoch:020}")
    }
}

/// The public half of the recovery key, which `jaco cluster init` prints and a restore requires. It lets the cluster
/// encrypt a recovery copy of each new data key without the private half.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryRecipient {
    /// X25519 public key, lower-case hex.
    pub public_key: String,
    /// The [IDs](Self::id) of the keys that it has replaced, oldest first. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub previous_ids: Vec<String>,
}

impl RecoveryRecipient {
    /// Creates the record of a cluster's first recovery key.
    pub fn new(public_key: impl std::fmt::Display) -> Self {
        RecoveryRecipient { public_key: public_key.to_string(), previous_ids: Vec::new() }
    }

    /// Returns the ID by which backups and messages name the key. It is a stored format, and no secret.
    pub fn id(&self) -> String {
        self.public_key.chars().take(16).collect()
    }
}
