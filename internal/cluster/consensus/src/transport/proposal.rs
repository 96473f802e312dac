//! Defines the messages that forward proposals to the leader and return their results.

use bytes::Bytes;
use prost::Message;

use super::rejection::Rejection;

/// A transaction that the sender forwards because it is not the leader.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProposalRequest {
    /// An entry in its stored form, with a stamp that the leader replaces.
    #[prost(bytes = "bytes", tag = "1")]
    pub entry: Bytes,
    /// The number of times it has been forwarded, including this time.
    #[prost(uint32, tag = "2")]
    pub hops: u32,
}

/// The transaction was committed.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Committed {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub reply: Bytes,
    #[prost(bool, tag = "4")]
    pub repeated: bool,
}

/// A check failed.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct FailedCheck {
    /// The position of the check in the transaction.
    #[prost(uint64, tag = "1")]
    pub position: u64,
    /// The log index at which it was evaluated.
    #[prost(uint64, tag = "2")]
    pub index: u64,
}

/// The outcome of a transaction.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum ProposalOutcome {
    #[prost(message, tag = "1")]
    Committed(Committed),
    #[prost(message, tag = "2")]
    Refused(FailedCheck),
    #[prost(bool, tag = "3")]
    RequestTooOld(bool),
    #[prost(bool, tag = "4")]
    OutcomeUnknown(bool),
}

/// The response to a [`ProposalRequest`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProposalReply {
    #[prost(oneof = "ProposalOutcome", tags = "1, 2, 3, 4")]
    pub outcome: Option<ProposalOutcome>,
}

/// Transactions that the sender forwards because it is not the leader.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProposalsRequest {
    #[prost(message, repeated, tag = "1")]
    pub proposals: Vec<ProposalRequest>,
}

/// The result of one proposal in a batch.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum ProposalResult {
    #[prost(message, tag = "1")]
    Answered(ProposalReply),
    /// The transaction was rejected, and had no effect.
    #[prost(message, tag = "2")]
    Refused(Rejection),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct BatchedResult {
    #[prost(oneof = "ProposalResult", tags = "1, 2")]
    pub result: Option<ProposalResult>,
}

/// The results, in the order of the proposals.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ProposalsReply {
    #[prost(message, repeated, tag = "1")]
    pub results: Vec<BatchedResult>,
}

impl FromIterator<Result<ProposalReply, Rejection>> for ProposalsReply {
    fn from_iter<I: IntoIterator<Item = Result<ProposalReply, Rejection>>>(results: I) -> Self {
        let convert = |result| match result {
            Ok(reply) => ProposalResult::Answered(reply),
            Err(rejection) => ProposalResult::Refused(rejection),
        };
        let results = results.into_iter().map(|result| BatchedResult { result: Some(convert(result)) });
        ProposalsReply { results: results.collect() }
    }
}

impl BatchedResult {
    pub(crate) fn into_result(self) -> Result<ProposalReply, Rejection> {
        match self.result {
            Some(ProposalResult::Answered(reply)) => Ok(reply),
            Some(ProposalResult::Refused(rejection)) => Err(rejection),
            // The transaction may have had an effect, so its outcome is unknown.
            None => Ok(ProposalReply::default()),
        }
    }
}
