//! Handles requests from other nodes: Raft messages, snapshots, proposals and reads.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use jaco_state::{BoxFuture, ProposeError};
use jaco_types::{NodeId, Tombstone};
use openraft::async_runtime::WatchReceiver;
use openraft::raft::AppendEntriesRequest;
use tokio::time::Instant;

use super::append::{Reservation, reserve_bytes};
use super::batching::Arrival;
use super::{Inner, ReplicatedStore, forward, read};
use crate::data_dir::is_disk_full;
use crate::log::{Demand, LogEntry};
use crate::raft::{
    AppendShape, Types, append_response_from_raft, append_to_raft, appended_from_raft, raft_snapshot, transfer_to_raft,
    transferred_from_raft, vote_answer_from_raft, vote_from_raft, vote_request_to_raft, vote_to_raft,
};
use crate::runtime::{Runtime, blocking};
use crate::snapshot::{ReceiveError, Received};
use crate::transport::{
    AppendRequest, BoxStream, ChunkAnswer, MessageError, PeerAnswer, PeerCall, PeerRequest, PeerResponse, PeerService,
    ProposalsAnswer, ReadIndexAnswer, Refusal, RefusalCode, SnapshotChunk,
};

/// Several snapshot chunks are in flight at once, and may arrive out of order. A chunk that is at most this many bytes
/// early waits for the missing ones.
const EARLY_BYTES: u64 = 4 << 20;
/// The maximum number of proposal messages from one node that are handled concurrently.
const CONCURRENT_MESSAGES: usize = 8;

impl<R: Runtime> PeerService for ReplicatedStore<R> {
    fn receive(&self, from: NodeId, request: PeerRequest) -> BoxFuture<'static, PeerResponse> {
        let inner = self.inner.clone();
        Box::pin(async move {
            let served = serve(&inner, from, request).await;
            inner.response(served.unwrap_or_else(PeerAnswer::Refused))
        })
    }

    fn receive_stream(&self, from: NodeId, requests: BoxStream<PeerRequest>) -> BoxStream<PeerResponse> {
        stream_of(self.inner.clone(), from, requests.map(Ok))
    }

    fn receive_encoded(&self, from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes> {
        match PeerRequest::decode(request) {
            Ok(request) => {
                let response = self.receive(from, request);
                Box::pin(async move { response.await.encode() })
            }
            Err(error) => {
                let refused = self.inner.response(PeerAnswer::Refused(unreadable(&error)));
                Box::pin(std::future::ready(refused.encode()))
            }
        }
    }

    fn receive_stream_encoded(&self, from: NodeId, requests: BoxStream<Bytes>) -> BoxStream<Bytes> {
        // The first undecodable message ends the stream, and the last response gives the reason.
        let requests = requests.map(PeerRequest::decode);
        let answers = stream_of(self.inner.clone(), from, requests.map(|read| read.map_err(|e| unreadable(&e))));
        Box::pin(answers.map(|response| response.encode()))
    }
}

fn unreadable(error: &MessageError) -> Refusal {
    let code = match error {
        MessageError::OtherFormat { .. } => RefusalCode::NewerFormat,
        MessageError::NotAMessage | MessageError::Malformed { .. } => RefusalCode::Malformed,
    };
    Refusal::new(code, error.to_string())
}

fn stopped() -> Refusal {
    Refusal::new(RefusalCode::Stopped, ProposeError::Stopped.to_string())
}

fn malformed(error: &io::Error) -> Refusal {
    Refusal::new(RefusalCode::Malformed, error.to_string())
}

impl<R: Runtime> Inner<R> {
    fn response(&self, answer: PeerAnswer) -> PeerResponse {
        PeerResponse { incarnation: self.incarnation, from: self.node_id, now_ms: self.time.own(), answer }
    }

