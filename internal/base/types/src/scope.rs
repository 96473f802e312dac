//! Identifies a network cluster-wide, and derives its Docker network and bridge names.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::name::{DeploymentName, NetworkName};

/// Identifies one network across all nodes. Containers can reach each other only if they share a network.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NetworkScope {
    /// The deployment that the network belongs to; `None` for an external network.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deployment: Option<DeploymentName>,
    /// The network's key in the compose file, or the name of an external network.
    pub network: NetworkName,
}

impl NetworkScope {
    /// Identifies a deployment's own network.
    pub fn of(deployment: &DeploymentName, network: &NetworkName) -> Self {
        NetworkScope { deployment: Some(deployment.clone()), network: network.clone() }
    }

    /// Identifies an external network.
    pub fn external(name: &NetworkName) -> Self {
        NetworkScope { deployment: None, network: name.clone() }
    }

    /// Returns the deployment name; empty for an external network.
    pub fn owner(&self) -> &str {
        self.deployment.as_ref().map_or("", DeploymentName::as_str)
    }

    /// Returns the Docker network name: `jaco_<deployment>_<network>`, or `jaco_<deployment>__default` for the default
    /// network.
    pub fn engine_name(&self) -> String {
        match self.network.as_str() {
            "default" | "_default" => format!("jaco_{}__default", self.owner()),
            key => format!("jaco_{}_{key}", self.owner()),
        }
    }

    /// Returns the Linux bridge name: `jaco-` and 40 bits of the SHA-256 of the deployment and network, 15 characters
    /// in total.
    pub fn bridge_name(&self) -> String {
        // Neither name can contain a NUL byte, so different pairs never hash the same input.
        let hash = Sha256::digest(format!("{}\0{}", self.owner(), self.network));
        format!("jaco-{}", hex::encode(&hash[..5]))
    }
}

impl fmt::Display for NetworkScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.deployment {
            Some(deployment) => write!(f, "{deployment}/{}", self.network),
            None => write!(f, "{}", self.network),
        }
    }
}
