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
use crate::log::{LogEntry, Vote, WriteKind};
use crate::raft::{
    Types, append_result_from_raft, append_to_raft, raft_snapshot, transfer_reply_from_raft, transfer_to_raft,
    vote_from_raft, vote_reply_from_raft, vote_request_to_raft, vote_to_raft,
};
use crate::runtime::{Runtime, blocking};
use crate::snapshot::{ReceiveError, Received};
use crate::transport::{
    AppendRequest, BoxStream, ChunkReply, MessageError, PeerCall, PeerReply, PeerRequest, PeerResponse, PeerService,
    ProposalsReply, ReadIndexReply, Rejection, RejectionCode, SnapshotChunk,
};

/// Several snapshot chunks are in flight at once, and may arrive out of order. A chunk that is at most this many bytes
/// early waits for the missing ones.
const MAX_EARLY_BYTES: u64 = 4 << 20;
/// The maximum number of proposal messages from one node that are handled concurrently.
const MAX_CONCURRENT_MESSAGES: usize = 8;

impl<R: Runtime> PeerService for ReplicatedStore<R> {
    fn receive(&self, from: NodeId, request: PeerRequest) -> BoxFuture<'static, PeerResponse> {
        let inner = self.inner.clone();
        Box::pin(async move {
            let served = serve(&inner, from, request).await;
            inner.response(served.unwrap_or_else(PeerReply::Refused))
        })
    }

    fn receive_stream(&self, from: NodeId, requests: BoxStream<PeerRequest>) -> BoxStream<PeerResponse> {
        serve_stream(self.inner.clone(), from, requests.map(Ok))
    }

    fn receive_encoded(&self, from: NodeId, request: Bytes) -> BoxFuture<'static, Bytes> {
        match PeerRequest::decode(request) {
            Ok(request) => {
                let response = self.receive(from, request);
                Box::pin(async move { response.await.encode() })
            }
            Err(error) => {
                let rejected = self.inner.response(PeerReply::Refused(decode_rejection(&error)));
                Box::pin(std::future::ready(rejected.encode()))
            }
        }
    }

    fn receive_stream_encoded(&self, from: NodeId, requests: BoxStream<Bytes>) -> BoxStream<Bytes> {
        // The first undecodable message ends the stream, and the last response gives the reason.
        let requests = requests.map(PeerRequest::decode);
        let replies =
            serve_stream(self.inner.clone(), from, requests.map(|read| read.map_err(|e| decode_rejection(&e))));
        Box::pin(replies.map(|response| response.encode()))
    }
}

fn decode_rejection(error: &MessageError) -> Rejection {
    let code = match error {
        MessageError::OtherFormat { .. } => RejectionCode::NewerFormat,
        MessageError::NotAMessage | MessageError::Malformed { .. } => RejectionCode::Malformed,
    };
    Rejection::new(code, error.to_string())
}

fn stopped() -> Rejection {
    Rejection::new(RejectionCode::Stopped, ProposeError::Stopped.to_string())
}

fn malformed(error: &io::Error) -> Rejection {
    Rejection::new(RejectionCode::Malformed, error.to_string())
}

impl<R: Runtime> Inner<R> {
    fn vote(&self) -> Vote {
        vote_from_raft(&self.raft.metrics().borrow_watched().vote)
    }

    fn response(&self, reply: PeerReply) -> PeerResponse {
        PeerResponse { incarnation: self.incarnation, from: self.node_id, now_ms: self.time.local_ms(), reply }
    }

    /// Checks that a request comes from its claimed sender, is addressed to this node, and has this cluster's
    /// incarnation ID, which changes with each restore or recovery. The request must then pass the `Gate`, which blocks
    /// cloned machines and nodes that were restored from a disk snapshot.
    async fn check(&self, from: NodeId, request: &PeerRequest) -> Result<(), Rejection> {
        let rejected = |code, message| Err(Rejection::new(code, message));
        if request.incarnation != self.incarnation {
            let found = request.incarnation;
            let expected = self.incarnation;
            let message = format!(
                "the sender belongs to another cluster, or one of the two nodes predates a restore or recovery \
                 (incarnation ID {found:016x}, expected {expected:016x})"
            );
            return rejected(RejectionCode::OtherIncarnation, message);
        }
        if self.machine.hub.view().get::<Tombstone>(&from.to_string()).is_some() {
            return rejected(RejectionCode::NodeRemoved, format!("node {from} was removed from this cluster"));
        }
        if request.to != self.node_id {
            let message = format!("the request is for node {}, but this is node {}", request.to, self.node_id);
            return rejected(RejectionCode::OtherNode, message);
        }
        let claimed = request.call.claimed_sender();
        if request.from != from || claimed.is_some_and(|claimed_sender| claimed_sender != from.0) {
            return rejected(
                RejectionCode::OtherSender,
                format!("the request claims a sender other than the authenticated node {from}"),
            );
        }
        let mut stopping = self.stopping.subscribe();
        tokio::select! {
            biased;
            allowed = self.gate.may_serve(from, request.header.as_ref(), &request.call, || self.log.state()) => allowed?,
            _ = stopping.wait_for(|stopping| *stopping) => {}
        }
        if self.has_failed() { Err(stopped()) } else { Ok(()) }
    }
}

