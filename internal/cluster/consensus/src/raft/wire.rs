//! Converts between openraft's requests and responses and our peer messages. Does no I/O.

use std::io;

use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderError, TransferLeaderRequest,
    VoteRequest as RaftVoteRequest, VoteResponse,
};

use super::convert::{entry_from_raft, entry_to_raft, log_id_from_raft, log_id_to_raft, vote_from_raft, vote_to_raft};
use super::types::Types;
use crate::log::Vote;
use crate::runtime::Runtime;
use crate::transport::append_reply::Outcome;
use crate::transport::{
    AppendReply, AppendRequest, Flushed, MissingLog, OtherVote, TransferOutcome, TransferReply, TransferRequest,
    VoteReply, VoteRequest,
};

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason.into())
}

pub(crate) fn append_from_raft<R: Runtime>(request: AppendEntriesRequest<Types<R>>) -> AppendRequest {
    AppendRequest {
        vote: vote_from_raft(&request.vote),
        previous: request.prev_log_id.as_ref().map(log_id_from_raft),
        entries: request.entries.into_iter().map(entry_from_raft).collect(),
        committed: request.leader_commit.as_ref().map(log_id_from_raft),
    }
}

/// Converts an append request. Rejects entries with gaps, because Raft relies on consecutive indexes.
pub(crate) fn append_to_raft<R: Runtime>(request: AppendRequest) -> io::Result<AppendEntriesRequest<Types<R>>> {
    let mut next = request.previous.map_or(0, |previous| previous.index.saturating_add(1));
    for entry in &request.entries {
        if entry.id.index != next {
            return Err(invalid(format!("received entry {}, but expected entry {next}", entry.id.index)));
        }
        next = next.saturating_add(1);
    }
    Ok(AppendEntriesRequest {
        vote: vote_to_raft(request.vote),
        prev_log_id: request.previous.map(log_id_to_raft),
        entries: request.entries.into_iter().map(entry_to_raft).collect::<io::Result<_>>()?,
        leader_commit: request.committed.map(log_id_to_raft),
    })
}

pub(crate) fn append_result_from_raft<R: Runtime>(appended: &AppendResult<Types<R>>) -> AppendReply {
    let outcome = match appended {
        Ok(upto) => Outcome::Flushed(Flushed { upto: upto.as_ref().map(log_id_from_raft) }),
        Err(AppendError::Conflict { log_id, hint: _ }) => Outcome::Conflict(log_id_from_raft(log_id)),
        Err(AppendError::HigherVote(vote)) => Outcome::HigherVote(vote_from_raft(vote)),
    };
    AppendReply { outcome: Some(outcome) }
}

pub(crate) fn append_result_to_raft<R: Runtime>(reply: AppendReply) -> io::Result<AppendResult<Types<R>>> {
    match reply.outcome {
        Some(Outcome::Flushed(Flushed { upto })) => Ok(Ok(upto.map(log_id_to_raft))),
        Some(Outcome::Conflict(at)) => Ok(Err(AppendError::Conflict { log_id: log_id_to_raft(at), hint: None })),
        Some(Outcome::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(vote_to_raft(vote)))),
        None => Err(invalid("the append response has no result")),
    }
}

pub(crate) fn vote_request_from_raft<R: Runtime>(request: &RaftVoteRequest<Types<R>>) -> VoteRequest {
    VoteRequest {
        vote: vote_from_raft(&request.vote),
        last: request.last_log_id.as_ref().map(log_id_from_raft),
        transfer: request.leadership_transfer_from.is_some(),
    }
}

/// Converts a vote request for a node whose own vote is `own`.
///
/// A leadership transfer overrides only the lease of the leader that authorized it. The request does not name that
/// leader, but it is the one of the term before the candidate's, and a term has at most one leader.
pub(crate) fn vote_request_to_raft<R: Runtime>(request: VoteRequest, own: Vote) -> RaftVoteRequest<Types<R>> {
    let is_from_own_leader = request.transfer && own.committed && own.term.saturating_add(1) == request.vote.term;
    RaftVoteRequest {
        leadership_transfer_from: is_from_own_leader.then(|| vote_to_raft(own)),
        ..RaftVoteRequest::new(vote_to_raft(request.vote), request.last.map(log_id_to_raft))
    }
}

pub(crate) fn vote_reply_from_raft<R: Runtime>(response: &VoteResponse<Types<R>>) -> VoteReply {
    VoteReply {
        vote: vote_from_raft(&response.vote),
        granted: response.vote_granted,
        last: response.last_log_id.as_ref().map(log_id_from_raft),
    }
}

pub(crate) fn vote_reply_to_raft<R: Runtime>(reply: VoteReply) -> VoteResponse<Types<R>> {
    VoteResponse {
        vote: vote_to_raft(reply.vote),
        vote_granted: reply.granted,
        last_log_id: reply.last.map(log_id_to_raft),
    }
}

pub(crate) fn transfer_from_raft<R: Runtime>(request: &TransferLeaderRequest<Types<R>>) -> TransferRequest {
    TransferRequest {
        from: vote_from_raft(request.from_leader()),
        to: *request.to_node_id(),
        last: request.last_log_id().map(log_id_from_raft),
    }
}

pub(crate) fn transfer_to_raft<R: Runtime>(request: TransferRequest) -> TransferLeaderRequest<Types<R>> {
    TransferLeaderRequest::new(vote_to_raft(request.from), request.to, request.last.map(log_id_to_raft))
}

pub(crate) fn transfer_reply_from_raft<R: Runtime>(
    response: &Result<(), TransferLeaderError<Types<R>>>,
) -> TransferReply {
    let outcome = match response {
        Ok(()) => TransferOutcome::Accepted(true),
        Err(TransferLeaderError::VoteChanged { actual, expected: _ }) => {
            TransferOutcome::OtherVote(OtherVote { actual: vote_from_raft(actual) })
        }
        Err(TransferLeaderError::LogNotFlushed { actual, expected: _ }) => {
            TransferOutcome::MissingLog(MissingLog { actual: actual.as_ref().map(log_id_from_raft) })
        }
    };
    TransferReply { outcome: Some(outcome) }
}

pub(crate) fn transfer_reply_to_raft<R: Runtime>(
    reply: TransferReply,
    request: &TransferLeaderRequest<Types<R>>,
) -> io::Result<Result<(), TransferLeaderError<Types<R>>>> {
    match reply.outcome {
        Some(TransferOutcome::Accepted(_)) => Ok(Ok(())),
        Some(TransferOutcome::OtherVote(OtherVote { actual })) => {
            Ok(Err(TransferLeaderError::VoteChanged { expected: *request.from_leader(), actual: vote_to_raft(actual) }))
        }
        Some(TransferOutcome::MissingLog(MissingLog { actual })) => Ok(Err(TransferLeaderError::LogNotFlushed {
            expected: request.last_log_id().copied(),
            actual: actual.map(log_id_to_raft),
        })),
        None => Err(invalid("the leadership transfer response has no result")),
    }
}
