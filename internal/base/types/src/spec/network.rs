//! Defines the networks and named volumes of a deployment.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

use super::ipv6::Ipv6Range;
use super::serde_help::is_default;
use crate::name::NetworkName;

/// One network of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkSpec {
    /// Whether the network is isolated from everything outside it.
    #[serde(skip_serializing_if = "is_default")]
    pub internal: bool,
    /// The name of the external network that this key refers to.
    #[serde(skip_serializing_if = "is_default")]
    pub external: Option<NetworkName>,
    /// The `name` of a network that is not external. Since feature level 8.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The static subnet from `ipam`. Such a network exists on only one node.
    #[serde(skip_serializing_if = "is_default")]
    pub fixed: Option<FixedSubnet>,
    /// The IPv6 range, if the network sets `enable_ipv6`. Since feature level 8.
    #[serde(skip_serializing_if = "is_default")]
    pub ipv6: Option<Ipv6Range>,
    /// The user's labels.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
}

impl NetworkSpec {
    /// Gives up the static subnets, which only one deployment can have. Returns whether there were any.
    pub fn remove_fixed_subnets(&mut self) -> bool {
        self.ipv6 = self.ipv6.map(|_| Ipv6Range::DEFAULT);
        self.fixed.take().is_some()
    }
}

/// A network's static addresses from the compose file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedSubnet {
    /// Range.
    pub subnet: Ipv4Net,
    /// The bridge's address.
    pub gateway: Ipv4Addr,
    /// The part of the range for containers without a static address.
    pub ip_range: Ipv4Net,
}

/// One named volume of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeSpec {
    /// The Docker volume name, if the manifest sets `name:` or the volume is external. If `None`, the name is derived
    /// from the deployment.
    #[serde(skip_serializing_if = "is_default")]
    pub literal_name: Option<String>,
    /// Whether the volume must exist already; it is then never created.
    #[serde(skip_serializing_if = "is_default")]
    pub external: bool,
    /// Options for the `local` driver. They may contain a password.
    #[serde(skip_serializing_if = "is_default")]
    pub driver_opts: BTreeMap<String, crate::secret::SecretText>,
    /// The host path that these options bind-mount.
    #[serde(skip_serializing_if = "is_default")]
    pub bound_path: Option<String>,
    /// Set if the volume replaces a writable bind mount of a project directory, such as `./data`.
    #[serde(skip_serializing_if = "is_default")]
    pub project: Option<super::ProjectVolume>,
    /// The user's labels.
    #[serde(skip_serializing_if = "is_default")]
    pub labels: BTreeMap<String, String>,
}
