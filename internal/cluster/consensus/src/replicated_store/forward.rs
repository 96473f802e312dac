//! Forwards proposals to the leader, and executes those that other nodes forward to this node.

pub(super) mod batch;

use std::sync::Arc;

use jaco_state::{Command, Commit, Entry, Leadership, ProposeError, Stamp};
use jaco_types::NodeId;
use tokio::time::Instant;

use super::append::{append, to_commit_result};
use super::batching::Arrival;
use super::{Inner, read};
use crate::raft::Reply;
use crate::runtime::Runtime;
use crate::transport::{
    Committed, FailedCheck, ProposalOutcome, ProposalReply, ProposalRequest, ProposalsReply, ProposalsRequest,
    RaftTarget, Rejection, RejectionCode, TransportError,
};

/// The maximum number of times a proposal is forwarded: once to the leader, and once from a leader that was just
/// replaced to its successor.
const MAX_HOPS: u32 = 2;

/// Why one attempt to forward a proposal failed.
enum AttemptError {
    /// The proposal was definitely not written, and can be retried.
    NotWritten(ProposeError),
    /// The proposal must not be retried.
    Final(ProposeError),
}

/// Proposes through the leader, and waits for an election to finish if necessary. On return, this node's view has
/// applied the commit.
pub(super) async fn forward<R: Runtime>(
    inner: &Arc<Inner<R>>,
    command: Command,
    deadline: Instant,
) -> Result<Commit, ProposeError> {
    // Never forward a leader-only command. It was computed from this node's view while it was the leader, and must not
    // be applied after it has lost leadership.
    if command.is_leader_only() || inner.is_sole_voter() {
        return Err(ProposeError::NoLeader);
    }
    let stamp = Stamp { incarnation: inner.incarnation, time_ms: 0 };
    let retry_deadline = deadline.min(Instant::now() + inner.timing.leader_wait_timeout());
    loop {
        if inner.has_failed() {
            return Err(ProposeError::Stopped);
        }
        let mut leader_change = inner.leader_change();
        let attempt = match inner.leadership() {
            Leadership::Leader { term } => match append(inner, &command, term, deadline, Arrival::Single).await {
                Err(ProposeError::NoLeader) => Err(AttemptError::NotWritten(ProposeError::NoLeader)),
                written => return to_commit_result(&command, written?),
            },
            Leadership::Follower { leader: _ } => match inner.remote_leader() {
                Some(leader) => {
                    let proposal = ProposalRequest { entry: command.encode_entry(stamp), hops: 1 };
                    send(inner, &leader, proposal, deadline).await
                }
                None => Err(AttemptError::NotWritten(inner.no_leader_error())),
            },
        };
        let error = match attempt {
            Ok((index, reply)) => {
                let commit = to_commit_result(&command, (index, reply))?;
                return wait_until_applied(inner, commit, deadline).await;
            }
            Err(AttemptError::Final(error)) => return Err(error),
            Err(AttemptError::NotWritten(error)) => error,
        };
        if !leader_change.wait(retry_deadline, inner.timing.retry).await {
            return Err(error);
        }
    }
}

/// Waits until this node's view contains a commit.
async fn wait_until_applied<R: Runtime>(
    inner: &Inner<R>,
    commit: Commit,
    deadline: Instant,
) -> Result<Commit, ProposeError> {
    match tokio::time::timeout_at(deadline, inner.machine.hub.reached(commit.index)).await {
        Ok(Ok(_view)) => Ok(commit),
        Ok(Err(_stopped)) => Err(ProposeError::Stopped),
        // The change is committed, but the caller must not continue with a view that does not show it.
        Err(_elapsed) => Err(ProposeError::OutcomeUnknown),
    }
}

/// Forwards a proposal to the leader, together with others that are forwarded at the same time.
async fn send<R: Runtime>(
    inner: &Inner<R>,
    leader: &RaftTarget,
    proposal: ProposalRequest,
    deadline: Instant,
) -> Result<(u64, Reply), AttemptError> {
    let response = tokio::time::timeout_at(deadline, inner.forwarder.send(leader, proposal)).await;
    match response.unwrap_or(Err(TransportError::TimedOut)) {
        Ok(response) => from_reply(response),
        Err(TransportError::TimedOut) => Err(AttemptError::Final(ProposeError::OutcomeUnknown)),
        // The known leader is unreachable. This node may be partitioned from the quorum, or an election is due.
        Err(TransportError::Unreachable { .. }) => Err(AttemptError::NotWritten(ProposeError::QuorumLost)),
        Err(TransportError::Rejected(rejection)) => Err(from_rejection(&rejection)),
    }
}

fn from_rejection(rejection: &Rejection) -> AttemptError {
    match rejection.code() {
        RejectionCode::DiskFull => AttemptError::Final(ProposeError::DiskFull),
        RejectionCode::QuorumLost => AttemptError::NotWritten(ProposeError::QuorumLost),
        RejectionCode::PermissionDenied => {
            AttemptError::Final(ProposeError::NotPermitted { reason: rejection.message.clone() })
        }
        RejectionCode::NodeRemoved => AttemptError::Final(ProposeError::NodeRemoved),
        RejectionCode::NotLeader | RejectionCode::Stopped | RejectionCode::KeptOut => {
            AttemptError::NotWritten(ProposeError::NoLeader)
        }
        RejectionCode::Unknown
        | RejectionCode::OtherIncarnation
        | RejectionCode::OtherNode
        | RejectionCode::OtherSender
        | RejectionCode::Malformed
        | RejectionCode::NewerFormat
        | RejectionCode::SnapshotDamaged
        | RejectionCode::Storage => {
            tracing::warn!(code = ?rejection.code(), reason = rejection.message, "the leader rejected a proposal");
            AttemptError::NotWritten(ProposeError::NoLeader)
        }
    }
}

