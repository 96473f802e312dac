//! Sends this node's proposals to the leader, batched into messages on one stream.
//!
//! Proposals for the leader are queued here, and each caller waits for its own response. A task takes all queued
//! proposals, sends them as one message, and distributes the results. A single proposal is therefore not delayed, and
//! many proposals cost the leader little more than one. One message in flight is enough: the leader commits batches
//! sequentially, so a second message would only wait there.
//!
//! Invariant: once the stream is open, a proposal that has left the queue may have been executed, so without a response
//! its outcome is unknown. A proposal that is still queued when the stream ends was definitely not sent.

use std::sync::{Arc, Mutex, PoisonError};

use futures_util::{Stream, StreamExt, TryFutureExt, TryStreamExt, stream};
use jaco_types::NodeId;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::super::Inner;
use crate::runtime::Runtime;
use crate::transport::{
    PeerCall, PeerReply, ProposalReply, ProposalRequest, ProposalsRequest, RaftTarget, TransportError,
};

/// The maximum number of proposals in a message, and in the queue.
const MAX_PROPOSALS: usize = 1024;
/// No further proposal is added to a message once it has this many bytes.
const MAX_BYTES: usize = 512 * 1024;
/// How long the leader may be unresponsive while a response is pending, as a multiple of `election_max`. Its heartbeats
/// count as activity.
const UNRESPONSIVE_TIMEOUT_FACTOR: u32 = 4;

type ForwardResult = Result<ProposalReply, TransportError>;

struct Queued {
    proposal: ProposalRequest,
    response: oneshot::Sender<ForwardResult>,
}

/// Forwards this node's proposals to the leader, on one stream at a time.
pub(in crate::replicated_store) struct Forwarder {
    current: Mutex<Option<LeaderStream>>,
    new_streams: mpsc::UnboundedSender<NewStream>,
}

struct LeaderStream {
    target: RaftTarget,
    queue: mpsc::Sender<Queued>,
}

/// A stream that [`run`] must open.
struct NewStream {
    target: RaftTarget,
    queue: mpsc::Receiver<Queued>,
}

/// The receiving end, for [`run`].
pub(in crate::replicated_store) struct NewStreams(mpsc::UnboundedReceiver<NewStream>);

impl Forwarder {
    pub(in crate::replicated_store) fn new() -> (Forwarder, NewStreams) {
        let (new_streams, receiver) = mpsc::unbounded_channel();
        (Forwarder { current: Mutex::new(None), new_streams }, NewStreams(receiver))
    }

    /// Sends a proposal to `target` and waits for the response. The caller sets the deadline.
    pub(super) async fn send(&self, target: &RaftTarget, proposal: ProposalRequest) -> ForwardResult {
        let (response, receiver) = oneshot::channel();
        if self.queue(target).send(Queued { proposal, response }).await.is_err() {
            return Err(not_sent_error());
        }
        // No response means that the store has stopped.
        receiver.await.unwrap_or(Err(TransportError::TimedOut))
    }

    /// Returns the queue of the stream to this node. Opens a new stream if the current one goes to another node or has
    /// ended.
    fn queue(&self, target: &RaftTarget) -> mpsc::Sender<Queued> {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(stream) = current.as_ref().filter(|stream| stream.target == *target && !stream.queue.is_closed()) {
            return stream.queue.clone();
        }
        let (queue, receiver) = mpsc::channel(MAX_PROPOSALS);
        // Fails only if the store has stopped, in which case the queue is closed as well.
        let _ = self.new_streams.send(NewStream { target: target.clone(), queue: receiver });
        *current = Some(LeaderStream { target: target.clone(), queue: queue.clone() });
        queue
    }
}

/// Returns the error for a proposal that was still queued when the stream ended.
fn not_sent_error() -> TransportError {
    TransportError::Unreachable { reason: "the stream to the node was closed".to_owned() }
}

/// Opens and serves the streams until the store stops. Proposals that are still waiting at that point have an unknown
/// outcome.
pub(in crate::replicated_store) async fn run<R: Runtime>(inner: Arc<Inner<R>>, mut new_streams: NewStreams) {
    let mut stopping = inner.stopping.subscribe();
    let mut stream_tasks = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            _ = stopping.wait_for(|stopping| *stopping) => return,
            new_stream = new_streams.0.recv() => match new_stream {
                Some(new_stream) => drop(stream_tasks.spawn(serve(inner.clone(), new_stream))),
                None => return,
            },
            Some(_ended) = stream_tasks.join_next() => {}
        }
    }
}

