//! Defines the errors for initializing a cluster and for joining, changing and removing nodes.

use std::fmt;

use jaco_types::{ErrorCode, Hostname, UserError};

/// Why a cluster cannot be initialized, a join token cannot be issued, or a node cannot join.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("this node already belongs to cluster {name:?}; nothing was changed")]
    AlreadyInitialized { name: String, cluster_id: String },
    #[error("a cluster name must be at most {max_bytes} bytes long and must not contain control characters")]
    BadClusterName { max_bytes: usize },
    #[error("a join token's lifetime must be greater than zero and at most 7 days (168h)")]
    BadLifetime,
    #[error("unknown join token; issue one with `jaco node issue-join-token`")]
    UnknownToken,
    #[error("the join token has expired; issue a new one with `jaco node issue-join-token`")]
    ExpiredToken,
    #[error("the join token was already used by another node; issue a new one with `jaco node issue-join-token`")]
    UsedToken,
    #[error(
        "the cluster already has a node named {0}; set a different `hostname` in this node's jacod.yaml, or first \
         remove the other node with `jaco node remove {0}`"
    )]
    AlreadyMember(Hostname),
}

impl From<JoinError> for UserError {
    fn from(error: JoinError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            JoinError::AlreadyInitialized { cluster_id, .. } => {
                with_code(ErrorCode::ClusterAlreadyInitialized).with("cluster_id", cluster_id)
            }
            JoinError::BadClusterName { .. } => with_code(ErrorCode::ValidationFailed).with("field", "name"),
            JoinError::BadLifetime => with_code(ErrorCode::ValidationFailed).with("field", "ttl"),
            JoinError::UnknownToken => with_code(ErrorCode::JoinTokenInvalid),
            JoinError::ExpiredToken => with_code(ErrorCode::JoinTokenExpired),
            JoinError::UsedToken => with_code(ErrorCode::JoinTokenConsumed),
            JoinError::AlreadyMember(hostname) => with_code(ErrorCode::NodeAlreadyMember).with("hostname", hostname),
        }
    }
}

/// Why a node command is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    #[error("node {0} not found; run `jaco node list` to list nodes")]
    NotFound(Hostname),
    #[error(
        "a node can have at most {max} labels, and each label name and value must \
             consist of 1 to {max_bytes} letters, digits, `.`, `_`, `-` or `/`"
    )]
    BadLabels { max: usize, max_bytes: usize },
    #[error(
        "cannot remove {0}: it is the last node of the cluster; to shut down the cluster, stop jacod and move its \
         data directory aside"
    )]
    LastNode(Hostname),
    #[error("{0} is the last manager of the cluster; first promote another node with `jaco node promote`")]
    LastManager(Hostname),
    #[error(
        "cannot demote {0}: replicated volumes need three managers to fail over; first promote another node with \
         `jaco node promote`"
    )]
    TooFewManagers(Hostname),
    #[error(
        "cannot demote {0}: it stores the backup repository; first run `jaco backup init` with a repository elsewhere"
    )]
    HostsRepository(Hostname),
    #[error("{0} is a manager, and managers always serve the ingress; to make it a worker, run `jaco node demote {0}`")]
    ManagerServesIngress(Hostname),
    #[error("{0} is being removed; it can join again after the removal completes")]
    BeingRemoved(Hostname),
    #[error("cannot drain {hostname}: {unmovable}")]
    CannotDrain { hostname: Hostname, unmovable: UnmovableReplicas },
    #[error(
        "these stopped services have data on {hostname}: {services}; copy the data first, or run `jaco node remove \
         --force`, after which they wait until the data is restored or abandoned"
    )]
    HasStoppedData { hostname: Hostname, services: String },
}

/// The replicas that cannot leave a node. Each string is a list of ids, which may be truncated or empty.
#[derive(Debug)]
pub(crate) struct UnmovableReplicas {
    pub(crate) all: String,
    /// The replicas that could not be rescheduled even if their data were abandoned.
    pub(crate) without_node: String,
    pub(crate) with_data: String,
    /// Whether the node is responsive, so that its volumes can be moved.
    pub(crate) is_alive: bool,
}

impl fmt::Display for UnmovableReplicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UnmovableReplicas { without_node, with_data, .. } = self;
        let mut reasons = Vec::new();
        if !without_node.is_empty() {
            reasons.push(format!("no other node is eligible for {without_node}: add a node, or change the placement"));
        }
        if !with_data.is_empty() {
            let move_advice = if self.is_alive { "move the data with `jaco volume move`, or " } else { "" };
            reasons.push(format!(
                "data or `reschedule: never` prevents rescheduling {with_data}: {move_advice}set `reschedule: \
                 always` to let a replica start elsewhere without its data; after `jaco node remove --force`, a \
                 replica waits for its named volumes"
            ));
        }
        f.write_str(&reasons.join("; "))
    }
}

impl From<NodeError> for UserError {
    fn from(error: NodeError) -> Self {
        let with_code = |code| UserError::new(code, error.to_string());
        match &error {
            NodeError::NotFound(hostname) => with_code(ErrorCode::NodeNotFound).with("hostname", hostname),
            NodeError::BadLabels { .. } => with_code(ErrorCode::ValidationFailed),
            NodeError::LastNode(hostname)
            | NodeError::LastManager(hostname)
            | NodeError::TooFewManagers(hostname)
            | NodeError::HostsRepository(hostname)
            | NodeError::ManagerServesIngress(hostname)
            | NodeError::BeingRemoved(hostname) => with_code(ErrorCode::Conflict).with("hostname", hostname),
            NodeError::CannotDrain { hostname, unmovable } => {
                with_code(ErrorCode::DrainNoPlacement).with("hostname", hostname).with("replicas", &unmovable.all)
            }
            NodeError::HasStoppedData { hostname, services } => {
                with_code(ErrorCode::DrainNoPlacement).with("hostname", hostname).with("services", services)
            }
        }
    }
}