    /// Checks that a request comes from the node that it claims, is addressed to this node, and has this cluster's
    /// incarnation ID. The gate must then admit it.
    async fn check(&self, from: NodeId, request: &PeerRequest) -> Result<(), Refusal> {
        let refused = |code, message| Err(Refusal::new(code, message));
        if request.incarnation != self.incarnation {
            let found = request.incarnation;
            let expected = self.incarnation;
            let message = format!(
                "the request is for incarnation {found:016x}, but this node belongs to incarnation {expected:016x}"
            );
            return refused(RefusalCode::OtherIncarnation, message);
        }
        if self.machine.hub.view().get::<Tombstone>(&from.to_string()).is_some() {
            return refused(RefusalCode::NodeRemoved, format!("node {from} was removed from this cluster"));
        }
        if request.to != self.node_id {
            let message = format!("the request is for node {}, but this is node {}", request.to, self.node_id);
            return refused(RefusalCode::OtherNode, message);
        }
        let voting = request.call.voter();
        if request.from != from || voting.is_some_and(|voter| voter != from.0) {
            return refused(
                RefusalCode::OtherSender,
                format!("the request claims a sender other than the authenticated node {from}"),
            );
        }
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            allowed = self.gate.may_answer(from, request.preface.as_ref(), &request.call, || self.log.state()) => allowed?,
            _ = stopping.wait_for(|stopping| *stopping) => {}
        }
        if self.has_failed() { Err(stopped()) } else { Ok(()) }
    }
}

impl PeerCall {
    /// Returns the leader or candidate that a request names. Only that node itself may send the request.
    fn voter(&self) -> Option<u64> {
        match self {
            PeerCall::Append(request) => Some(request.vote.node_id),
            PeerCall::Vote(request) | PeerCall::PreVote(request) => Some(request.vote.node_id),
            PeerCall::Transfer(request) => Some(request.from.node_id),
            PeerCall::Snapshot(chunk) => Some(chunk.vote.node_id),
            PeerCall::Propose(_) | PeerCall::Proposals(_) | PeerCall::ReadIndex(_) | PeerCall::Check(_) => None,
        }
    }
}

async fn serve<R: Runtime>(inner: &Arc<Inner<R>>, from: NodeId, request: PeerRequest) -> Result<PeerAnswer, Refusal> {
    inner.check(from, &request).await?;
    inner.network.address_from_request(from, &request.address);
    match request.call {
        PeerCall::Append(request) => {
            inner.note_request_of_leader(from);
            let shape = AppendShape::of(&request);
            let _room = reserve_room(inner, &request).await?;
            let request = append_to_raft::<R>(request).map_err(|error| malformed(&error))?;
            let response = inner.raft.append_entries(request).await.map_err(|_fatal| stopped())?;
            Ok(PeerAnswer::Append(append_response_from_raft(&response, &shape)))
        }
        PeerCall::Vote(request) => {
            let response = inner.raft.vote(vote_request_to_raft(request)).await.map_err(|_fatal| stopped())?;
            Ok(PeerAnswer::Vote(vote_answer_from_raft(&response)))
        }
        PeerCall::PreVote(request) => {
            let response = inner.raft.pre_vote(vote_request_to_raft(request)).await.map_err(|_fatal| stopped())?;
            Ok(PeerAnswer::Vote(vote_answer_from_raft(&response)))
        }
        PeerCall::Transfer(request) => {
            let request = transfer_to_raft(request);
            let response = inner.raft.handle_transfer_leader(request).await.map_err(|_fatal| stopped())?;
            Ok(PeerAnswer::Transfer(transferred_from_raft(&response)))
        }
        PeerCall::Snapshot(chunk) => receive_chunk(inner, chunk).await.map(PeerAnswer::Snapshot),
        PeerCall::Propose(request) => {
            forward::receive(inner, from, request, Arrival::Single).await.map(PeerAnswer::Propose)
        }
        PeerCall::Proposals(request) => Ok(PeerAnswer::Proposals(forward::receive_all(inner, from, request).await)),
        PeerCall::Check(check) => {
            let asking = request.preface.as_ref().map(|preface| &preface.sender);
            // Boxed because it would otherwise enlarge every request's future.
            Ok(PeerAnswer::Check(Box::pin(inner.answer_check(from, asking, check)).await))
        }
        PeerCall::ReadIndex(_) => match read::read_index(inner).await {
            Ok(index) => Ok(PeerAnswer::ReadIndex(ReadIndexAnswer { index })),
            Err(error) => Err(inner.refusal(&error)),
        },
    }
}

/// Stores a snapshot chunk, and has Raft install the snapshot once it is complete.
async fn receive_chunk<R: Runtime>(inner: &Arc<Inner<R>>, chunk: SnapshotChunk) -> Result<ChunkAnswer, Refusal> {
    let patience = Instant::now() + inner.timing.election_max;
    loop {
        // Enable the notification before the attempt, so that no chunk stored between the attempt and the wait is
        // missed.
        let mut other_stored = std::pin::pin!(inner.chunk_stored.notified());
        other_stored.as_mut().enable();
        let answer = store_chunk(inner, &chunk).await?;
        let is_early = answer.have < chunk.offset && chunk.offset - answer.have <= EARLY_BYTES;
        if !is_early || tokio::time::timeout_at(patience, other_stored).await.is_err() {
            return Ok(answer);
        }
    }
}

