//! Defines and encodes the messages between nodes. Never reuse or change a field number, because nodes may run
//! different versions.
//!
//! Layout in both directions: magic (`JPRQ` or `JPRS`), format version (u16), incarnation ID (u64), then the protobuf
//! message. Integers are little-endian. There is no checksum, because the connection protects the bytes.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use jaco_state::{Command, Stamp};
use jaco_types::NodeId;
use prost::Message;

use super::check::{CheckReply, CheckRequest, SelfCheckHeader};
use super::proposal::{ProposalOutcome, ProposalReply, ProposalRequest, ProposalsReply, ProposalsRequest};
use super::rejection::Rejection;
use crate::log::{LogEntry, LogId, Membership, Vote};

const REQUEST_MAGIC: &[u8; 4] = b"JPRQ";
const RESPONSE_MAGIC: &[u8; 4] = b"JPRS";
/// The message format version that this code sends, and the only one that it reads. In version 1, an entry ID contained
/// the leader's node ID.
pub const PEER_FORMAT: u16 = 2;
const PREFIX_BYTES: usize = 4 + 2 + 8;

/// Why a message from another node could not be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The bytes do not start with a peer message header.
    #[error("the data is not a node-to-node message")]
    NotAMessage,
    /// The message has another format version.
    #[error(
        "the message has format version {found}, but this jacod supports only version {PEER_FORMAT}; run the same \
         jacod version on all nodes"
    )]
    OtherFormat {
        /// The message's format version.
        found: u16,
    },
    /// The message is corrupt, or has a type that this version does not support.
    #[error("cannot decode the message: {reason}")]
    Malformed {
        /// What is wrong with the message.
        reason: String,
    },
}

/// Entries for a follower. Without entries it is a heartbeat.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct AppendRequest {
    #[prost(message, required, tag = "1")]
    pub vote: Vote,
    /// The entry before the first one.
    #[prost(message, optional, tag = "2")]
    pub previous: Option<LogId>,
    #[prost(message, repeated, tag = "3")]
    pub entries: Vec<LogEntry>,
    /// The leader's committed entry.
    #[prost(message, optional, tag = "4")]
    pub committed: Option<LogId>,
}

/// A candidate's vote request, or its query whether it would receive the vote (pre-vote).
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct VoteRequest {
    #[prost(message, required, tag = "1")]
    pub vote: Vote,
    #[prost(message, optional, tag = "2")]
    pub last: Option<LogId>,
    /// Whether the leader requested this election, in which case the leader's lease does not block votes.
    #[prost(bool, tag = "3")]
    pub transfer: bool,
}

/// A leader's request that another voter take over.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct TransferRequest {
    #[prost(message, required, tag = "1")]
    pub from: Vote,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    /// The last entry that the next leader must hold.
    #[prost(message, optional, tag = "3")]
    pub last: Option<LogId>,
}

/// Identifies a snapshot's exact bytes.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SnapshotId {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The size in bytes.
    #[prost(uint64, tag = "3")]
    pub total: u64,
    /// CRC-32 of all its bytes.
    #[prost(uint32, tag = "4")]
    pub crc: u32,
}

/// A snapshot chunk of at most 1 MiB. An empty chunk queries how much the receiver has.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SnapshotChunk {
    #[prost(message, required, tag = "1")]
    pub vote: Vote,
    #[prost(message, required, tag = "2")]
    pub id: SnapshotId,
    #[prost(message, optional, tag = "3")]
    pub last: Option<LogId>,
    #[prost(message, optional, tag = "4")]
    pub membership_id: Option<LogId>,
    #[prost(message, optional, tag = "5")]
    pub membership: Option<Membership>,
    /// Offset of the first byte in the snapshot.
    #[prost(uint64, tag = "6")]
    pub offset: u64,
    #[prost(bytes = "bytes", tag = "7")]
    pub bytes: Bytes,
    /// CRC-32 of these bytes.
    #[prost(uint32, tag = "8")]
    pub crc: u32,
}

