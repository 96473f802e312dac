//! Defines the errors for requests that need a feature that not all nodes support yet.

use jaco_types::{ErrorCode, UserError};

/// A feature that requires a higher cluster feature level.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MissingFeature {
    #[error("a node runs a version without external networks: upgrade every node first")]
    ExternalNetworks,
    #[error("a node runs a version without `keep_client_address` and `gw_priority`: upgrade every node first")]
    ClientAddresses,
    #[error("a node runs a version without `ipam` subnets: upgrade every node first")]
    FixedSubnets,
    #[error(
        "a node runs a version without HTTPS, wildcards, the options of routes, and the host ports 80 and 443: upgrade \
         every node first"
    )]
    Https,
    #[error(
        "a node runs a version without project files, secrets, volume commands, placement rules and services that end: \
         upgrade every node first"
    )]
    Projects,
    #[error(
        "a node runs a version without rollout settings, jobs, autoscaling, placeholders and cordons: upgrade every \
         node first"
    )]
    Rollouts,
    #[error("a node runs a version without `probe` and `max_5xx`: upgrade every node first")]
    Probes,
    #[error("a node does not know this command: upgrade every node first")]
    VolumeCopies,
    #[error("a node runs a version that would not keep a token within its deployments: upgrade every node first")]
    LimitedTokens,
    #[error("a node runs a version without previews: upgrade every node first")]
    Previews,
    #[error("a node runs a version without sandboxes: upgrade every node first")]
    Sandboxes,
    /// Only a warning.
    #[error(
        "`restart` in `depends_on` of {} has no effect yet: upgrade every node, and apply again",
        services.join(", ")
    )]
    DependentRestarts { services: Vec<String> },
}

impl From<MissingFeature> for UserError {
    fn from(error: MissingFeature) -> Self {
        UserError::new(ErrorCode::VersionIncompatible, error.to_string())
    }
}
