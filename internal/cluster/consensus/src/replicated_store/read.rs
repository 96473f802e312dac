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
use crate::transport::{PeerCall, PeerReply, ReadIndex, RejectionCode, TransportError};

/// Returns a view that contains everything that was acknowledged before the call. Retries until the request timeout,
/// for callers that cannot continue without the view.
pub(super) async fn linearizable<R: Runtime>(inner: &Arc<Inner<R>>) -> Result<View, ProposeError> {
    retry_for(inner, inner.limits.request_timeout).await
}

/// Like [`linearizable`], for callers that need a quick response: waits for an ordinary election to finish, but fails
/// fast without a quorum.
pub(super) async fn linearizable_fail_fast<R: Runtime>(inner: &Arc<Inner<R>>) -> Result<View, ProposeError> {
    retry_for(inner, inner.timing.leader_wait_timeout()).await
}

/// Starts new attempts until `retry_limit` has passed. A running attempt may use the whole request timeout, because a
/// node that is far behind needs that time to catch up.
async fn retry_for<R: Runtime>(inner: &Arc<Inner<R>>, retry_limit: Duration) -> Result<View, ProposeError> {
    let deadline = Instant::now() + inner.limits.request_timeout;
    let retry_limit = deadline.min(Instant::now() + retry_limit);
    let mut stopping = inner.stopping.subscribe();
    loop {
        if inner.has_failed() {
            return Err(ProposeError::Stopped);
        }
        let mut leader_change = inner.leader_change();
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
        if !leader_change.wait(retry_limit, inner.timing.retry).await {
            return Err(if inner.has_failed() { ProposeError::Stopped } else { last_error });
        }
    }
}

async fn attempt<R: Runtime>(inner: &Arc<Inner<R>>) -> Result<View, ProposeError> {
    match inner.remote_leader() {
        None => {
            let started = Instant::now();
            inner.raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(|error| read_error(&error))?;
            inner.record_read(started);
            Ok(inner.machine.hub.view())
        }
        Some(leader) => {
            // Keep the timeout short, so that a lost request is retried soon.
            let deadline = 2 * inner.timing.election_max;
            let leader_id = leader.node_id;
            let reply = tokio::select! {
                biased;
                reply = inner.network.call(leader, PeerCall::ReadIndex(ReadIndex {}), deadline) => reply,
                // Stop waiting for an unresponsive leader once it has a successor.
                () = inner.until_replaced(leader_id, Instant::now() + deadline) => return Err(ProposeError::NoLeader),
            };
            match reply {
                Ok(PeerReply::ReadIndex(reply)) => {
                    inner.machine.hub.reached(reply.index).await.map_err(|_stopped| ProposeError::Stopped)
                }
                Ok(_other_kind) => Err(ProposeError::NoLeader),
                Err(TransportError::Rejected(rejection)) if rejection.code() == RejectionCode::NotLeader => {
                    Err(ProposeError::NoLeader)
                }
                // The known leader is unreachable, or has no quorum itself.
                Err(TransportError::Rejected(_) | TransportError::Unreachable { .. } | TransportError::TimedOut) => {
                    Err(ProposeError::QuorumLost)
                }
            }
        }
    }
}

/// Returns the log index that another node's view must reach for a linearizable read. Succeeds only on a leader with a
/// quorum.
pub(super) async fn read_index<R: Runtime>(inner: &Inner<R>) -> Result<u64, ProposeError> {
    let started = Instant::now();
    let (read, _applied) =
        inner.raft.get_read_log_id(ReadPolicy::ReadIndex).await.map_err(|error| read_error(&error))?;
    inner.record_read(started);
    Ok(read.index())
}

fn read_error<R: Runtime>(error: &RaftError<Types<R>, LinearizableReadError<Types<R>>>) -> ProposeError {
    match error {
        RaftError::Fatal(_) => ProposeError::Stopped,
        RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => ProposeError::NoLeader,
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ProposeError::QuorumLost,
    }
}