/// Opens a stream, and serves it until it ends.
async fn serve<R: Runtime>(inner: Arc<Inner<R>>, NewStream { target, queue }: NewStream) {
    let leader = target.node_id;
    let network = inner.network.clone();
    let (messages, mut outgoing) = mpsc::channel(1);
    let requests = stream::poll_fn(move |context| outgoing.poll_recv(context))
        .map(move |message| network.request(leader, PeerCall::Proposals(message)));
    // Only a failure to open the stream proves that the leader has received nothing.
    let map_stream_error = |error| match error {
        TransportError::Rejected(_) => error,
        TransportError::Unreachable { .. } | TransportError::TimedOut => TransportError::TimedOut,
    };
    let opening = inner.network.stream(target, Box::pin(requests));
    let responses = opening.map_ok(|responses| responses.map_err(map_stream_error)).try_flatten_stream().boxed();
    exchange(queue, messages, responses, || response_overdue(&inner, leader)).await;
}

/// Sends queued proposals and distributes their results, until a message fails or another stream replaces this one.
async fn exchange<F: Future<Output = ()>>(
    mut queue: mpsc::Receiver<Queued>,
    messages: mpsc::Sender<ProposalsRequest>,
    responses: impl Stream<Item = Result<PeerReply, TransportError>>,
    response_overdue: impl Fn() -> F,
) {
    let mut responses = std::pin::pin!(responses);
    let unsent_error = loop {
        let first = tokio::select! {
            biased;
            // Detect a broken stream while it is idle. If the next proposal were sent on that stream, its outcome would
            // be unknown.
            ended = responses.next() => break match ended {
                Some(Err(rejected @ TransportError::Rejected(_))) => rejected,
                Some(_) | None => not_sent_error(),
            },
            first = queue.recv() => first,
        };
        let Some(first) = first else { return };
        let (proposals, callers) = gather(first, &mut queue);
        if proposals.is_empty() {
            continue;
        }
        // The channel is empty, because the last message has received its response. If the channel is closed, the
        // response stream ends with the reason.
        let _ = messages.try_send(ProposalsRequest { proposals });
        let response = tokio::select! {
            biased;
            response = responses.next() => response.unwrap_or(Err(TransportError::TimedOut)),
            () = response_overdue() => Err(TransportError::TimedOut),
        };
        if deliver_results(response, callers).is_err() {
            break not_sent_error();
        }
    };
    queue.close();
    while let Some(queued) = queue.recv().await {
        let _ = queued.response.send(Err(unsent_error.clone()));
    }
}

/// Takes the proposals for one message from the queue, skipping those whose caller has stopped waiting.
fn gather(
    first: Queued,
    queue: &mut mpsc::Receiver<Queued>,
) -> (Vec<ProposalRequest>, Vec<oneshot::Sender<ForwardResult>>) {
    let mut proposals = Vec::new();
    let mut callers = Vec::new();
    let mut bytes = 0;
    let queued = std::iter::once(first).chain(std::iter::from_fn(|| queue.try_recv().ok()));
    for Queued { proposal, response } in queued.filter(|queued| !queued.response.is_closed()).take(MAX_PROPOSALS) {
        bytes += proposal.entry.len();
        proposals.push(proposal);
        callers.push(response);
        if bytes >= MAX_BYTES {
            break;
        }
    }
    (proposals, callers)
}

/// Delivers each result to its caller, if that is still waiting. An error for the whole message goes to all callers,
/// and is returned.
fn deliver_results(
    response: Result<PeerReply, TransportError>,
    callers: Vec<oneshot::Sender<ForwardResult>>,
) -> Result<(), TransportError> {
    let error = match response {
        Ok(PeerReply::Proposals(response)) if response.results.len() == callers.len() => {
            for (caller, result) in callers.into_iter().zip(response.results) {
                let _ = caller.send(result.into_result().map_err(TransportError::Rejected));
            }
            return Ok(());
        }
        Ok(_mismatched) => TransportError::TimedOut,
        Err(error) => error,
    };
    for caller in callers {
        let _ = caller.send(Err(error.clone()));
    }
    Err(error)
}

/// Resolves when the wait for a response from `leader` should end, which is in any of these cases:
/// - The leader has a successor, which can determine a proposal's outcome from its request ID.
/// - The leader is unresponsive.
/// - All callers have reached their deadline.
async fn response_overdue<R: Runtime>(inner: &Inner<R>, leader: NodeId) {
    let since = Instant::now();
    loop {
        // Once a successor is known, the old leader has one more retry interval to respond.
        let has_successor = inner.has_successor(leader);
        tokio::time::sleep(inner.timing.retry).await;
        let waited = since.elapsed();
        let idle_time = inner.last_leader.since_contact(leader).map_or(waited, |idle_time| idle_time.min(waited));
        if has_successor
            || idle_time > UNRESPONSIVE_TIMEOUT_FACTOR * inner.timing.election_max
            || waited > inner.limits.request_timeout
        {
            return;
        }
    }
}

#[cfg(test)]
mod tests;