impl PeerCall {
    /// Returns the leader or candidate that a request names. Only that node itself may send the request.
    fn claimed_sender(&self) -> Option<u64> {
        match self {
            PeerCall::Append(request) => Some(request.vote.node_id),
            PeerCall::Vote(request) | PeerCall::PreVote(request) => Some(request.vote.node_id),
            PeerCall::Transfer(request) => Some(request.from.node_id),
            PeerCall::Snapshot(chunk) => Some(chunk.vote.node_id),
            PeerCall::Propose(_) | PeerCall::Proposals(_) | PeerCall::ReadIndex(_) | PeerCall::Check(_) => None,
        }
    }
}

async fn serve<R: Runtime>(inner: &Arc<Inner<R>>, from: NodeId, request: PeerRequest) -> Result<PeerReply, Rejection> {
    inner.check(from, &request).await?;
    inner.network.update_address_from_request(from, &request.address);
    match request.call {
        PeerCall::Append(request) => {
            inner.record_leader_request(from);
            let _reservation = reserve_space(inner, &request).await?;
            let request = append_to_raft::<R>(request).map_err(|error| malformed(&error))?;
            let response = inner.raft.append_entries(request).await.map_err(|_fatal| stopped())?;
            Ok(PeerReply::Append(append_result_from_raft::<R>(&response)))
        }
        PeerCall::Vote(request) => {
            let response =
                inner.raft.vote(vote_request_to_raft(request, inner.vote())).await.map_err(|_fatal| stopped())?;
            Ok(PeerReply::Vote(vote_reply_from_raft(&response)))
        }
        PeerCall::PreVote(request) => {
            let response =
                inner.raft.pre_vote(vote_request_to_raft(request, inner.vote())).await.map_err(|_fatal| stopped())?;
            Ok(PeerReply::Vote(vote_reply_from_raft(&response)))
        }
        PeerCall::Transfer(request) => {
            let request = transfer_to_raft(request);
            let response = inner.raft.handle_transfer_leader(request).await.map_err(|_fatal| stopped())?;
            Ok(PeerReply::Transfer(transfer_reply_from_raft(&response)))
        }
        PeerCall::Snapshot(chunk) => receive_chunk(inner, chunk).await.map(PeerReply::Snapshot),
        PeerCall::Propose(request) => {
            forward::receive(inner, from, request, Arrival::Single).await.map(PeerReply::Propose)
        }
        PeerCall::Proposals(request) => Ok(PeerReply::Proposals(forward::receive_all(inner, from, request).await)),
        PeerCall::Check(check) => {
            let requester = request.header.as_ref().map(|header| &header.sender);
            // Boxed because it would otherwise enlarge every request's future.
            Ok(PeerReply::Check(Box::pin(inner.handle_check(from, requester, check)).await))
        }
        PeerCall::ReadIndex(_) => match read::read_index(inner).await {
            Ok(index) => Ok(PeerReply::ReadIndex(ReadIndexReply { index })),
            Err(error) => Err(inner.rejection(&error)),
        },
    }
}

/// Stores a snapshot chunk, and has Raft install the snapshot once it is complete.
async fn receive_chunk<R: Runtime>(inner: &Arc<Inner<R>>, chunk: SnapshotChunk) -> Result<ChunkReply, Rejection> {
    let deadline = Instant::now() + inner.timing.election_max;
    loop {
        // Enable the notification before the attempt, so that no chunk stored between the attempt and the wait is
        // missed.
        let mut other_stored = std::pin::pin!(inner.chunk_stored.notified());
        other_stored.as_mut().enable();
        let reply = store_chunk(inner, &chunk).await?;
        let is_early = reply.have < chunk.offset && chunk.offset - reply.have <= MAX_EARLY_BYTES;
        if !is_early || tokio::time::timeout_at(deadline, other_stored).await.is_err() {
            return Ok(reply);
        }
    }
}

