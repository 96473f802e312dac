//! Defines the records for joins, drains, removed nodes, and exclusive replicas (replicas that must never run on two
//! nodes at once).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::name::{Hostname, NodeId, ReplicaId};
use crate::spec::serde_help::{is_default, nanos};

/// A token that allows one node to join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// SHA-256 of the token's secret, lower-case hex.
    pub hash: String,
    /// The identity that issued it.
    pub issued_by: String,
    /// Cluster time, milliseconds since the Unix epoch.
    pub issued_at_ms: u64,
    /// Cluster time at which the token expires.
    pub expires_at_ms: u64,
    /// The node that used the token. Until the token expires, a retry from this node receives the same response,
    /// because the first may have been lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub used_by: Option<Joiner>,
    /// The role of the node that joins. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub role: crate::NodeRole,
}

/// The node that used a join token. Only this node may use it again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joiner {
    /// SHA-256 of the node's public key, lower-case hex.
    pub public_key: String,
    /// The node ID.
    pub node: NodeId,
    /// The PEM certificate that was issued at the join.
    pub certificate: String,
}

/// The record of a removed node. It makes other nodes reject the node's certificate with `node_removed`.
///
/// A tombstone is never deleted, so it is kept small: at most half a kilobyte. A node that was offline during its
/// removal may return at any time, and stops its containers only when it receives `node_removed`. Without the
/// tombstone, that node would be treated as newly joined, and its ID could be reused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The node ID, which is never reused.
    pub node: NodeId,
    /// The node's last hostname.
    pub hostname: Hostname,
    /// SHA-256 hashes of the node's public keys, lower-case hex.
    pub public_keys: Vec<String>,
    /// Cluster time of the removal, milliseconds since the Unix epoch.
    pub removed_at_ms: u64,
}

/// A node drain or removal that an operator requested. The leader performs it, and the next leader resumes it after an
/// election.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeOperation {
    /// The node.
    pub node: NodeId,
    /// Whether the operation drains the node or removes it.
    pub kind: NodeOperationKind,
    /// `--force`: whether to also reschedule stateful replicas, and not wait for a dead node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub force: bool,
    /// The identity that requested it.
    pub requested_by: String,
    /// Cluster time of the request, milliseconds since the Unix epoch.
    pub requested_at_ms: u64,
    /// The replicas that were on the node at the time of the request, and have not been migrated or dropped yet.
    #[serde(default, skip_serializing_if = "is_default")]
    pub replicas: Vec<ReplicaId>,
    /// The replicas that were rescheduled to another node.
    #[serde(default, skip_serializing_if = "is_default")]
    pub migrated: Vec<MigratedReplica>,
    /// The replicas that were removed without being rescheduled.
    #[serde(default, skip_serializing_if = "is_default")]
    pub dropped: Vec<ReplicaId>,
    /// Whether the operation timed out. A node that was being removed then stays in the cluster until an operator
    /// retries.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timed_out: bool,
    /// Whether this drain prepares a reboot. The node is about to go down and come back, so stateful and completed
    /// replicas stay on it, even with `reschedule: always`. Since feature level 8.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_reboot: bool,
}

/// A replica that was rescheduled during a node drain or removal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MigratedReplica {
    /// The replica.
    pub replica: ReplicaId,
    /// The source node.
    pub from: Hostname,
    /// The destination node.
    pub to: Hostname,
}

impl ExclusiveSlot {
    /// The `owner` of a slot after `jaco restore` or `jaco cluster recover`. It stands for an unknown node of the old
    /// cluster. That node may run the replica indefinitely, so the slot is released only when an operator confirms that
    /// the old nodes are off (`--old-nodes-are-off`).
    pub const OLD_INCARNATION: NodeId = NodeId(0);

    /// The stop grace period of a container that sets none: Docker's default.
    const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(10);

    /// Returns the fencing timeout for an exclusive container with this stop grace period: how soon the container must
    /// be gone after its node's lease expires. The lease is the time-limited permission, which the leader renews, to
    /// run exclusive replicas. The cluster-wide fencing timeout applies instead if it is shorter.
    ///
    /// The result is rounded up to whole seconds, because Docker counts in seconds, and is at least one second, because
    /// a kill also takes time.
    pub fn time_to_stop(grace: Option<Duration>) -> Duration {
        let seconds = grace.unwrap_or(Self::DEFAULT_GRACE_PERIOD).as_nanos().div_ceil(1_000_000_000).max(1);
        Duration::from_secs(u64::try_from(seconds).unwrap_or(u64::MAX))
    }
}

/// The operation that an operator requested for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeOperationKind {
    /// Reschedule the node's replicas, and schedule no new ones on it.
    Drain,
    /// Reschedule the node's replicas, and remove it from the cluster.
    Remove,
}

impl NodeOperationKind {
    /// Returns the name used in messages.
    pub fn as_str(self) -> &'static str {
        match self {
            NodeOperationKind::Drain => "drain",
            NodeOperationKind::Remove => "remove",
        }
    }
}

/// A lock that records which node may run an exclusive replica.
///
/// Another node may take over the slot in two cases. Either the owner confirms that the container is gone, or the
/// owner's [fencing timeout](Self::time_to_stop) has passed. By then, the owner's guard (a watchdog process) has
/// stopped the container. The slot of a deleted replica is also kept until one of these conditions is met.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExclusiveSlot {
    /// The replica.
    pub replica: ReplicaId,
    /// The node that may run it.
    pub owner: NodeId,
    /// A fencing token that increases with each new owner. The container receives it in the `JACO_EPOCH` environment
    /// variable.
    pub epoch: u64,
    /// The longest [`ExclusiveSlot::time_to_stop`] of the containers that the owner may run. `None` if unknown, in
    /// which case the cluster-wide fencing timeout applies.
    #[serde(default, skip_serializing_if = "is_default", with = "nanos")]
    pub stop_within: Option<Duration>,
    /// Whether the owner has reported that it no longer runs any container of the replica.
    #[serde(default, skip_serializing_if = "is_default")]
    pub released: bool,
}
