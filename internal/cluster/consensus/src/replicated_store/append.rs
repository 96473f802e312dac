//! Appends commands to the leader's own log, and reserves disk space for them.

use std::sync::Arc;

use jaco_state::{Command, Commit, ProposeError, Stamp};
use jaco_types::NodeId;
use tokio::time::Instant;

use super::Inner;
use super::batching::{Arrival, ProposalWriteResult};
use crate::log::{LogStorage, RECORD_OVERHEAD, ReserveOutcome, WriteKind};
use crate::raft::{Proposal, Reply};
use crate::runtime::Runtime;

/// Commits a command on this node, which is the leader of `term`. [`ProposeError::NoLeader`] means that this node is no
/// longer the leader, and nothing was written.
pub(super) async fn append<R: Runtime>(
    inner: &Arc<Inner<R>>,
    command: &Command,
    term: u64,
    deadline: Instant,
    arrival: Arrival,
) -> ProposalWriteResult {
    let _reservation = reserve(inner, command, deadline).await?;
    let applied_ms = inner.machine.hub.view().now_ms();
    let voters = inner.raft.voter_ids().map(NodeId).filter(|voter| *voter != inner.node_id);
    let time_ms = inner.time.stamp(term, applied_ms, &inner.network.clocks.now(voters));
    let stamp = Stamp { incarnation: inner.incarnation, time_ms };
    let written = inner.batcher.write(inner, Proposal(command.encode_entry(stamp)), arrival);
    match tokio::time::timeout_at(deadline, written).await {
        Ok(written) => written,
        Err(_elapsed) => Err(ProposeError::OutcomeUnknown),
    }
}

/// Converts the state machine's reply to a command into the proposer's result.
pub(super) fn to_commit_result(command: &Command, (index, reply): (u64, Reply)) -> Result<Commit, ProposeError> {
    match reply {
        Reply::Commit(commit) => Ok(commit),
        Reply::CheckFailed(failed) => Err(command.check_failed(failed, index)),
        Reply::RequestTooOld => Err(ProposeError::RequestTooOld),
        // A command was proposed, so a reply for an entry without a command cannot be trusted.
        Reply::Nothing => Err(ProposeError::OutcomeUnknown),
    }
}

/// Reserved log space, which is released on drop.
pub(super) struct Reservation {
    log: Arc<dyn LogStorage>,
    bytes: u64,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.log.release(self.bytes);
    }
}

/// Reserves log space for a proposal.
async fn reserve<R: Runtime>(
    inner: &Inner<R>,
    command: &Command,
    deadline: Instant,
) -> Result<Reservation, ProposeError> {
    let bytes = command.encoded_len() as u64 + RECORD_OVERHEAD;
    let kind =
        if command.writes() > 0 && command.only_deletes() { WriteKind::DeletesOnly } else { WriteKind::Ordinary };
    reserve_bytes(inner, bytes, kind, deadline).await
}

/// Reserves log space.
pub(super) async fn reserve_bytes<R: Runtime>(
    inner: &Inner<R>,
    bytes: u64,
    kind: WriteKind,
    deadline: Instant,
) -> Result<Reservation, ProposeError> {
    match inner.log.reserve(bytes, kind) {
        ReserveOutcome::Granted => {}
        ReserveOutcome::Full => return Err(ProposeError::DiskFull),
        // Boxed because this case is rare, and would otherwise enlarge every proposal's future.
        ReserveOutcome::Wait => Box::pin(wait_for_space(inner, bytes, kind, deadline)).await?,
    }
    Ok(Reservation { log: inner.log.clone(), bytes })
}

/// Waits until the space is granted, which takes milliseconds unless the disk is full.
async fn wait_for_space<R: Runtime>(
    inner: &Inner<R>,
    bytes: u64,
    kind: WriteKind,
    deadline: Instant,
) -> Result<(), ProposeError> {
    let changed = inner.log.space_changed();
    loop {
        let mut notified = std::pin::pin!(changed.notified());
        // Enable the notification before the request, so that no change between the request and the wait is missed.
        notified.as_mut().enable();
        match inner.log.reserve(bytes, kind) {
            ReserveOutcome::Granted => return Ok(()),
            ReserveOutcome::Full => return Err(ProposeError::DiskFull),
            ReserveOutcome::Wait => {}
        }
        if inner.has_failed() {
            return Err(ProposeError::Stopped);
        }
        if Instant::now() >= deadline {
            return Err(ProposeError::DiskFull);
        }
        // Space that other writes release triggers no notification, so also retry after a delay.
        let _waited = tokio::time::timeout_at(deadline.min(Instant::now() + inner.timing.retry), notified).await;
    }
}
