//! Defines the messages with which a node detects that it is a clone or was restored from a snapshot. Never reuse or
//! change a field number.

use jaco_types::SequenceNumber;
use prost::Message;

use crate::log::{LogId, Membership};

/// A [`SequenceNumber`] in a message or a file. A node writes this counter to its disk and then to the cluster state,
/// so a disk that lacks the committed number was restored from a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct EncodedSequenceNumber {
    #[prost(uint64, tag = "1")]
    pub count: u64,
    #[prost(uint64, tag = "2")]
    pub id: u64,
}

impl From<SequenceNumber> for EncodedSequenceNumber {
    fn from(SequenceNumber { count, id }: SequenceNumber) -> Self {
        EncodedSequenceNumber { count, id }
    }
}

impl From<EncodedSequenceNumber> for SequenceNumber {
    fn from(EncodedSequenceNumber { count, id }: EncodedSequenceNumber) -> Self {
        SequenceNumber { count, id }
    }
}

/// One node's record of what another node's disk has contained.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Evidence {
    /// The other node's sequence number in this node's view.
    #[prost(message, required, tag = "1")]
    pub mark: EncodedSequenceNumber,
    /// The last entry that the other node acknowledged while this node was the leader of the entry's term.
    #[prost(message, optional, tag = "2")]
    pub acknowledged: Option<LogId>,
}

/// A machine's description of itself.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MachineInfo {
    /// The `host:port` address at which other nodes reach it.
    #[prost(string, tag = "1")]
    pub address: String,
    /// The sequence number on its disk.
    #[prost(message, required, tag = "2")]
    pub mark: EncodedSequenceNumber,
    /// Whether the machine has detected that it was restored from a snapshot, and has not caught up yet.
    #[prost(bool, tag = "3")]
    pub is_put_back: bool,
    /// Whether the machine has detected that it is a clone.
    #[prost(bool, tag = "4")]
    pub is_copy: bool,
}

/// Accompanies every request in a cluster with sequence numbers, so that two nodes compare their evidence before any
/// vote or entry passes between them.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct SelfCheckHeader {
    #[prost(message, required, tag = "1")]
    pub sender: MachineInfo,
    /// The evidence about the receiver.
    #[prost(message, required, tag = "2")]
    pub evidence: Evidence,
}

/// Requests the receiver's evidence about the sender. The [`SelfCheckHeader`] describes the sender.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct CheckRequest {
    /// Whether this is a probe, which only identifies the responding machine. The receiver then queries no other
    /// machine.
    #[prost(bool, tag = "1")]
    pub is_probe: bool,
}

/// The response to a [`CheckRequest`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CheckReply {
    #[prost(message, required, tag = "1")]
    pub machine: MachineInfo,
    /// The evidence about the requesting node.
    #[prost(message, required, tag = "2")]
    pub evidence: Evidence,
    /// The address of another machine that responds as the requesting node, or empty if there is none.
    #[prost(string, tag = "3")]
    pub original: String,
    /// Whether the responding node is a leader with a quorum, in which case no other node has newer evidence.
    #[prost(bool, tag = "4")]
    pub leads: bool,
    /// The term of the responding node's vote.
    #[prost(uint64, tag = "5")]
    pub term: u64,
    /// The end of the responding node's log.
    #[prost(message, required, tag = "6")]
    pub last: LogId,
    /// The newest membership in the responding node's log.
    #[prost(message, required, tag = "7")]
    pub membership: Membership,
    /// The last entry that the responding node has applied. Set only if the requesting node is the only voter, which
    /// must have every committed entry on its disk.
    #[prost(message, optional, tag = "8")]
    pub applied: Option<LogId>,
}