/// Queries the leader for the log index that a view must reach to contain every acknowledged change.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct ReadIndex {}

/// The content of a request.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum PeerCall {
    #[prost(message, tag = "4")]
    Append(AppendRequest),
    #[prost(message, tag = "5")]
    Vote(VoteRequest),
    #[prost(message, tag = "6")]
    PreVote(VoteRequest),
    #[prost(message, tag = "7")]
    Transfer(TransferRequest),
    #[prost(message, tag = "8")]
    Snapshot(SnapshotChunk),
    #[prost(message, tag = "9")]
    Propose(ProposalRequest),
    #[prost(message, tag = "10")]
    ReadIndex(ReadIndex),
    #[prost(message, tag = "11")]
    Proposals(ProposalsRequest),
    #[prost(message, tag = "13")]
    Check(CheckRequest),
}

#[derive(Clone, PartialEq, Message)]
struct RequestBody {
    #[prost(uint64, tag = "1")]
    from: u64,
    #[prost(uint64, tag = "2")]
    to: u64,
    #[prost(string, tag = "12")]
    address: String,
    #[prost(message, optional, tag = "14")]
    preface: Option<SelfCheckHeader>,
    #[prost(oneof = "PeerCall", tags = "4, 5, 6, 7, 8, 9, 10, 11, 13")]
    call: Option<PeerCall>,
}

/// A request from one node to another.
#[derive(Debug, Clone, PartialEq)]
pub struct PeerRequest {
    /// The sender's incarnation ID.
    pub incarnation: u64,
    /// The sender.
    pub from: NodeId,
    /// The intended receiver.
    pub to: NodeId,
    /// The sender's address in a vote request, otherwise empty. It lets nodes find a voter that moved while they were
    /// offline.
    pub address: String,
    pub(crate) header: Option<SelfCheckHeader>,
    pub(crate) call: PeerCall,
}

impl PeerRequest {
    /// Builds a request in which `from` forwards a transaction to `to`. If `to` is no longer the leader, it forwards
    /// the transaction once more.
    pub fn propose(incarnation: u64, from: NodeId, to: NodeId, command: &Command) -> PeerRequest {
        let entry = command.encode_entry(Stamp { incarnation, time_ms: 0 });
        let call = PeerCall::Propose(ProposalRequest { entry, hops: 1 });
        PeerRequest { incarnation, from, to, address: String::new(), header: None, call }
    }

    /// Returns the request type, for metrics and tests.
    pub fn kind(&self) -> &'static str {
        match self.call {
            PeerCall::Append(_) => "append",
            PeerCall::Vote(_) => "vote",
            PeerCall::PreVote(_) => "pre_vote",
            PeerCall::Transfer(_) => "transfer",
            PeerCall::Snapshot(_) => "snapshot",
            PeerCall::Propose(_) => "propose",
            PeerCall::ReadIndex(_) => "read_index",
            PeerCall::Proposals(_) => "proposals",
            PeerCall::Check(_) => "check",
        }
    }

    /// Encodes the request for the wire. The result is at most about 1.2 MiB.
    pub fn encode(&self) -> Bytes {
        let (address, call) = (self.address.clone(), Some(self.call.clone()));
        let body = RequestBody { from: self.from.0, to: self.to.0, address, preface: self.header.clone(), call };
        encode(REQUEST_MAGIC, self.incarnation, &body)
    }

    /// Decodes a request from the wire.
    ///
    /// # Errors
    /// The bytes are not a request, are corrupt, or have another format version.
    pub fn decode(bytes: Bytes) -> Result<PeerRequest, MessageError> {
        let (incarnation, body) = decode::<RequestBody>(REQUEST_MAGIC, bytes)?;
        let call = body.call.ok_or_else(|| unsupported_type_error("request"))?;
        let from = NodeId(body.from);
        let to = NodeId(body.to);
        Ok(PeerRequest { incarnation, from, to, address: body.address, header: body.preface, call })
    }
}

