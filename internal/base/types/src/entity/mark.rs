//! Defines the sequence numbers that detect when a node's disk was restored from a snapshot or cloned.
//!
//! A node writes each new sequence number to its disk first, and then to the store. A crash therefore cannot leave the
//! store with a sequence number that the disk never had.

use serde::{Deserialize, Serialize};

use crate::spec::serde_help::is_default;
use crate::{Mount, NodeId, Reschedule, ServiceSpec, is_data_path};

/// Identifies a point in the history of a node's disk. The default value means that none has been written yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SequenceNumber {
    /// Increases each time the node writes a sequence number.
    pub count: u64,
    /// A random number that distinguishes two machines that continued counting from the same disk image.
    pub id: u64,
}

impl SequenceNumber {
    /// Whether a disk at this sequence number is behind `committed`, or has diverged from it. `committed` is a sequence
    /// number that the cluster recorded for the disk's node.
    pub fn lacks(self, committed: SequenceNumber) -> bool {
        committed.count > self.count || (committed.count == self.count && committed.id != self.id)
    }
}

/// A node's latest sequence number, and flags for the problems that restoring a disk snapshot has caused. The node
/// writes this record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeMark {
    /// The node.
    pub node: NodeId,
    /// The sequence number.
    pub mark: SequenceNumber,
    /// `host:port` of the machine that wrote the sequence number. Unlike the address in the node record, another
    /// machine cannot overwrite this field as a side effect.
    #[serde(default, skip_serializing_if = "is_default")]
    pub address: String,
    /// Whether the node was restored from a snapshot while it stored application data. Its stateful replicas do not
    /// start until an operator runs `jaco node accept-data`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub data_waits: bool,
    /// Whether the node applied Raft log entries that the cluster's only voter has since lost, because that voter was
    /// restored from a snapshot. The node can never replicate from that voter again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_ahead: bool,
}

impl NodeMark {
    /// Creates the record for a node that has no sequence number yet.
    pub fn initial(node: NodeId) -> Self {
        NodeMark { node, mark: SequenceNumber::default(), address: String::new(), data_waits: false, is_ahead: false }
    }

    /// Returns the message that explains why the node's stateful replicas are waiting, and how to resolve it.
    pub fn data_waits_message(hostname: &str) -> String {
        format!(
            "{hostname} was restored from a snapshot, so its data may be outdated; restore any newer backups with \
             `jaco volume restore`, then run `jaco node accept-data {hostname}`"
        )
    }

    /// Returns the message that explains why a node with [`Self::is_ahead`] is excluded from the cluster, and how to
    /// resolve it.
    pub fn excluded_message(hostname: &str) -> String {
        format!(
            "{hostname} has cluster state changes that were lost when the only voting node was restored from a \
             snapshot; to discard them, run `jaco node remove --force {hostname}` and join the node again; to keep \
             them, run `jaco cluster recover` on {hostname}"
        )
    }
}

impl ServiceSpec {
    /// Whether a replica has data on its node that must not be lost without confirmation.
    pub fn keeps_data(&self) -> bool {
        let is_system_bind = |mount: &Mount| matches!(mount, Mount::Bind { source, .. } if !is_data_path(source));
        let has_data = self.container.mounts.iter().any(|mount| mount.is_writable_state() && !is_system_bind(mount));
        has_data && self.reschedule != Reschedule::Always
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_lacks_later_sequence_numbers_and_those_of_its_clone() {
        let own = SequenceNumber { count: 5, id: 1 };
        for (count, id, lacks) in [(0, 0, false), (4, 9, false), (5, 1, false), (5, 2, true), (6, 1, true)] {
            assert_eq!(own.lacks(SequenceNumber { count, id }), lacks, "{count} {id}");
        }
    }
}
