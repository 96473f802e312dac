//! Provides linearizable reads, on the leader and on all other nodes.

use std::sync::Arc;
use std::time::Duration;

use jaco_state::{ProposeError, View};
use openraft::ReadPolicy;
use openraft::errors::{LinearizableReadError, RaftError};
use tokio::time::Instant;

use super::Inner;
use crate::raft::Types;
use crate::runtime::Runtime;
use crate::transport::{PeerAnswer, PeerCall, ReadIndex, RefusalCode, TransportError};

/// Returns a view that contains everything that was acknowledged before the call. Retries until the request timeout,
/// for callers that cannot continue without the view.
pub(super) async fn linearizable<R: Runtime>(inner: &Arc<Inner<R>>) -> Result<View, ProposeError> {
    retry_for(inner, inner.limits.deadline).await
}

/// Like [`linearizable`], for callers that need a quick response: waits for an ordinary election to finish, but fails
/// fast without a quorum.
pub(super) async fn prompt<R: Runtime>(inner: &Arc<Inner<R>>) -> Result<View, ProposeError> {
    retry_for(inner, inner.timing.wait_for_leader()).await
}

/// Starts new attempts for this long. A running attempt may use the whole request timeout, because a node that is far
/// behind needs it to catch up.
async fn retry_for<R: Runtime>(inner: &Arc<Inner<R>>, patience: Duration) -> Result<View, ProposeError> {
    let deadline = Instant::now() + inner.limits.deadline;
    let patience = deadline.min(Instant::now() + patience);
    let mut stopping = inner.stopping.subscribe();
    loop {
        if inner.has_failed() {
            return Err(ProposeError::Stopped);
        }
        let mut change = inner.leader_change();
        let attempted = tokio::select! {
            biased;
            // An attempt may be waiting for a response that a stopping store no longer needs.
            _ = stopping.wait_for(|stopping| *stopping) => return Err(ProposeError::Stopped),
            attempted = tokio::time::timeout_at(deadline, attempt(inner)) => attempted,
        };
        let last_error = match attempted {
            Ok(Ok(view)) => return Ok(view),
            Ok(Err(ProposeError::Stopped)) => return Err(ProposeError::Stopped),
            Ok(Err(error)) => error,
            Err(_elapsed) => return Err(ProposeError::QuorumLost),
        };
        if !change.wait(patience, inner.timing.retry).await {
            return Err(if inner.has_failed() { ProposeError::Stopped } else { last_error });
        }
    }
}

async fn attempt<R: Runtime>(inner: &Arc<Inner<R>>) -> Result<View, ProposeError> {
    match inner.other_leader() {
        None => {
            let begun = Instant::now();
            inner.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(|error| read_error(&error))?;
            inner.note_read(begun);
            Ok(inner.machine.hub.view())
        }
        Some(leader) => {
            // Keep the timeout short, so that a lost request is retried soon.
            let deadline = 2 * inner.timing.election_max;
            let leader_id = leader.node_id;
            let answer = tokio::select! {
                biased;
                answer = inner.network.call(leader, PeerCall::ReadIndex(ReadIndex {}), deadline) => answer,
                // Stop waiting for an unresponsive leader once it has a successor.
                () = inner.succession(leader_id, Instant::now() + deadline) => return Err(ProposeError::NoLeader),
            };
            match answer {
                Ok(PeerAnswer::ReadIndex(answer)) => {
                    inner.machine.hub.reached(answer.index).await.map_err(|_stopped| ProposeError::Stopped)
                }
                Ok(_other_kind) => Err(ProposeError::NoLeader),
                Err(TransportError::Refused(refusal)) if refusal.code() == RefusalCode::NotLeader => {
                    Err(ProposeError::NoLeader)
                }
                // The known leader is unreachable, or has no quorum itself.
                Err(TransportError::Refused(_) | TransportError::Unreachable { .. } | TransportError::TimedOut) => {
                    Err(ProposeError::QuorumLost)
                }
            }
        }
    }
}

/// Returns the log index that another node's view must reach for a linearizable read. Succeeds only on a leader with a
/// quorum.
pub(super) async fn read_index<R: Runtime>(inner: &Inner<R>) -> Result<u64, ProposeError> {
    let begun = Instant::now();
    let (read, _applied) =
        inner.raft.get_read_log_id(ReadPolicy::ReadIndex).await.map_err(|error| read_error(&error))?;
    inner.note_read(begun);
    Ok(read.index())
}

fn read_error<R: Runtime>(error: &RaftError<Types<R>, LinearizableReadError<Types<R>>>) -> ProposeError {
    match error {
        RaftError::Fatal(_) => ProposeError::Stopped,
        RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => ProposeError::NoLeader,
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ProposeError::QuorumLost,
    }
}
