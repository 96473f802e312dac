//! Defines the errors for creating, removing and using networks.

use ipnet::Ipv4Net;
use jaco_types::{DeploymentName, ErrorCode, Hostname, NetworkName, Scope, ServiceName, UserError};

/// Why a network cannot be created, removed or used by a deployment.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NetworkError {
    #[error("the network name {0:?} must start with a letter or digit")]
    BadFirstCharacter(NetworkName),
    #[error("the network {0:?} exists already")]
    Exists(NetworkName),
    #[error("a cluster has at most {limit} external networks; remove one with `jaco network remove`")]
    TooMany { limit: usize },
    #[error("there is no external network {0:?}; `jaco network list` shows those there are")]
    NotFound(NetworkName),
    #[error(
        "there is no external network {0:?}; an admin creates it with `jaco network create {0}`, and every deployment \
         that shares it declares it with `external: true`: the own networks of a deployment cannot be joined"
    )]
    NotCreated(NetworkName),
    #[error(
        "deployment {user:?} uses the network {network:?}; take it out of that compose file, or delete the deployment"
    )]
    InUse { network: NetworkName, user: DeploymentName },
    #[error("service {0:?} has an `ipv4_address` and more than one replica; remove the address, or set `replicas: 1`")]
    AddressForSeveral(ServiceName),
    #[error("a deployment has at most {limit} network aliases; remove some")]
    TooManyAliases { limit: usize },
    #[error("the network {scope} would get the bridge {bridge}, which another network has; rename it")]
    BridgeTaken { scope: Scope, bridge: String },
    #[error("the subnet {subnet} overlaps {range}, {owner}; choose another one, or remove `ipam`")]
    Overlap { network: NetworkName, subnet: Ipv4Net, range: Ipv4Net, owner: RangeOwner },
    #[error("service {service:?} is global, but network {network:?} has an `ipam` subnet and so exists on one node")]
    GlobalInFixedSubnet { service: ServiceName, network: NetworkName },
    #[error(
        "network {network:?} has an `ipam` subnet and so exists on one node, but its services are on {}; pin them to \
         one host, or remove `ipam`",
        hosts.join(", ")
    )]
    FixedSubnetOnSeveralHosts { network: NetworkName, hosts: Vec<String> },
}

/// What an address range is used for.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RangeOwner {
    #[error("the cluster's ipam_pool")]
    Pool,
    #[error("the cluster's mesh_cidr")]
    Mesh,
    #[error("a network of deployment {0:?}")]
    Deployment(DeploymentName),
    #[error("a network of host {0}")]
    Host(Hostname),
}

impl From<NetworkError> for UserError {
    fn from(error: NetworkError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            NetworkError::BadFirstCharacter(_) | NetworkError::GlobalInFixedSubnet { .. } => {
                coded(ErrorCode::ValidationFailed)
            }
            NetworkError::Exists(network) => coded(ErrorCode::NameConflict).with("network", network),
            NetworkError::TooMany { .. } => coded(ErrorCode::RequestTooLarge),
            NetworkError::NotFound(network) | NetworkError::NotCreated(network) => {
                coded(ErrorCode::UnknownNetwork).with("network", network)
            }
            NetworkError::InUse { network, user } => {
                coded(ErrorCode::NameConflict).with("network", network).with("owner", user)
            }
            NetworkError::AddressForSeveral(service) => coded(ErrorCode::ValidationFailed).with("service", service),
            NetworkError::TooManyAliases { limit } => {
                coded(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "aliases")
            }
            NetworkError::BridgeTaken { scope, .. } => coded(ErrorCode::NameConflict).with("network", &scope.network),
            NetworkError::Overlap { network, subnet, .. } => {
                coded(ErrorCode::NameConflict).with("subnet", subnet).with("network", network)
            }
            NetworkError::FixedSubnetOnSeveralHosts { network, .. } => {
                coded(ErrorCode::ValidationFailed).with("network", network)
            }
        }
    }
}
