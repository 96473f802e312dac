//! Defines the errors for creating, removing and using networks.

use ipnet::Ipv4Net;
use jaco_types::{DeploymentName, ErrorCode, Hostname, NetworkName, NetworkScope, ServiceName, UserError};

/// Why a network cannot be created, removed or used by a deployment.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NetworkError {
    #[error("network name {0:?} must start with a letter or digit")]
    BadFirstCharacter(NetworkName),
    #[error("network {0:?} already exists")]
    Exists(NetworkName),
    #[error("a cluster can have at most {limit} external networks; remove one with `jaco network remove`")]
    TooMany { limit: usize },
    #[error("external network {0:?} not found; run `jaco network list` to list external networks")]
    NotFound(NetworkName),
    #[error("external network {0:?} not found; an admin must create it with `jaco network create {0}`")]
    NotCreated(NetworkName),
    #[error(
        "network {network:?} is private to deployment {owner:?}; to share it, run `jaco network create {network}`, and \
         apply both deployments"
    )]
    NotShared { network: NetworkName, owner: DeploymentName },
    #[error(
        "network {network:?} is in use by deployment {user:?}; remove it from that deployment's compose file, or \
         delete the deployment"
    )]
    InUse { network: NetworkName, user: DeploymentName },
    #[error(
        "service {0:?} has a static address and has more than one replica; remove the address, or set `replicas: 1`"
    )]
    StaticAddressWithReplicas(ServiceName),
    #[error("a deployment can have at most {limit} network aliases; remove some of them")]
    TooManyAliases { limit: usize },
    #[error(
        "network {scope} would use the bridge name {bridge}, which another network already uses; rename the network"
    )]
    BridgeTaken { scope: NetworkScope, bridge: String },
    #[error("subnet {subnet} overlaps {range}, {owner}; {}", owner.advice())]
    Overlap { network: NetworkName, subnet: Ipv4Net, range: Ipv4Net, owner: RangeOwner },
    #[error(
        "service {service:?} is global, but network {network:?} has an `ipam` subnet and therefore exists on only \
         one node; pin the service to one host, or remove `ipam`"
    )]
    GlobalInFixedSubnet { service: ServiceName, network: NetworkName },
    #[error(
        "network {network:?} has an `ipam` subnet and therefore exists on only one node, but its services are on \
         {}; pin them to one host, or remove `ipam`",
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
    #[error("a network on host {0}")]
    Host(Hostname),
}

impl RangeOwner {
    fn advice(&self) -> &'static str {
        match self {
            RangeOwner::Pool | RangeOwner::Mesh | RangeOwner::Deployment(_) => {
                "choose a different subnet, or remove `ipam`"
            }
            RangeOwner::Host(_) => {
                "if Docker Compose created it for this project, stop the project and run `docker network rm`; \
                 otherwise, choose a different subnet, or remove `ipam`"
            }
        }
    }
}

impl From<NetworkError> for UserError {
    fn from(error: NetworkError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            NetworkError::BadFirstCharacter(_) | NetworkError::GlobalInFixedSubnet { .. } => {
                with_code(ErrorCode::ValidationFailed)
            }
            NetworkError::Exists(network) => with_code(ErrorCode::NameConflict).with("network", network),
            NetworkError::TooMany { .. } => with_code(ErrorCode::RequestTooLarge),
            NetworkError::NotFound(network)
            | NetworkError::NotCreated(network)
            | NetworkError::NotShared { network, .. } => with_code(ErrorCode::UnknownNetwork).with("network", network),
            NetworkError::InUse { network, user } => {
                with_code(ErrorCode::NameConflict).with("network", network).with("owner", user)
            }
            NetworkError::StaticAddressWithReplicas(service) => {
                with_code(ErrorCode::ValidationFailed).with("service", service)
            }
            NetworkError::TooManyAliases { limit } => {
                with_code(ErrorCode::RequestTooLarge).with("limit", limit).with("unit", "aliases")
            }
            NetworkError::BridgeTaken { scope, .. } => {
                with_code(ErrorCode::NameConflict).with("network", &scope.network)
            }
            NetworkError::Overlap { network, subnet, .. } => {
                with_code(ErrorCode::NameConflict).with("subnet", subnet).with("network", network)
            }
            NetworkError::FixedSubnetOnSeveralHosts { network, .. } => {
                with_code(ErrorCode::ValidationFailed).with("network", network)
            }
        }
    }
}
