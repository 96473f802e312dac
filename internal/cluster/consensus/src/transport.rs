//! Defines how nodes exchange requests and responses, independently of openraft and of the network.
//!
//! Requests and responses use our own message types ([`PeerRequest`], [`PeerResponse`]), each with a format version and
//! the cluster's incarnation ID, which changes with every restore or recovery. A [`Transport`] carries the messages
//! without interpreting them. The receiving node passes them to [`PeerService`], which
//! [`ReplicatedStore`](crate::ReplicatedStore) implements. On the network, they are sent as encoded bytes, in unary
//! calls and in streams.

mod check;
mod message;
mod peer_transport;
mod proposal;
mod rejection;

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::Stream;
use jaco_state::BoxFuture;
use jaco_types::NodeId;

pub(crate) use check::{CheckReply, CheckRequest, EncodedSequenceNumber, Evidence, MachineInfo, SelfCheckHeader};
pub(crate) use message::{
    AppendReply, AppendRequest, ChunkReply, Flushed, MissingLog, OtherVote, PeerCall, PeerReply, ReadIndex,
    ReadIndexReply, SnapshotChunk, SnapshotId, TransferOutcome, TransferReply, TransferRequest, VoteReply, VoteRequest,
    append_reply,
};
pub use message::{MessageError, PEER_FORMAT, PeerRequest, PeerResponse};
pub use peer_transport::PeerTransport;
pub(crate) use proposal::{
    Committed, FailedCheck, ProposalOutcome, ProposalReply, ProposalRequest, ProposalsReply, ProposalsRequest,
};
pub use rejection::{Rejection, RejectionCode};

/// A stream that can move between threads.
pub type BoxStream<T> = Pin<Box<dyn Stream<Item = T> + Send + 'static>>;

/// A node to which requests are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftTarget {
    /// The node that is expected at the address.
    pub node_id: NodeId,
    /// The node's `host:port` address in the Raft membership.
    pub address: String,
}

/// Why a request to another node failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// No connection could be established, so the node has definitely not received the request.
    #[error("the node is unreachable: {reason}")]
    Unreachable {
        /// What failed.
        reason: String,
    },
    /// The node rejected the request.
    #[error("the node rejected the request: {}", .0.message)]
    Rejected(Rejection),
    /// The request timed out or the connection broke. The node may have executed the request.
    #[error("timed out waiting for a response")]
    TimedOut,
}

/// Sends messages to other nodes.
///
/// Both futures may be dropped at any time, and the request may still have been executed. If it is unknown whether a
/// request was delivered, an implementation returns [`TransportError::TimedOut`], never
/// [`TransportError::Unreachable`].
pub trait Transport: Send + Sync + 'static {
    /// Sends one request and returns its response. The caller stops waiting after `timeout`, and so should the
    /// implementation.
    fn call(
        &self,
        target: RaftTarget,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerResponse, TransportError>>;

    /// Sends a stream of requests and returns the responses in order. The stream ends with the requests, on the first
    /// error, or when the responses are dropped. Several requests may be in flight. The caller enforces the response
    /// timeout.
    fn stream(
        &self,
        target: RaftTarget,
        requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<Result<PeerResponse, TransportError>>, TransportError>>;
}

/// The transport of a node without peers: every request fails.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoPeers;

fn no_peers_error() -> TransportError {
    TransportError::Unreachable { reason: "this node has no peers".to_owned() }
}

impl Transport for NoPeers {
    fn call(
        &self,
        _target: RaftTarget,
        _request: PeerRequest,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<PeerResponse, TransportError>> {
        Box::pin(std::future::ready(Err(no_peers_error())))
    }

    fn stream(
        &self,
        _target: RaftTarget,
        _requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<Result<PeerResponse, TransportError>>, TransportError>> {
        Box::pin(std::future::ready(Err(no_peers_error())))
    }
}

/// Handles incoming requests from other nodes.
///
/// `from` is the node in the connection's certificate. A request that claims another sender is rejected.
pub trait PeerService: Send + Sync + 'static {
    /// Handles one request. The response to a request that cannot be served is a [`Rejection`].
    fn receive(&self, from: NodeId, request: PeerRequest) -> BoxFuture<'static, PeerResponse>;

    /// Handles a stream of requests in order: either a leader's entries or forwarded proposals, as determined by the
    /// first request. The first rejection ends the stream.
    fn receive_stream(&self, from: NodeId, requests: BoxStream<PeerRequest>) -> BoxStream<PeerResponse>;

    /// [`PeerService::receive`] on encoded messages.
    fn receive_encoded(&self, from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes>;

    /// [`PeerService::receive_stream`] on encoded messages.
    fn receive_stream_encoded(&self, from: NodeId, requests: BoxStream<Bytes>) -> BoxStream<Bytes>;
}

#[cfg(test)]
mod tests;