/// The follower has synced its log to disk up to this entry.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Flushed {
    #[prost(message, optional, tag = "1")]
    pub upto: Option<LogId>,
}

pub(crate) mod append_reply {
    //! Defines the variants of [`AppendReply`](super::AppendReply).
    use super::{Flushed, LogId, Vote};

    #[derive(Clone, Copy, PartialEq, prost::Oneof)]
    pub(crate) enum Outcome {
        #[prost(message, tag = "1")]
        Flushed(Flushed),
        /// The follower's log lacks the entry that precedes the request's first entry.
        #[prost(message, tag = "2")]
        Conflict(LogId),
        /// The follower has seen a higher vote.
        #[prost(message, tag = "3")]
        HigherVote(Vote),
    }
}

/// The response to an [`AppendRequest`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct AppendReply {
    #[prost(oneof = "append_reply::Outcome", tags = "1, 2, 3")]
    pub outcome: Option<append_reply::Outcome>,
}

/// The response to a [`VoteRequest`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct VoteReply {
    #[prost(message, required, tag = "1")]
    pub vote: Vote,
    #[prost(bool, tag = "2")]
    pub granted: bool,
    #[prost(message, optional, tag = "3")]
    pub last: Option<LogId>,
}

/// The voter has voted for another node since.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct OtherVote {
    #[prost(message, required, tag = "1")]
    pub actual: Vote,
}

/// The follower has not replicated the leader's whole log yet.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct MissingLog {
    #[prost(message, optional, tag = "1")]
    pub actual: Option<LogId>,
}

/// The outcome of a leadership transfer.
#[derive(Clone, Copy, PartialEq, prost::Oneof)]
pub(crate) enum TransferOutcome {
    #[prost(bool, tag = "1")]
    Accepted(bool),
    #[prost(message, tag = "2")]
    OtherVote(OtherVote),
    #[prost(message, tag = "3")]
    MissingLog(MissingLog),
}

/// The response to a [`TransferRequest`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct TransferReply {
    #[prost(oneof = "TransferOutcome", tags = "1, 2, 3")]
    pub outcome: Option<TransferOutcome>,
}

/// The response to a [`SnapshotChunk`].
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct ChunkReply {
    /// Number of bytes of this snapshot that have arrived. The sender continues from there.
    #[prost(uint64, tag = "1")]
    pub have: u64,
    /// The receiver's vote, set once the complete snapshot has been handed to Raft.
    #[prost(message, optional, tag = "2")]
    pub installed: Option<Vote>,
}

/// The response to a [`ReadIndex`] request. A view that has reached this index contains every change that was
/// acknowledged before the request.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct ReadIndexReply {
    #[prost(uint64, tag = "1")]
    pub index: u64,
}

/// The content of a response.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum PeerReply {
    #[prost(message, tag = "3")]
    Refused(Rejection),
    #[prost(message, tag = "4")]
    Append(AppendReply),
    #[prost(message, tag = "5")]
    Vote(VoteReply),
    #[prost(message, tag = "6")]
    Transfer(TransferReply),
    #[prost(message, tag = "7")]
    Snapshot(ChunkReply),
    #[prost(message, tag = "8")]
    Propose(ProposalReply),
    #[prost(message, tag = "9")]
    ReadIndex(ReadIndexReply),
    #[prost(message, tag = "10")]
    Proposals(ProposalsReply),
    #[prost(message, tag = "12")]
    Check(CheckReply),
}

#[derive(Clone, PartialEq, Message)]
struct ResponseBody {
    #[prost(uint64, tag = "1")]
    from: u64,
    #[prost(uint64, tag = "11")]
    now_ms: u64,
    #[prost(oneof = "PeerReply", tags = "3, 4, 5, 6, 7, 8, 9, 10, 12")]
    answer: Option<PeerReply>,
}