fn from_reply(response: ProposalReply) -> Result<(u64, Reply), AttemptError> {
    match response.outcome {
        Some(ProposalOutcome::Committed(Committed { index, time_ms, reply, repeated })) => {
            Ok((index, Reply::Commit(Commit { index, time_ms, reply, repeated })))
        }
        Some(ProposalOutcome::Refused(FailedCheck { position, index })) => {
            Ok((index, Reply::CheckFailed(usize::try_from(position).unwrap_or(usize::MAX))))
        }
        Some(ProposalOutcome::RequestTooOld(_)) => Err(AttemptError::Final(ProposeError::RequestTooOld)),
        Some(ProposalOutcome::OutcomeUnknown(_)) | None => Err(AttemptError::Final(ProposeError::OutcomeUnknown)),
    }
}

/// Handles several proposals concurrently. Each has its own result, as from [`receive`].
pub(super) async fn receive_all<R: Runtime>(
    inner: &Arc<Inner<R>>,
    from: NodeId,
    request: ProposalsRequest,
) -> ProposalsReply {
    let arrival = if request.proposals.len() > 1 { Arrival::Batched } else { Arrival::Single };
    let received = request.proposals.into_iter().map(|proposal| receive(inner, from, proposal, arrival));
    futures_util::future::join_all(received).await.into_iter().collect()
}

/// Authorizes and executes another node's proposal. If this node is no longer the leader, it forwards the proposal once
/// more.
pub(super) async fn receive<R: Runtime>(
    inner: &Arc<Inner<R>>,
    from: NodeId,
    request: ProposalRequest,
    arrival: Arrival,
) -> Result<ProposalReply, Rejection> {
    let deadline = Instant::now() + inner.limits.request_timeout;
    let entry = Entry::decode(request.entry.clone())
        .map_err(|error| Rejection::new(RejectionCode::Malformed, format!("cannot decode the proposal: {error}")))?;
    let command = entry.command;
    if command.is_leader_only() {
        return Err(Rejection::new(
            RejectionCode::Malformed,
            "a leader-only proposal cannot be forwarded to another node",
        ));
    }
    let written = match inner.leadership() {
        Leadership::Leader { term } => {
            authorize(inner, from, &command, term, deadline).await?;
            append(inner, &command, term, deadline, arrival).await
        }
        Leadership::Follower { leader: _ } => match inner.remote_leader() {
            // A command from a daemon component is accepted only from the node that issued it, so it is not forwarded
            // again. The sender finds the next leader itself.
            Some(leader) if request.hops < MAX_HOPS && !inner.forwarded_writes.actor_is_node(&command) => {
                let proposal = ProposalRequest { hops: request.hops + 1, ..request };
                match send(inner, &leader, proposal, deadline).await {
                    Ok(written) => Ok(written),
                    Err(AttemptError::NotWritten(error) | AttemptError::Final(error)) => Err(error),
                }
            }
            Some(_) => Err(ProposeError::NoLeader),
            None => Err(inner.no_leader_error()),
        },
    };
    let outcome = match written {
        Ok((_, Reply::Commit(Commit { index, time_ms, reply, repeated }))) => {
            ProposalOutcome::Committed(Committed { index, time_ms, reply, repeated })
        }
        Ok((index, Reply::CheckFailed(position))) => {
            ProposalOutcome::Refused(FailedCheck { position: position as u64, index })
        }
        Ok((_, Reply::RequestTooOld)) | Err(ProposeError::RequestTooOld) => ProposalOutcome::RequestTooOld(true),
        Ok((_, Reply::Nothing)) | Err(ProposeError::OutcomeUnknown) => ProposalOutcome::OutcomeUnknown(true),
        Err(error) => return Err(inner.rejection(&error)),
    };
    Ok(ProposalReply { outcome: Some(outcome) })
}

/// Authorizes and executes a worker's command. It is never forwarded, because the next node would take it for this
/// node's own.
pub(super) async fn receive_from_worker<R: Runtime>(
    inner: &Arc<Inner<R>>,
    from: NodeId,
    command: &Command,
) -> Result<Commit, ProposeError> {
    let deadline = Instant::now() + inner.limits.request_timeout;
    let Leadership::Leader { term } = inner.leadership() else { return Err(ProposeError::NoLeader) };
    if let Err(rejection) = authorize(inner, from, command, term, deadline).await {
        let (AttemptError::NotWritten(error) | AttemptError::Final(error)) = from_rejection(&rejection);
        return Err(error);
    }
    to_commit_result(command, append(inner, command, term, deadline, Arrival::Single).await?)
}

/// Authorizes another node's command against an up-to-date view.
async fn authorize<R: Runtime>(
    inner: &Arc<Inner<R>>,
    from: NodeId,
    command: &Command,
    term: u64,
    deadline: Instant,
) -> Result<(), Rejection> {
    let mut view = inner.machine.hub.view();
    if view.term() < term {
        // A new leader may not have applied everything that its predecessors acknowledged, such as a token revocation.
        let caught_up = tokio::time::timeout_at(deadline, Box::pin(read::linearizable(inner))).await;
        view = caught_up.unwrap_or(Err(ProposeError::QuorumLost)).map_err(|error| inner.rejection(&error))?;
    }
    inner.forwarded_writes.authorize(&view, from, command).map_err(|reason| {
        tracing::warn!(%from, reason, "rejected a forwarded change");
        Rejection::new(RejectionCode::PermissionDenied, reason)
    })
}