async fn store_chunk<R: Runtime>(inner: &Arc<Inner<R>>, chunk: &SnapshotChunk) -> Result<ChunkAnswer, Refusal> {
    // The same snapshot may arrive a second time while the first is being installed.
    let _one_at_a_time = inner.installing.lock().await;
    let vote = chunk.vote;
    let id = chunk.id;
    if inner.machine.hub.view().index() >= id.index {
        let vote = vote_from_raft(&inner.raft.metrics().borrow_watched().vote);
        return Ok(ChunkAnswer { have: id.total, installed: Some(vote) });
    }
    let (machine, owned_chunk) = (inner.machine.clone(), chunk.clone());
    let received = blocking(machine.snapshots.blocks(), move || Ok(machine.snapshots.receive(&owned_chunk))).await;
    inner.chunk_stored.notify_waiters();
    let snapshot = match received.unwrap_or_else(|error| Err(ReceiveError::Io(error))) {
        Ok(Received::Partly(have)) => return Ok(ChunkAnswer { have, installed: None }),
        Ok(Received::Whole(snapshot)) => snapshot,
        Err(error @ (ReceiveError::Damaged | ReceiveError::Unreadable(_))) => {
            tracing::warn!(%error, index = id.index, "rejected a Raft snapshot from the leader");
            return Err(Refusal::new(RefusalCode::SnapshotDamaged, error.to_string()));
        }
        Err(ReceiveError::Io(error)) => return Err(storage_refusal(&error)),
    };
    let handed_over = raft_snapshot(snapshot.clone()).map_err(|error| malformed(&error))?;
    let installed = inner.raft.install_full_snapshot(vote_to_raft(vote), handed_over).await;
    let installed = installed.map_err(|_fatal| stopped())?;
    let machine = inner.machine.clone();
    let forgotten = blocking(machine.snapshots.blocks(), move || machine.snapshots.forget(&snapshot)).await;
    // The next snapshot also removes the leftover files.
    if let Err(error) = forgotten {
        tracing::warn!(%error, "cannot clean up after installing a received Raft snapshot");
    }
    Ok(ChunkAnswer { have: id.total, installed: Some(vote_from_raft(&installed.vote)) })
}

fn storage_refusal(error: &io::Error) -> Refusal {
    let code = if is_disk_full(error) { RefusalCode::DiskFull } else { RefusalCode::Storage };
    Refusal::new(code, format!("cannot store the Raft snapshot: {error}"))
}

/// Serves a stream of either proposals or Raft entries. The first message determines which.
fn stream_of<R: Runtime>(
    inner: Arc<Inner<R>>,
    from: NodeId,
    requests: impl Stream<Item = Result<PeerRequest, Refusal>> + Send + 'static,
) -> BoxStream<PeerResponse> {
    let begun = async move {
        let mut requests = Box::pin(requests.peekable());
        match requests.as_mut().peek().await {
            Some(Ok(PeerRequest { call: PeerCall::Proposals(_), .. })) => proposal_stream(inner, from, requests),
            Some(Ok(_) | Err(_)) | None => append_stream(inner, from, requests),
        }
    };
    Box::pin(stream::once(begun).flatten())
}

/// Executes proposals as they arrive, several messages at a time. A message that fails the checks receives a response
/// like any other, so that the outcome of later messages stays known. An undecodable message ends the stream.
fn proposal_stream<R: Runtime>(
    inner: Arc<Inner<R>>,
    from: NodeId,
    requests: impl Stream<Item = Result<PeerRequest, Refusal>> + Send + 'static,
) -> BoxStream<PeerResponse> {
    let answers = requests.map(move |request| {
        let inner = inner.clone();
        async move {
            let answer = match request {
                Ok(request) => proposals(&inner, from, request).await,
                Err(unreadable) => Err(unreadable),
            };
            let goes_on = answer.is_ok();
            (inner.response(answer.map_or_else(PeerAnswer::Refused, PeerAnswer::Proposals)), goes_on)
        }
    });
    // The rejection is the last response.
    let answers = answers.buffered(CONCURRENT_MESSAGES).scan(true, |goes_on, (response, next)| {
        std::future::ready(std::mem::replace(goes_on, next).then_some(response))
    });
    Box::pin(answers)
}