async fn store_chunk<R: Runtime>(inner: &Arc<Inner<R>>, chunk: &SnapshotChunk) -> Result<ChunkReply, Rejection> {
    // The same snapshot may arrive a second time while the first is being installed.
    let _one_at_a_time = inner.install_lock.lock().await;
    let vote = chunk.vote;
    let id = chunk.id;
    if inner.machine.hub.view().index() >= id.index {
        return Ok(ChunkReply { have: id.total, installed: Some(inner.vote()) });
    }
    let (machine, owned_chunk) = (inner.machine.clone(), chunk.clone());
    let received = blocking(machine.snapshots.blocks(), move || Ok(machine.snapshots.receive(&owned_chunk))).await;
    inner.chunk_stored.notify_waiters();
    let snapshot = match received.unwrap_or_else(|error| Err(ReceiveError::Io(error))) {
        Ok(Received::Partial(have)) => return Ok(ChunkReply { have, installed: None }),
        Ok(Received::Complete(snapshot)) => snapshot,
        Err(error @ (ReceiveError::Corrupt | ReceiveError::Unreadable(_))) => {
            tracing::warn!(%error, index = id.index, "rejected a Raft snapshot from the leader");
            return Err(Rejection::new(RejectionCode::SnapshotDamaged, error.to_string()));
        }
        Err(ReceiveError::Io(error)) => return Err(storage_rejection(&error)),
    };
    let full_snapshot = raft_snapshot(snapshot.clone()).map_err(|error| malformed(&error))?;
    let installed = inner.raft.install_full_snapshot(vote_to_raft(vote), full_snapshot).await;
    let installed = installed.map_err(|_fatal| stopped())?;
    let machine = inner.machine.clone();
    let cleaned_up = blocking(machine.snapshots.blocks(), move || machine.snapshots.clean_up(&snapshot)).await;
    // The next snapshot also removes the leftover files.
    if let Err(error) = cleaned_up {
        tracing::warn!(%error, "cannot clean up after installing a received Raft snapshot");
    }
    Ok(ChunkReply { have: id.total, installed: Some(vote_from_raft(&installed.vote)) })
}

fn storage_rejection(error: &io::Error) -> Rejection {
    let code = if is_disk_full(error) { RejectionCode::DiskFull } else { RejectionCode::Storage };
    Rejection::new(code, format!("cannot store the Raft snapshot: {error}"))
}

/// Serves a stream of either proposals or Raft entries. The first message determines which.
fn serve_stream<R: Runtime>(
    inner: Arc<Inner<R>>,
    from: NodeId,
    requests: impl Stream<Item = Result<PeerRequest, Rejection>> + Send + 'static,
) -> BoxStream<PeerResponse> {
    let responses = async move {
        let mut requests = Box::pin(requests.peekable());
        match requests.as_mut().peek().await {
            Some(Ok(PeerRequest { call: PeerCall::Proposals(_), .. })) => proposal_stream(inner, from, requests),
            Some(Ok(_) | Err(_)) | None => append_stream(inner, from, requests),
        }
    };
    Box::pin(stream::once(responses).flatten())
}

/// Executes proposals as they arrive, several messages at a time. A message that fails the checks is rejected without
/// ending the stream, so that the outcome of later messages stays known. An undecodable message ends the stream.
fn proposal_stream<R: Runtime>(
    inner: Arc<Inner<R>>,
    from: NodeId,
    requests: impl Stream<Item = Result<PeerRequest, Rejection>> + Send + 'static,
) -> BoxStream<PeerResponse> {
    let replies = requests.map(move |request| {
        let inner = inner.clone();
        async move {
            let reply = match request {
                Ok(request) => handle_proposals(&inner, from, request).await,
                Err(decode_rejection) => Err(decode_rejection),
            };
            let is_open = reply.is_ok();
            (inner.response(reply.map_or_else(PeerReply::Refused, PeerReply::Proposals)), is_open)
        }
    });
    // The rejection is the last response.
    let replies = replies.buffered(MAX_CONCURRENT_MESSAGES).scan(true, |is_open, (response, next)| {
        std::future::ready(std::mem::replace(is_open, next).then_some(response))
    });
    Box::pin(replies)
}

