//! Forwards proposals to the leader, and executes those that other nodes forward to this node.

pub(super) mod batch;

use std::sync::Arc;

use jaco_state::{Command, Commit, Entry, Leadership, ProposeError, Stamp};
use jaco_types::NodeId;
use tokio::time::Instant;

use super::append::{append, outcome};
use super::batching::Arrival;
use super::{Inner, read};
use crate::raft::Reply;
use crate::runtime::Runtime;
use crate::transport::{
    Committed, FailedPosition, ProposalAnswer, ProposalOutcome, ProposalRequest, ProposalsAnswer, ProposalsRequest,
    RaftTarget, Refusal, RefusalCode, TransportError,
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
    // A leader plans from its own view. Once it has lost leadership, its plan must not be applied.
    if command.is_leader_only() || inner.is_alone() {
        return Err(ProposeError::NoLeader);
    }
    let stamp = Stamp { incarnation: inner.incarnation, time_ms: 0 };
    let patience = deadline.min(Instant::now() + inner.timing.wait_for_leader());
    loop {
        if inner.has_failed() {
            return Err(ProposeError::Stopped);
        }
        let mut change = inner.leader_change();
        let attempt = match inner.leadership() {
            Leadership::Leader { term } => match append(inner, &command, term, deadline, Arrival::Single).await {
                Err(ProposeError::NoLeader) => Err(AttemptError::NotWritten(ProposeError::NoLeader)),
                written => return outcome(&command, written?),
            },
            Leadership::Follower { leader: _ } => match inner.other_leader() {
                Some(leader) => {
                    let proposal = ProposalRequest { entry: command.encode_entry(stamp), hops: 1 };
                    send(inner, &leader, proposal, deadline).await
                }
                None => Err(AttemptError::NotWritten(inner.without_leader())),
            },
        };
        let error = match attempt {
            Ok((index, reply)) => {
                let commit = outcome(&command, (index, reply))?;
                return applied(inner, commit, deadline).await;
            }
            Err(AttemptError::Final(error)) => return Err(error),
            Err(AttemptError::NotWritten(error)) => error,
        };
        if !change.wait(patience, inner.timing.retry).await {
            return Err(error);
        }
    }
}

/// Waits until this node's view contains a commit.
async fn applied<R: Runtime>(inner: &Inner<R>, commit: Commit, deadline: Instant) -> Result<Commit, ProposeError> {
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
    let answer = tokio::time::timeout_at(deadline, inner.forwarder.send(leader, proposal)).await;
    match answer.unwrap_or(Err(TransportError::TimedOut)) {
        Ok(answer) => answered(answer),
        Err(TransportError::TimedOut) => Err(AttemptError::Final(ProposeError::OutcomeUnknown)),
        // The known leader is unreachable. This node may be partitioned from the quorum, or an election is due.
        Err(TransportError::Unreachable { .. }) => Err(AttemptError::NotWritten(ProposeError::QuorumLost)),
        Err(TransportError::Refused(refusal)) => Err(refused(&refusal)),
    }
}

fn refused(refusal: &Refusal) -> AttemptError {
    match refusal.code() {
        RefusalCode::DiskFull => AttemptError::Final(ProposeError::DiskFull),
        RefusalCode::QuorumLost => AttemptError::NotWritten(ProposeError::QuorumLost),
        RefusalCode::PermissionDenied => {
            AttemptError::Final(ProposeError::NotPermitted { reason: refusal.message.clone() })
        }
        RefusalCode::NodeRemoved => AttemptError::Final(ProposeError::NodeRemoved),
        RefusalCode::NotLeader | RefusalCode::Stopped | RefusalCode::KeptOut => {
            AttemptError::NotWritten(ProposeError::NoLeader)
        }
        RefusalCode::Unknown
        | RefusalCode::OtherIncarnation
        | RefusalCode::OtherNode
        | RefusalCode::OtherSender
        | RefusalCode::Malformed
        | RefusalCode::NewerFormat
        | RefusalCode::SnapshotDamaged
        | RefusalCode::Storage => {
            tracing::warn!(code = ?refusal.code(), reason = refusal.message, "the leader rejected a proposal");
            AttemptError::NotWritten(ProposeError::NoLeader)
        }
    }
}

