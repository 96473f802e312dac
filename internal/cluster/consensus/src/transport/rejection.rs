//! Defines why a node rejects another node's request.

use prost::Message;

/// The reason for a rejection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RejectionCode {
    /// A code that this version does not recognize.
    Unknown = 0,
    /// The nodes belong to different clusters, or to different incarnations of one cluster (before and after a restore
    /// or recovery).
    OtherIncarnation = 1,
    /// The request is for another node.
    OtherNode = 2,
    /// The request claims a sender other than the node that opened the connection.
    OtherSender = 3,
    /// The request cannot be decoded, or is invalid.
    Malformed = 4,
    /// The request has a newer format version.
    NewerFormat = 5,
    /// The node's store has stopped, or is stopping.
    Stopped = 6,
    /// Only the leader serves this request, and the node is not the leader.
    NotLeader = 7,
    /// The node is the leader but has lost its quorum.
    QuorumLost = 8,
    /// The node's disk is full.
    DiskFull = 9,
    /// The snapshot data does not match its checksum.
    SnapshotDamaged = 10,
    /// The node could not read or write its disk.
    Storage = 11,
    /// The sender was removed from the cluster.
    NodeRemoved = 12,
    /// The proposal's actor is not allowed to make this change.
    PermissionDenied = 13,
    /// One of the two nodes is a clone or was restored from a snapshot, and is excluded from this request.
    KeptOut = 14,
}

/// The response to a rejected request. The request had no effect.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rejection {
    /// The reason, a [`RejectionCode`].
    #[prost(enumeration = "RejectionCode", tag = "1")]
    pub code: i32,
    /// The reason, as a user-facing message.
    #[prost(string, tag = "2")]
    pub message: String,
    /// The leader, if the rejecting node knows one.
    #[prost(uint64, optional, tag = "3")]
    pub leader: Option<u64>,
}

impl Rejection {
    pub(crate) fn new(code: RejectionCode, message: impl Into<String>) -> Rejection {
        Rejection { code: code as i32, message: message.into(), leader: None }
    }
}
