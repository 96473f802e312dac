//! Defines the errors for requests that need a feature that not all nodes support yet.

use jaco_types::{ErrorCode, UserError};

/// A feature that requires a higher cluster feature level.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MissingFeature {
    #[error("a node runs a version that does not support external networks; upgrade all nodes first")]
    ExternalNetworks,
    #[error("a node runs a version that does not support workers; upgrade all nodes first")]
    Workers,
    #[error("a node runs a version that does not support IPv6 for containers; upgrade all nodes first")]
    Ipv6Networks,
    #[error(
        "a node runs a version that does not support `keep_client_address` and `gw_priority`; upgrade all nodes \
         first"
    )]
    ClientAddresses,
    #[error("a node runs a version that does not support `ipam` subnets; upgrade all nodes first")]
    FixedSubnets,
    #[error(
        "a node runs a version that does not support HTTPS, wildcard domains, route options, or host ports 80 and \
         443; upgrade all nodes first"
    )]
    Https,
    #[error(
        "a node runs a version that does not support bind mounts with relative paths, secrets, volume commands, \
         placement rules or one-shot services; upgrade all nodes first"
    )]
    Projects,
    #[error(
        "a node runs a version that does not support rollout settings, jobs, autoscaling, placeholders or \
         cordoning; upgrade all nodes first"
    )]
    Rollouts,
    #[error("a node runs a version that does not support `probe` and `max_5xx`; upgrade all nodes first")]
    Probes,
    #[error("a node runs a version that does not support this command; upgrade all nodes first")]
    VolumeCopies,
    #[error("a node runs a version that would not restrict a scoped token to its deployments; upgrade all nodes first")]
    ScopedTokens,
    #[error("a node runs a version that does not support previews; upgrade all nodes first")]
    Previews,
    #[error("a node runs a version that does not support sandboxes; upgrade all nodes first")]
    Sandboxes,
    #[error("a node runs a version that does not support `jaco node reboot`; upgrade all nodes first")]
    Reboots,
    #[error("a node runs a version that does not support `volumes` in jaco.yaml; upgrade all nodes first")]
    Replication,
    #[error("a node runs a version that does not support `reading: compose-up`; upgrade all nodes first")]
    ComposeUp,
    #[error("a node runs a version that does not support `auto_update`; upgrade all nodes first")]
    AutoUpdate,
    /// Only a warning.
    #[error(
        "`restart` in `depends_on` of {} has no effect yet; upgrade all nodes and apply again",
        services.join(", ")
    )]
    DependentRestarts { services: Vec<String> },
}

impl From<MissingFeature> for UserError {
    fn from(error: MissingFeature) -> Self {
        UserError::new(ErrorCode::VersionIncompatible, error.to_string())
    }
}
