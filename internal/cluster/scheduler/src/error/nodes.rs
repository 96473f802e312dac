//! Defines the errors for initializing a cluster and for joining, changing and removing nodes.

use std::fmt;

use jaco_types::{ErrorCode, Hostname, UserError};

/// Why a cluster cannot be initialized, a join token cannot be issued, or a node cannot join.
#[derive(Debug, thiserror::Error)]
pub(crate) enum JoinError {
    #[error("this node already belongs to cluster {name:?}; nothing was changed")]
    AlreadyFounded { name: String, cluster_id: String },
    #[error("a cluster's name has at most {most_bytes} bytes and no control characters")]
    BadClusterName { most_bytes: usize },
    #[error("a join token lives for more than nothing and at most 7 days (168h)")]
    BadLifetime,
    #[error("this join token is not known; issue one with `jaco node issue-join-token`")]
    UnknownToken,
    #[error("this join token has expired; issue another one with `jaco node issue-join-token`")]
    ExpiredToken,
    #[error("this join token was used by another node; issue another one with `jaco node issue-join-token`")]
    UsedToken,
    #[error(
        "a member is named {0} already: give this node another `hostname` in jacod.yaml, or remove the other one first \
         with `jaco node remove {0}`"
    )]
    AlreadyMember(Hostname),
}

impl From<JoinError> for UserError {
    fn from(error: JoinError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            JoinError::AlreadyFounded { cluster_id, .. } => {
                coded(ErrorCode::ClusterAlreadyInitialized).with("cluster_id", cluster_id)
            }
            JoinError::BadClusterName { .. } => coded(ErrorCode::ValidationFailed).with("field", "name"),
            JoinError::BadLifetime => coded(ErrorCode::ValidationFailed).with("field", "ttl"),
            JoinError::UnknownToken => coded(ErrorCode::JoinTokenInvalid),
            JoinError::ExpiredToken => coded(ErrorCode::JoinTokenExpired),
            JoinError::UsedToken => coded(ErrorCode::JoinTokenConsumed),
            JoinError::AlreadyMember(hostname) => coded(ErrorCode::NodeAlreadyMember).with("hostname", hostname),
        }
    }
}

/// Why a node command is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NodeError {
    #[error("there is no node {0}; `jaco node list` shows those there are")]
    NotFound(Hostname),
    #[error(
        "a node has at most {most} labels, whose names and values have 1 to {most_bytes} letters, digits, `.`, `_`, \
         `-` and `/`"
    )]
    BadLabels { most: usize, most_bytes: usize },
    #[error(
        "{0} is the last member: a cluster cannot lose it; to end the cluster, stop jacod and move its data directory \
         away"
    )]
    LastMember(Hostname),
    #[error("{0} is being removed; once it is gone it can join again")]
    BeingRemoved(Hostname),
    #[error("{hostname} cannot be emptied: {stranded}")]
    CannotBeEmptied { hostname: Hostname, stranded: Stranded },
    #[error(
        "these services are stopped, and their data is on {hostname}: {services}. Copy it first; or accept with `jaco \
         node remove --force` that they wait until it is restored or given up"
    )]
    HasStoppedData { hostname: Hostname, services: String },
}

/// The replicas that cannot leave a node. Each string is a list of ids, which may be truncated or empty.
#[derive(Debug)]
pub(crate) struct Stranded {
    pub(crate) all: String,
    /// The replicas that could not be rescheduled even if their data were abandoned.
    pub(crate) without_node: String,
    pub(crate) with_data: String,
    /// Whether the node is responsive, so that its volumes can be moved.
    pub(crate) is_alive: bool,
}

impl fmt::Display for Stranded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stranded { without_node, with_data, .. } = self;
        let mut reasons = Vec::new();
        if !without_node.is_empty() {
            reasons.push(format!("no other node can take {without_node}: add a node, or change the placement"));
        }
        if !with_data.is_empty() {
            let bring = if self.is_alive { "`jaco volume move` brings data along; " } else { "" };
            reasons.push(format!(
                "data or `reschedule: never` keeps {with_data} there. {bring}`reschedule: always` lets a replica start \
                 elsewhere without its data; after `jaco node remove --force` it waits for its named volumes"
            ));
        }
        f.write_str(&reasons.join("; "))
    }
}

impl From<NodeError> for UserError {
    fn from(error: NodeError) -> Self {
        let coded = |code| UserError::new(code, error.to_string());
        match &error {
            NodeError::NotFound(hostname) => coded(ErrorCode::NodeNotFound).with("hostname", hostname),
            NodeError::BadLabels { .. } => coded(ErrorCode::ValidationFailed),
            NodeError::LastMember(hostname) | NodeError::BeingRemoved(hostname) => {
                coded(ErrorCode::Conflict).with("hostname", hostname)
            }
            NodeError::CannotBeEmptied { hostname, stranded } => {
                coded(ErrorCode::DrainNoPlacement).with("hostname", hostname).with("replicas", &stranded.all)
            }
            NodeError::HasStoppedData { hostname, services } => {
                coded(ErrorCode::DrainNoPlacement).with("hostname", hostname).with("services", services)
            }
        }
    }
}
