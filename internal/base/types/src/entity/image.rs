//! Defines the image records that are stored outside revisions: pushed images, and digests pinned after the apply.
//! Since feature level 7.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    DeploymentLimit, DeploymentName, EncryptedValues, Permissions, RegistryCredential, Requester, Role, ServiceName,
    SpecHash, repository_and_tag,
};

/// The pinned digest for a service whose tag could not be resolved at apply time. The first pull determines the digest.
///
/// It is stored outside the revision, because adding a digest would change the spec hash, and so replace the running
/// containers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatePin {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The service.
    pub service: ServiceName,
    /// The spec that the pinned digest applies to. Containers with a different spec resolve the tag again.
    pub spec_hash: SpecHash,
    /// The digest that the registry returned for the tag.
    pub digest: String,
}

impl EncryptedValues for LatePin {}

impl LatePin {
    /// Returns the record key for a service with this spec.
    pub fn key_of(deployment: &DeploymentName, service: &ServiceName, spec_hash: &SpecHash) -> String {
        format!("{deployment}/{service}/{spec_hash}")
    }
}

/// The image that an identity last uploaded under a tag with `jaco push`.
///
/// Each identity has its own record, which stores the identity's permissions at push time. A push therefore cannot
/// inject code into a service that the identity could not have applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PushedImage {
    /// The tag, as the user typed it.
    pub image: String,
    /// The manifest digest.
    pub digest: String,
    /// The image's architectures.
    pub architectures: BTreeSet<String>,
    /// The identity that pushed the image.
    pub identity: String,
    /// The identity's role.
    pub role: Role,
    /// Whether the identity could apply privileged services.
    pub allows_privileged: bool,
    /// The deployments that the identity was scoped to.
    pub deployments: DeploymentLimit,
    /// Milliseconds since the Unix epoch.
    pub pushed_at_ms: u64,
}

impl EncryptedValues for PushedImage {}

impl PushedImage {
    /// How long a pushed image is kept if no apply uses it.
    pub const UNUSED_TTL_MS: u64 = 24 * 3600 * 1000;

    /// Returns the key prefix for a tag. Equivalent spellings of a tag have the same prefix.
    pub fn prefix_of(image: &str) -> String {
        format!("{}:{} ", RegistryCredential::repository_of(image).unwrap_or_default(), repository_and_tag(image).1)
    }

    /// Returns the identity, with the permissions that it had at push time.
    pub fn pusher(&self) -> Requester {
        let permissions = Permissions { role: self.role, allows_privileged: self.allows_privileged };
        Requester { identity: self.identity.clone(), permissions, deployments: self.deployments.clone() }
    }

    /// Whether an identity that is restricted to these deployments may see and remove the image.
    pub fn is_within(&self, limit: &DeploymentLimit) -> bool {
        limit.includes(&self.deployments)
    }
}