fn answered(answer: ProposalAnswer) -> Result<(u64, Reply), AttemptError> {
    match answer.outcome {
        Some(ProposalOutcome::Committed(Committed { index, time_ms, reply, repeated })) => {
            Ok((index, Reply::Commit(Commit { index, time_ms, reply, repeated })))
        }
        Some(ProposalOutcome::Refused(FailedPosition { position, index })) => {
            Ok((index, Reply::Refused(usize::try_from(position).unwrap_or(usize::MAX))))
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
) -> ProposalsAnswer {
    let arrival = if request.proposals.len() > 1 { Arrival::Together } else { Arrival::Single };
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
) -> Result<ProposalAnswer, Refusal> {
    let deadline = Instant::now() + inner.limits.deadline;
    let entry = Entry::decode(request.entry.clone())
        .map_err(|error| Refusal::new(RefusalCode::Malformed, format!("cannot decode the proposal: {error}")))?;
    let command = entry.command;
    if command.is_leader_only() {
        return Err(Refusal::new(RefusalCode::Malformed, "a leader-only proposal cannot be forwarded to another node"));
    }
    let written = match inner.leadership() {
        Leadership::Leader { term } => {
            judge(inner, from, &command, term, deadline).await?;
            append(inner, &command, term, deadline, arrival).await
        }
        Leadership::Follower { leader: _ } => match inner.other_leader() {
            // A node's command is accepted only from that node, so it is not forwarded again. The node finds the next
            // leader itself.
            Some(leader) if request.hops < MAX_HOPS && !inner.forwarded_writes.actor_is_node(&command) => {
                let proposal = ProposalRequest { hops: request.hops + 1, ..request };
                match send(inner, &leader, proposal, deadline).await {
                    Ok(written) => Ok(written),
                    Err(AttemptError::NotWritten(error) | AttemptError::Final(error)) => Err(error),
                }
            }
            Some(_) => Err(ProposeError::NoLeader),
            None => Err(inner.without_leader()),
        },
    };
    let outcome = match written {
        Ok((_, Reply::Commit(Commit { index, time_ms, reply, repeated }))) => {
            ProposalOutcome::Committed(Committed { index, time_ms, reply, repeated })
        }
        Ok((index, Reply::Refused(position))) => {
            ProposalOutcome::Refused(FailedPosition { position: position as u64, index })
        }
        Ok((_, Reply::RequestTooOld)) | Err(ProposeError::RequestTooOld) => ProposalOutcome::RequestTooOld(true),
        Ok((_, Reply::Nothing)) | Err(ProposeError::OutcomeUnknown) => ProposalOutcome::OutcomeUnknown(true),
        Err(error) => return Err(inner.refusal(&error)),
    };
    Ok(ProposalAnswer { outcome: Some(outcome) })
}

/// Authorizes another node's command against an up-to-date view.
async fn judge<R: Runtime>(
    inner: &Arc<Inner<R>>,
    from: NodeId,
    command: &Command,
    term: u64,
    deadline: Instant,
) -> Result<(), Refusal> {
    let mut view = inner.machine.hub.view();
    if view.term() < term {
        // A new leader may not have applied everything that its predecessors acknowledged, such as a token revocation.
        let caught_up = tokio::time::timeout_at(deadline, Box::pin(read::linearizable(inner))).await;
        view = caught_up.unwrap_or(Err(ProposeError::QuorumLost)).map_err(|error| inner.refusal(&error))?;
    }
    inner.forwarded_writes.judge(&view, from, command).map_err(|reason| {
        tracing::warn!(%from, reason, "rejected a forwarded change");
        Refusal::new(RefusalCode::PermissionDenied, reason)
    })
}
