//! Defines the errors for requests that concern replicated volumes.

use jaco_types::{DeploymentName, ErrorCode, ServiceName, UserError, size_text};

/// Why a request is rejected. `name` is the volume's name in commands.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicationError {
    #[error("{path} is a file, so it cannot be replicated; mount its directory instead")]
    NotADirectory { path: String },
    #[error(
        "deployment {owner} also uses volume {volume}, and a replicated volume cannot be shared between deployments; use \
         another volume name in the compose file"
    )]
    Foreign { volume: String, owner: DeploymentName },
    #[error("service {service} must fail over with volume {name}, but {obstacle}")]
    CannotFailOver { service: ServiceName, name: String, obstacle: FailoverObstacle },
    #[error(
        "cannot replicate volume {name}: a failover needs a quorum after a node is lost, which takes three voting \
         nodes, and the cluster has {voters}; add nodes first"
    )]
    TooFewVoters { name: String, voters: usize },
    #[error("cannot replicate volume {name}: it needs {needed}; {}", reasons.join("; "))]
    NoNodes { name: String, needed: &'static str, reasons: Vec<String> },
    #[error(
        "cannot replicate volume {name}: the data of its services is on {}; move it to one node with `jaco volume \
         move`, or delete the unwanted copies with `jaco volume remove`",
        hosts.join(" and ")
    )]
    SeveralCopies { name: String, hosts: Vec<String> },
    #[error(
        "cannot replicate volume {name}: the cluster has reached its limit of 256 replicated volumes; remove one, or \
         turn its replication off with `copies: 1`"
    )]
    TooMany { name: String },
    #[error(
        "volume {name} has a size of {}m and cannot be shrunk; keep that `size`, or apply `copies: 1` and then \
         replicate it again",
        size >> 20
    )]
    Shrink { name: String, size: u64 },
    #[error("cannot grow volume {name} by {}: {reason}", size_text(*bytes))]
    CannotGrow { name: String, bytes: u64, reason: String },
    #[error("cannot move volume {name} to {host}: {reason}")]
    BadDestination { name: String, host: String, reason: String },
    #[error(
        "{host} is the primary of volume {name}, and no standby can take over; wait until `jaco volume list` shows \
         it as in sync with a node that accepts replicas"
    )]
    NoStandby { name: String, host: String },
    #[error(
        "{host} stores a copy of volume {name}, and no other node can take it; add a node with DRBD, or use \
         `--force` to continue with one copy"
    )]
    NoReplacement { name: String, host: String },
    #[error(
        "without {host}, volume {name} cannot fail over, because two nodes lose their quorum if one fails; add another \
         node first, or use `--force`"
    )]
    TooFewLeft { name: String, host: String },
    #[error("volume {name} is replicated, and {host} has a current copy; to change its node, use `jaco volume move`")]
    StillAvailable { name: String, host: String },
    #[error("volume {name} is in use by {user}; delete the deployment, or apply it without the volume")]
    InUse { name: String, user: String },
    #[error(
        "{host} stores only one copy of the replicated volume {name}; to keep a single copy, apply `copies: 1`, and \
         to delete the volume, omit `--node`"
    )]
    OnlyStandby { name: String, host: String },
}

/// Why a service could not start on the standby's node.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FailoverObstacle {
    #[error("it also mounts {0}, which is not replicated; list that under `volumes` in jaco.yaml too")]
    Volume(String),
    #[error("it also stores data in {0}, which cannot be replicated; use a replicated named volume instead")]
    OtherData(String),
    #[error("it sets `reschedule`; remove that key")]
    Reschedule,
    #[error("its placement puts replicas on several nodes; remove `global` and `hosts`, or run one replica")]
    SeveralNodes,
    #[error("its `hosts` has only one node; list at least two, and set `replicas: 1`")]
    OneHost,
    #[error("its network has an `ipam` subnet, which exists on only one node; remove that subnet")]
    FixedSubnet,
}

impl From<ReplicationError> for UserError {
    fn from(error: ReplicationError) -> Self {
        let code = match error {
            ReplicationError::NotADirectory { .. } | ReplicationError::CannotFailOver { .. } => {
                ErrorCode::ValidationFailed
            }
            ReplicationError::NoStandby { .. }
            | ReplicationError::NoReplacement { .. }
            | ReplicationError::TooFewLeft { .. } => ErrorCode::DrainNoPlacement,
            ReplicationError::Foreign { .. }
            | ReplicationError::TooFewVoters { .. }
            | ReplicationError::NoNodes { .. }
            | ReplicationError::SeveralCopies { .. }
            | ReplicationError::TooMany { .. }
            | ReplicationError::Shrink { .. }
            | ReplicationError::CannotGrow { .. }
            | ReplicationError::BadDestination { .. }
            | ReplicationError::StillAvailable { .. }
            | ReplicationError::InUse { .. }
            | ReplicationError::OnlyStandby { .. } => ErrorCode::Conflict,
        };
        UserError::new(code, error.to_string())
    }
}
