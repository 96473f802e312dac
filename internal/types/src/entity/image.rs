//! Defines the records about images that are no part of a revision. Since feature level 7.

use serde::{Deserialize, Serialize};

use crate::{DeploymentName, ServiceName, SpecHash};

/// The image of a service whose tag could not be looked up at its apply: the one that its first pull has brought.
///
/// It stands beside the revision, because a digest in the spec would replace the containers that already run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LatePin {
    /// The deployment.
    pub deployment: DeploymentName,
    /// The service.
    pub service: ServiceName,
    /// The settings for which it holds. Containers with others look for the tag's newer image.
    pub spec_hash: SpecHash,
    /// The digest that the registry has given for the tag.
    pub digest: String,
}

impl LatePin {
    /// The key of the pin for a service with these settings.
    pub fn key_of(deployment: &DeploymentName, service: &ServiceName, spec_hash: &SpecHash) -> String {
        format!("{deployment}/{service}/{spec_hash}")
    }
}