/// A response from one node to another.
#[derive(Debug, Clone, PartialEq)]
pub struct PeerResponse {
    /// The responding node's incarnation ID.
    pub incarnation: u64,
    /// The responding node.
    pub from: NodeId,
    /// That node's wall clock time, in milliseconds since the Unix epoch. 0 in responses from older versions.
    pub now_ms: u64,
    pub(crate) reply: PeerReply,
}

impl PeerResponse {
    /// Encodes the response for the wire.
    pub fn encode(&self) -> Bytes {
        let body = ResponseBody { from: self.from.0, now_ms: self.now_ms, answer: Some(self.reply.clone()) };
        encode(RESPONSE_MAGIC, self.incarnation, &body)
    }

    /// Decodes a response from the wire.
    ///
    /// # Errors
    /// The bytes are not a response, are corrupt, or have another format version.
    pub fn decode(bytes: Bytes) -> Result<PeerResponse, MessageError> {
        let (incarnation, body) = decode::<ResponseBody>(RESPONSE_MAGIC, bytes)?;
        let reply = body.answer.ok_or_else(|| unsupported_type_error("response"))?;
        Ok(PeerResponse { incarnation, from: NodeId(body.from), now_ms: body.now_ms, reply })
    }

    /// Returns the log index of the proposed transaction. Returns `None` if it was not committed, if its outcome is
    /// unknown, and for responses to other requests.
    pub fn committed(&self) -> Option<u64> {
        match &self.reply {
            PeerReply::Propose(ProposalReply { outcome: Some(ProposalOutcome::Committed(committed)) }) => {
                Some(committed.index)
            }
            PeerReply::Propose(_)
            | PeerReply::Refused(_)
            | PeerReply::Append(_)
            | PeerReply::Vote(_)
            | PeerReply::Transfer(_)
            | PeerReply::Snapshot(_)
            | PeerReply::ReadIndex(_)
            | PeerReply::Check(_)
            | PeerReply::Proposals(_) => None,
        }
    }

    /// Returns the rejection, if the request was rejected.
    pub fn rejection(&self) -> Option<&Rejection> {
        match &self.reply {
            PeerReply::Refused(rejection) => Some(rejection),
            PeerReply::Append(_)
            | PeerReply::Vote(_)
            | PeerReply::Transfer(_)
            | PeerReply::Snapshot(_)
            | PeerReply::Propose(_)
            | PeerReply::ReadIndex(_)
            | PeerReply::Check(_)
            | PeerReply::Proposals(_) => None,
        }
    }
}

fn unsupported_type_error(what: &str) -> MessageError {
    MessageError::Malformed { reason: format!("this version does not support the {what} type") }
}

fn encode(magic: &[u8; 4], incarnation: u64, body: &impl Message) -> Bytes {
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + body.encoded_len());
    bytes.put_slice(magic);
    bytes.put_u16_le(PEER_FORMAT);
    bytes.put_u64_le(incarnation);
    // The buffer grows as needed, so `encode_raw` can skip the capacity check of `encode`.
    body.encode_raw(&mut bytes);
    bytes.freeze()
}

fn decode<M: Message + Default>(magic: &[u8; 4], mut bytes: Bytes) -> Result<(u64, M), MessageError> {
    if bytes.len() < PREFIX_BYTES || !bytes.starts_with(magic) {
        return Err(MessageError::NotAMessage);
    }
    bytes.advance(magic.len());
    match bytes.get_u16_le() {
        PEER_FORMAT => {}
        0 => return Err(MessageError::Malformed { reason: "invalid format version 0".to_owned() }),
        found => return Err(MessageError::OtherFormat { found }),
    }
    let incarnation = bytes.get_u64_le();
    let body = M::decode(bytes).map_err(|error| MessageError::Malformed { reason: error.to_string() })?;
    Ok((incarnation, body))
}