async fn proposals<R: Runtime>(
    inner: &Arc<Inner<R>>,
    from: NodeId,
    request: PeerRequest,
) -> Result<ProposalsAnswer, Refusal> {
    let checked = inner.check(from, &request).await;
    let PeerCall::Proposals(request) = request.call else {
        return Err(Refusal::new(RefusalCode::Malformed, "this stream accepts only proposals"));
    };
    match checked {
        Ok(()) => Ok(forward::receive_all(inner, from, request).await),
        Err(refusal) => Ok(request.proposals.iter().map(|_proposal| Err(refusal.clone())).collect()),
    }
}

/// Reserves log space for a leader's entries, so that Raft never encounters a full disk. Without space, the request is
/// rejected and the leader retries later. Entries may use the reserve for deletes, because the leader has checked them
/// against its own reserve.
async fn reserve_room<R: Runtime>(inner: &Inner<R>, request: &AppendRequest) -> Result<Option<Reservation>, Refusal> {
    if request.entries.is_empty() {
        return Ok(None);
    }
    let bytes = request.entries.iter().map(LogEntry::weight).sum();
    let deadline = Instant::now() + inner.timing.election_max;
    let reserved = reserve_bytes(inner, bytes, Demand::DeletesOnly, deadline).await;
    reserved.map(Some).map_err(|error| inner.refusal(&error))
}

/// Checks an append request, and reserves log space for its entries.
async fn accept<R: Runtime>(
    inner: &Inner<R>,
    from: NodeId,
    request: PeerRequest,
) -> Result<(AppendEntriesRequest<Types<R>>, Option<Reservation>), Refusal> {
    inner.check(from, &request).await?;
    let PeerCall::Append(append) = request.call else {
        return Err(Refusal::new(RefusalCode::Malformed, "this stream accepts only log entries"));
    };
    inner.note_request_of_leader(from);
    let reserved = reserve_room(inner, &append).await?;
    Ok((append_to_raft::<R>(append).map_err(|error| malformed(&error))?, reserved))
}

/// The in-flight requests of one append stream.
#[derive(Default)]
struct UnderWay {
    /// The log space that each request has reserved, in order.
    reserved: VecDeque<Option<Reservation>>,
    /// Why the stream has ended.
    refused: Option<Refusal>,
}

/// Passes incoming entries to Raft. A rejected request ends the stream, and its rejection follows the responses to the
/// earlier requests.
fn append_stream<R: Runtime>(
    inner: Arc<Inner<R>>,
    from: NodeId,
    requests: impl Stream<Item = Result<PeerRequest, Refusal>> + Send + 'static,
) -> BoxStream<PeerResponse> {
    let under_way = Arc::new(Mutex::new(UnderWay::default()));
    let accepting = under_way.clone();
    let answering = under_way.clone();
    let ending = under_way;
    let serving = inner.clone();
    let accepted = requests.then(move |request| {
        let inner = serving.clone();
        async move { accept(&inner, from, request?).await }
    });
    let accepted = accepted.scan((), move |(), accepted| {
        let mut under_way = accepting.lock().unwrap_or_else(PoisonError::into_inner);
        let request = match accepted {
            Ok((request, reserved)) => {
                under_way.reserved.push_back(reserved);
                Some(request)
            }
            Err(refusal) => {
                under_way.refused = Some(refusal);
                None
            }
        };
        std::future::ready(request)
    });
    let answers = inner.raft.stream_append(accepted).map(move |appended| {
        // Dropped outside of the lock.
        let _written = answering.lock().unwrap_or_else(PoisonError::into_inner).reserved.pop_front();
        match appended {
            Ok(appended) => PeerAnswer::Append(appended_from_raft::<R>(&appended)),
            Err(_fatal) => PeerAnswer::Refused(stopped()),
        }
    });
    let last = stream::once(async move { ending.lock().unwrap_or_else(PoisonError::into_inner).refused.take() });
    let last = last.filter_map(|refusal| std::future::ready(refusal.map(PeerAnswer::Refused)));
    Box::pin(answers.chain(last).map(move |answer| inner.response(answer)))
}
