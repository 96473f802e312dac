//! Batches proposals, so that many of them share one log write and one sync (group commit).
//!
//! At most one batch is in flight. A proposal that arrives while there is none goes to Raft immediately. Later ones
//! wait until that batch is done, and are then submitted together. Without this, each sync would cover only a few
//! proposals, and Raft's per-batch cost would be paid more often.
//!
//! Callers often propose again right after a response, so the loop yields to them before it sends the next batch.
//! Otherwise the first new proposal would be sent alone, and every second sync would cover a single proposal.

use futures_util::{Stream, StreamExt};
use jaco_state::ProposeError;
use openraft::errors::ClientWriteError;
use openraft::raft::WriteResult;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::Inner;
use crate::raft::{Proposal, Reply, Types};
use crate::runtime::Runtime;

/// The maximum number of proposals in a batch, and in the queue.
const MAX_PROPOSALS: usize = 1024;
/// The maximum number of times to yield to other tasks before a batch is sent, as long as the batch grows each time.
const MAX_YIELDS: usize = 8;

/// The outcome of a proposal: its log index and the state machine's reply.
pub(super) type ProposalWriteResult = Result<(u64, Reply), ProposeError>;

/// Whether a proposal arrives together with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Arrival {
    /// The proposal arrives alone. It goes to Raft immediately if no batch is in flight.
    Single,
    /// The proposal arrives with others. It waits in the queue, so that all go into one batch.
    Batched,
}

struct Queued {
    proposal: Proposal,
    responder: oneshot::Sender<ProposalWriteResult>,
}

/// Accepts proposals and submits them to Raft.
pub(super) struct Batcher {
    queue: mpsc::Sender<Queued>,
    /// A single permit, held while a batch is in flight.
    in_flight: Semaphore,
}

/// The receiving end of the queue, for [`run`].
pub(super) struct Queue(mpsc::Receiver<Queued>);

impl Batcher {
    pub(super) fn new() -> (Batcher, Queue) {
        let (queue, receiver) = mpsc::channel(MAX_PROPOSALS);
        (Batcher { queue, in_flight: Semaphore::new(1) }, Queue(receiver))
    }

    /// Submits a proposal to Raft, and waits for its outcome.
    pub(super) async fn write<R: Runtime>(
        &self,
        inner: &Inner<R>,
        proposal: Proposal,
        arrival: Arrival,
    ) -> ProposalWriteResult {
        if arrival == Arrival::Single
            && let Ok(_permit) = self.in_flight.try_acquire()
        {
            // Boxed because it would otherwise enlarge the futures of all waiting proposals.
            return match Box::pin(inner.raft.client_write(proposal)).await {
                Ok(response) => Ok((response.log_id.index, response.data)),
                Err(error) => Err(error.into_api_error().as_ref().map_or(ProposeError::OutcomeUnknown, propose_error)),
            };
        }
        let (responder, outcome) = oneshot::channel();
        self.queue.send(Queued { proposal, responder }).await.map_err(|_| ProposeError::Stopped)?;
        // No reply means that the loop has exited, possibly after it submitted the proposal to Raft.
        outcome.await.unwrap_or(Err(ProposeError::OutcomeUnknown))
    }
}

fn propose_error<R: Runtime>(error: &ClientWriteError<Types<R>>) -> ProposeError {
    match error {
        // Rejected before it was appended.
        ClientWriteError::ForwardToLeader(_) => ProposeError::NoLeader,
        ClientWriteError::LogEntryDiscarded(_)
        | ClientWriteError::ChangeMembershipError(_)
        | ClientWriteError::PreconditionFailed(_) => ProposeError::OutcomeUnknown,
    }
}

/// Sends the batches to Raft until the store stops. Proposals that are still waiting at that point have an unknown
/// outcome.
pub(super) async fn run<R: Runtime>(inner: Arc<Inner<R>>, mut queue: Queue) {
    let mut stopping = inner.stopping.subscribe();
    let mut batch = Vec::with_capacity(MAX_PROPOSALS);
    let send_all = async {
        while let Some(first) = queue.0.recv().await {
            let Ok(_permit) = inner.batcher.in_flight.acquire().await else { return };
            batch.push(first);
            gather(&mut queue, &mut batch).await;
            while !batch.is_empty() {
                send(&inner, &mut batch).await;
                gather(&mut queue, &mut batch).await;
            }
        }
    };
    tokio::select! {
        biased;
        () = send_all => {}
        _ = stopping.wait_for(|stopping| *stopping) => {}
    }
}

/// Takes the queued proposals, and those that other tasks add as soon as they can run.
async fn gather(queue: &mut Queue, batch: &mut Vec<Queued>) {
    for _ in 0..MAX_YIELDS {
        tokio::task::yield_now().await;
        let before = batch.len();
        while batch.len() < MAX_PROPOSALS
            && let Ok(next) = queue.0.try_recv()
        {
            batch.push(next);
        }
        if batch.len() == before {
            return;
        }
    }
}

async fn send<R: Runtime>(inner: &Inner<R>, batch: &mut Vec<Queued>) {
    let (proposals, responders): (Vec<_>, Vec<_>) =
        batch.drain(..).map(|queued| (queued.proposal, queued.responder)).unzip();
    let Ok(results) = inner.raft.client_write_many(proposals, Default::default()).await else { return };
    // An error means that Raft has stopped. It may already have written the proposal.
    deliver_results(results.map(|result| result.map_or(Err(ProposeError::OutcomeUnknown), write_result)), responders)
        .await;
}

/// Delivers the results to the proposers. If Raft stops, the results end early and the remaining senders are dropped,
/// which their proposers treat as an unknown outcome.
async fn deliver_results(
    mut results: impl Stream<Item = ProposalWriteResult> + Unpin,
    responders: Vec<oneshot::Sender<ProposalWriteResult>>,
) {
    for responder in responders {
        let Some(write_result) = results.next().await else { return };
        // Fails only if the proposer has timed out.
        let _ = responder.send(write_result);
    }
}

fn write_result<R: Runtime>(result: WriteResult<Types<R>>) -> ProposalWriteResult {
    match result {
        Ok(response) => Ok((response.log_id.index, response.response)),
        Err(error) => Err(propose_error(&error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_result_stream_that_ends_early_is_not_polled_again() {
        // Like Raft's own stream, this one panics if it is polled after it has ended.
        let results = futures_util::stream::unfold(true, |is_first| async move {
            is_first.then_some((Err(ProposeError::OutcomeUnknown), false))
        });
        let (responders, mut outcomes): (Vec<_>, Vec<_>) = (0..3).map(|_| oneshot::channel()).unzip();
        deliver_results(Box::pin(results), responders).await;
        assert_eq!(Vec::from_iter(outcomes.iter_mut().map(|outcome| outcome.try_recv().is_ok())), [true, false, false]);
    }
}
