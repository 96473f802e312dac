//! Defines the record that admits a worker to a volume move or restore.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::name::{DeploymentName, NodeId};

/// A move or restore that involves a worker. Its nodes receive the records that they need for it, although the
/// destination has no replica yet. Since feature level 8.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeTransfer {
    /// The node that receives the data.
    pub destination: NodeId,
    /// The node that a move takes the data from, or `None` for a restore.
    pub source: Option<NodeId>,
    /// The Docker volume names.
    pub volumes: BTreeSet<String>,
    /// The deployments that own the volumes.
    pub deployments: BTreeSet<DeploymentName>,
    /// The operator who started it.
    pub identity: String,
    /// Cluster time of the start, milliseconds since the Unix epoch.
    pub started_at_ms: u64,
}

impl VolumeTransfer {
    /// Whether the node is the source or the destination.
    pub fn involves(&self, node: NodeId) -> bool {
        self.destination == node || self.source == Some(node)
    }
}