async fn handle_proposals<R: Runtime>(
    inner: &Arc<Inner<R>>,
    from: NodeId,
    request: PeerRequest,
) -> Result<ProposalsReply, Rejection> {
    let checked = inner.check(from, &request).await;
    let PeerCall::Proposals(request) = request.call else {
        return Err(Rejection::new(RejectionCode::Malformed, "this stream accepts only proposals"));
    };
    match checked {
        Ok(()) => Ok(forward::receive_all(inner, from, request).await),
        Err(rejection) => Ok(request.proposals.iter().map(|_proposal| Err(rejection.clone())).collect()),
    }
}

/// Reserves log space for a leader's entries, so that Raft never encounters a full disk. Without space, the request is
/// rejected and the leader retries later. Part of the log's space is normally available only to deletes. Here any entry
/// may use it, because the leader has already applied that restriction on its own disk.
async fn reserve_space<R: Runtime>(
    inner: &Inner<R>,
    request: &AppendRequest,
) -> Result<Option<Reservation>, Rejection> {
    if request.entries.is_empty() {
        return Ok(None);
    }
    let bytes = request.entries.iter().map(LogEntry::approximate_size).sum();
    let deadline = Instant::now() + inner.timing.election_max;
    let reserved = reserve_bytes(inner, bytes, WriteKind::DeletesOnly, deadline).await;
    reserved.map(Some).map_err(|error| inner.rejection(&error))
}

/// Checks an append request, and reserves log space for its entries.
async fn accept<R: Runtime>(
    inner: &Inner<R>,
    from: NodeId,
    request: PeerRequest,
) -> Result<(AppendEntriesRequest<Types<R>>, Option<Reservation>), Rejection> {
    inner.check(from, &request).await?;
    let PeerCall::Append(append) = request.call else {
        return Err(Rejection::new(RejectionCode::Malformed, "this stream accepts only log entries"));
    };
    inner.record_leader_request(from);
    let reserved = reserve_space(inner, &append).await?;
    Ok((append_to_raft::<R>(append).map_err(|error| malformed(&error))?, reserved))
}

/// The in-flight requests of one append stream.
#[derive(Default)]
struct InFlight {
    /// The log space that each request has reserved, in order.
    reserved: VecDeque<Option<Reservation>>,
    /// Why the stream has ended.
    rejected: Option<Rejection>,
}

/// Passes incoming entries to Raft. A rejected request ends the stream, and its rejection follows the responses to the
/// earlier requests.
fn append_stream<R: Runtime>(
    inner: Arc<Inner<R>>,
    from: NodeId,
    requests: impl Stream<Item = Result<PeerRequest, Rejection>> + Send + 'static,
) -> BoxStream<PeerResponse> {
    let in_flight = Arc::new(Mutex::new(InFlight::default()));
    let accept_state = in_flight.clone();
    let reply_state = in_flight.clone();
    let end_state = in_flight;
    let shared_inner = inner.clone();
    let accepted = requests.then(move |request| {
        let inner = shared_inner.clone();
        async move { accept(&inner, from, request?).await }
    });
    let accepted = accepted.scan((), move |(), accepted| {
        let mut in_flight = accept_state.lock().unwrap_or_else(PoisonError::into_inner);
        let request = match accepted {
            Ok((request, reserved)) => {
                in_flight.reserved.push_back(reserved);
                Some(request)
            }
            Err(rejection) => {
                in_flight.rejected = Some(rejection);
                None
            }
        };
        std::future::ready(request)
    });
    let replies = inner.raft.stream_append(accepted).map(move |appended| {
        // Dropped outside of the lock.
        let _reservation = reply_state.lock().unwrap_or_else(PoisonError::into_inner).reserved.pop_front();
        match appended {
            Ok(appended) => PeerReply::Append(append_result_from_raft::<R>(&appended)),
            Err(_fatal) => PeerReply::Refused(stopped()),
        }
    });
    let last = stream::once(async move { end_state.lock().unwrap_or_else(PoisonError::into_inner).rejected.take() });
    let last = last.filter_map(|rejection| std::future::ready(rejection.map(PeerReply::Refused)));
    Box::pin(replies.chain(last).map(move |reply| inner.response(reply)))
}
