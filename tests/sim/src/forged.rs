//! Forges what the sabotage modes need: responses from nodes that never received the request, and a store without term
//! checks.

use bytes::{BufMut, Bytes, BytesMut};
use jaco_consensus::{LogEntry, LogId, PeerRequest, Vote};
use jaco_state::{BoxFuture, Check, Commit, ProposeError, Store, Transaction};
use jaco_testkit::{SeededStore, StoreWrapper};
use jaco_types::NodeId;
use prost::Message;

/// Length of the magic, format version and incarnation that precede the body.
const PREFIX: usize = 4 + 2 + 8;

/// The parts of a request that are needed to build its response. The field numbers match the real messages.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, optional, tag = "4")]
    append: Option<Append>,
    #[prost(message, optional, tag = "5")]
    vote: Option<Candidacy>,
    #[prost(message, optional, tag = "6")]
    pre_vote: Option<Candidacy>,
}

#[derive(Clone, PartialEq, Message)]
struct Candidacy {
    #[prost(message, optional, tag = "1")]
    vote: Option<Vote>,
    #[prost(message, optional, tag = "2")]
    last: Option<LogId>,
}

#[derive(Clone, PartialEq, Message)]
struct Append {
    #[prost(message, optional, tag = "2")]
    previous: Option<LogId>,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<LogEntry>,
}

#[derive(Clone, PartialEq, Message)]
struct Response {
    #[prost(uint64, tag = "1")]
    from: u64,
    #[prost(message, optional, tag = "4")]
    append: Option<AppendResponse>,
    #[prost(message, optional, tag = "5")]
    vote: Option<Granted>,
}

#[derive(Clone, PartialEq, Message)]
struct Granted {
    #[prost(message, optional, tag = "1")]
    vote: Option<Vote>,
    #[prost(bool, tag = "2")]
    granted: bool,
    #[prost(message, optional, tag = "3")]
    last: Option<LogId>,
}

#[derive(Clone, PartialEq, Message)]
struct AppendResponse {
    #[prost(message, optional, tag = "1")]
    flushed: Option<Flushed>,
}

#[derive(Clone, PartialEq, Message)]
struct Flushed {
    #[prost(message, optional, tag = "1")]
    upto: Option<LogId>,
}

/// Forges a response in which a node claims to have all these entries on disk. Returns `None` for other requests.
pub(crate) fn all_written(node: NodeId, request: &PeerRequest) -> Option<Bytes> {
    let request = request.encode();
    let append = Request::decode(request.get(PREFIX..)?).ok()?.append?;
    let upto = append.entries.last().map(|entry| entry.id).or(append.previous);
    let append = Some(AppendResponse { flushed: Some(Flushed { upto }) });
    response(&request, &Response { from: node.0, append, vote: None })
}

/// Forges a response in which a node grants its vote. Returns `None` for other requests.
pub(crate) fn vote_granted(node: NodeId, request: &PeerRequest) -> Option<Bytes> {
    let request = request.encode();
    let read = Request::decode(request.get(PREFIX..)?).ok()?;
    let Candidacy { vote, last } = read.vote.or(read.pre_vote)?;
    response(&request, &Response { from: node.0, append: None, vote: Some(Granted { vote, granted: true, last }) })
}

fn response(request: &Bytes, response: &Response) -> Option<Bytes> {
    let mut bytes = BytesMut::new();
    bytes.put_slice(b"JPRS");
    bytes.put_slice(request.get(4..PREFIX)?);
    bytes.put_slice(&response.encode_to_vec());
    Some(bytes.freeze())
}

/// A store that strips the term check from its proposals.
pub(crate) struct WithoutTerms(pub(crate) SeededStore);

impl StoreWrapper for WithoutTerms {
    fn inner(&self) -> &dyn Store {
        &self.0
    }

    fn propose(&self, mut transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        transaction.checks.retain(|check| match check {
            Check::Term(_) => false,
            Check::Absent { .. } | Check::Version { .. } => true,
        });
        self.inner().propose(transaction)
    }
}
