//! Defines the protobuf messages that the Raft log and snapshots store. Never reuse or change a field number.
//!
//! On disk, the log is a sequence of records, split across files called segments.

use bytes::Bytes;

/// Identifies an entry by its index and the term in which it was proposed. A term has at most one leader, so the
/// leader's node ID (the retired field 2) is not needed.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LogId {
    /// Term of the leader that proposed it.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The position in the log, starting at 0.
    #[prost(uint64, tag = "3")]
    pub index: u64,
}

/// This node's vote.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Vote {
    /// The term of the vote.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The node that received the vote.
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    /// Whether a quorum cast the same vote, so that the node is the leader of this term.
    #[prost(bool, tag = "3")]
    pub committed: bool,
}

/// A set of voters.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct VoterSet {
    /// The voters' node IDs, sorted.
    #[prost(uint64, repeated, tag = "1")]
    pub node_ids: Vec<u64>,
}

/// A voter or learner.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Member {
    /// The node ID.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The `host:port` address at which other nodes reach it. May be empty in a single-node cluster.
    #[prost(string, tag = "2")]
    pub address: String,
}

/// The Raft membership.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Membership {
    /// One voter set, or two during a voter change (joint consensus).
    #[prost(message, repeated, tag = "1")]
    pub voter_sets: Vec<VoterSet>,
    /// All voters and learners, sorted by node ID.
    #[prost(message, repeated, tag = "2")]
    pub members: Vec<Member>,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum Payload {
    /// No content. A new leader's first entry is blank.
    #[prost(bool, tag = "2")]
    Blank(bool),
    /// A state machine command, which is opaque to the log.
    #[prost(bytes = "bytes", tag = "3")]
    Command(Bytes),
    /// A membership change.
    #[prost(message, tag = "4")]
    Membership(Membership),
}

/// One entry of the log.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LogEntry {
    /// The entry ID.
    #[prost(message, required, tag = "1")]
    pub id: LogId,
    /// The content, or `None` if this version does not recognize its kind.
    #[prost(oneof = "Payload", tags = "2, 3, 4")]
    pub payload: Option<Payload>,
}

impl LogEntry {
    /// Returns the approximate size of the entry in bytes, in memory and on disk.
    pub(crate) fn approximate_size(&self) -> u64 {
        let body = match &self.payload {
            Some(Payload::Command(command)) => command.len(),
            Some(Payload::Membership(membership)) => prost::Message::encoded_len(membership),
            Some(Payload::Blank(_)) | None => 0,
        };
        body as u64 + RECORD_OVERHEAD
    }
}

/// An upper bound on the bytes that the frame, entry ID and padding add to a command.
pub(crate) const RECORD_OVERHEAD: u64 = 96;

/// The state carried over from older segments, so that they can be deleted. It is the first record of every segment
/// except the very first.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Heading {
    #[prost(message, optional, tag = "1")]
    pub vote: Option<Vote>,
    #[prost(message, optional, tag = "2")]
    pub committed: Option<LogId>,
    /// The newest entry that has been removed from the start of the log.
    #[prost(message, optional, tag = "3")]
    pub purged: Option<LogId>,
    /// The newest entry when the segment was started.
    #[prost(message, optional, tag = "4")]
    pub last: Option<LogId>,
}

/// Removes the entries after a position.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Truncate {
    #[prost(message, optional, tag = "1")]
    pub after: Option<LogId>,
}

/// A committed index.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Committed {
    #[prost(message, optional, tag = "1")]
    pub id: Option<LogId>,
}

/// A record of the file log.
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(crate) enum RecordKind {
    #[prost(message, tag = "1")]
    Entry(LogEntry),
    #[prost(message, tag = "2")]
    Vote(Vote),
    #[prost(message, tag = "3")]
    Committed(Committed),
    #[prost(message, tag = "4")]
    Truncate(Truncate),
    #[prost(message, tag = "5")]
    Purge(LogId),
    #[prost(message, tag = "6")]
    Heading(Heading),
    /// Marks the end of the segment. The log continues in the next one.
    #[prost(bool, tag = "7")]
    Seal(bool),
    /// An empty record, written only for the durable offset (how much of the segment is known to be on disk) in its
    /// frame header.
    #[prost(bool, tag = "8")]
    Marker(bool),
}

/// A record of the file log, as stored.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Record {
    #[prost(oneof = "RecordKind", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    pub kind: Option<RecordKind>,
}

impl From<RecordKind> for Record {
    fn from(kind: RecordKind) -> Self {
        Record { kind: Some(kind) }
    }
}
