//! Sends openraft's requests to other nodes through our [`Transport`].

mod heartbeats;
mod snapshots;

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use jaco_types::{NodeId, NodeText};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RPCTypes, RaftNetworkFactory, RaftNetworkV2};

use super::convert::vote_from_raft;
use super::machine::RaftSnapshot;
use super::response_deadline::ResponseDeadline;
use super::revocable_stream::lend;
use super::types::{LeaderId, RaftNode, Types};
use super::wire::{
    append_from_raft, append_result_to_raft, transfer_from_raft, transfer_reply_to_raft, vote_reply_to_raft,
    vote_request_from_raft,
};
use crate::runtime::Runtime;
use crate::self_check::Gate;
use crate::snapshot::StoredSnapshot;
use crate::time::Clocks;
use crate::transport::append_reply::Outcome;
use crate::transport::{
    self, AppendReply, Flushed, PeerCall, PeerReply, PeerRequest, PeerResponse, RaftTarget, Transport, TransportError,
};
use heartbeats::HeartbeatStream;

/// The state that the links to all other nodes share.
#[derive(Clone)]
pub(crate) struct PeerNetwork {
    transport: Arc<dyn Transport>,
    node_id: NodeId,
    incarnation: u64,
    /// An append stream is abandoned if a response takes longer than this.
    append_timeout: Duration,
    addresses: Addresses,
    /// The address at which other nodes reach this node.
    local_address: String,
    gate: Arc<Gate>,
    /// The clocks of other nodes.
    pub(crate) clocks: Clocks,
}

/// The latest known addresses of other nodes. openraft keeps using a link's original address even after the node has
/// moved.
#[derive(Clone, Default)]
struct Addresses(Arc<Mutex<BTreeMap<NodeId, NodeAddress>>>);

struct NodeAddress {
    /// The address in the Raft membership. It may be outdated, and openraft passes it again for each new link.
    in_membership: String,
    /// The latest known address.
    newest: String,
}

impl Addresses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, NodeAddress>> {
        // A panic elsewhere leaves the map consistent, because each update is a single step.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PeerNetwork {
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        node_id: NodeId,
        incarnation: u64,
        append_timeout: Duration,
        gate: Arc<Gate>,
    ) -> Self {
        let addresses = Addresses::default();
        let clocks = Clocks::default();
        PeerNetwork {
            transport,
            node_id,
            incarnation,
            append_timeout,
            addresses,
            local_address: String::new(),
            gate,
            clocks,
        }
    }

    /// Sets the address that this node sends in its vote requests.
    pub(crate) fn with_address(self, address: &str) -> Self {
        PeerNetwork { local_address: address.to_owned(), ..self }
    }

    /// Stores the address from a node's vote request. Otherwise the cluster could stay without a quorum forever after a
    /// node has moved: the only voter with the complete log could not reach that node, so the new address could never
    /// be committed.
    pub(crate) fn update_address_from_request(&self, node: NodeId, address: &str) {
        if NodeText::Endpoint.check(address).is_err() {
            return;
        }
        if let Some(known) = self.addresses.lock().get_mut(&node) {
            known.newest = address.to_owned();
        }
    }

    /// Stores a node's address from the Raft membership. Existing links switch to it too.
    pub(crate) fn update_address_from_membership(&self, target: &RaftTarget) {
        let mut addresses = self.addresses.lock();
        if addresses.get(&target.node_id).is_none_or(|known| known.in_membership != target.address) {
            let (in_membership, newest) = (target.address.clone(), target.address.clone());
            addresses.insert(target.node_id, NodeAddress { in_membership, newest });
        }
    }

    pub(crate) fn request(&self, to: NodeId, call: PeerCall) -> PeerRequest {
        let address = match call {
            PeerCall::Vote(_) | PeerCall::PreVote(_) => self.local_address.clone(),
            PeerCall::Append(_)
            | PeerCall::Transfer(_)
            | PeerCall::Snapshot(_)
            | PeerCall::Propose(_)
            | PeerCall::ReadIndex(_)
            | PeerCall::Proposals(_)
            | PeerCall::Check(_) => String::new(),
        };
        let header = self.gate.header(to, &call);
        PeerRequest { incarnation: self.incarnation, from: self.node_id, to, address, header, call }
    }

    /// Records the last entry that a node acknowledged while this node was the leader of `term`.
    fn record_reply(&self, node: NodeId, term: u64, reply: AppendReply) {
        if let Some(Outcome::Flushed(Flushed { upto: Some(entry) })) = reply.outcome {
            self.gate.record_acknowledged(node, term, entry);
        }
    }

    /// Sends one request to another node. A rejection, or a response from another cluster incarnation (each restore or
    /// recovery starts a new one), is an error.
    pub(crate) async fn call(
        &self,
        target: RaftTarget,
        call: PeerCall,
        timeout: Duration,
    ) -> Result<PeerReply, TransportError> {
        self.gate.may_send(target.node_id, &call).map_err(TransportError::Rejected)?;
        let to = target.node_id;
        let request = self.request(target.node_id, call);
        let result = tokio::time::timeout(timeout, self.transport.call(target, request, timeout)).await;
        self.accept(to, result.unwrap_or(Err(TransportError::TimedOut))?)
    }

    /// Sends a stream of requests to another node. The responses arrive in request order, and are checked as in
    /// [`PeerNetwork::call`].
    pub(crate) async fn stream(
        &self,
        target: RaftTarget,
        requests: transport::BoxStream<PeerRequest>,
    ) -> Result<transport::BoxStream<Result<PeerReply, TransportError>>, TransportError> {
        let to = target.node_id;
        let network = self.clone();
        let replies = self.transport.stream(target, requests).await?;
        Ok(Box::pin(replies.map(move |reply| network.accept(to, reply?))))
    }

    /// Returns the content of a response. A rejection, or a response from another cluster or node, is an error.
    fn accept(&self, expected: NodeId, response: PeerResponse) -> Result<PeerReply, TransportError> {
        if let PeerReply::Refused(rejection) = response.reply {
            return Err(TransportError::Rejected(rejection));
        }
        if response.incarnation != self.incarnation || response.from != expected {
            let reason = "the response came from a different node or cluster".to_owned();
            return Err(TransportError::Unreachable { reason });
        }
        self.clocks.update(expected, response.now_ms);
        Ok(response.reply)
    }
}

impl<R: Runtime> RaftNetworkFactory<Types<R>> for PeerNetwork {
    type Network = Link<R>;

    async fn new_client(&mut self, target: u64, node: &RaftNode) -> Link<R> {
        let target = RaftTarget { node_id: NodeId(target), address: node.address.clone() };
        self.update_address_from_membership(&target);
        Link { network: self.clone(), node: target.node_id, heartbeats: Mutex::new(None) }
    }
}

/// Sends Raft requests to one other node.
pub(crate) struct Link<R: Runtime> {
    network: PeerNetwork,
    node: NodeId,
    /// Never locked. The mutex exists because Raft requires a link to be `Sync`, and a stream is not.
    heartbeats: Mutex<Option<HeartbeatStream<R>>>,
}

fn unexpected_response_error() -> TransportError {
    TransportError::Unreachable { reason: "the response type does not match the request".to_owned() }
}

impl<R: Runtime> Link<R> {
    /// Returns the node with its latest known address.
    fn target(&self) -> RaftTarget {
        let address =
            self.network.addresses.lock().get(&self.node).map(|known| known.newest.clone()).unwrap_or_default();
        RaftTarget { node_id: self.node, address }
    }

    async fn call(&self, call: PeerCall, timeout: Duration) -> Result<PeerReply, TransportError> {
        self.network.call(self.target(), call, timeout).await
    }

    async fn send_heartbeat(&mut self, request: AppendEntriesRequest<Types<R>>) -> Option<AppendResult<R>> {
        let target = self.target();
        let existing = self.heartbeats.get_mut().unwrap_or_else(PoisonError::into_inner);
        let (reply, stream) = HeartbeatStream::to(target, existing.take(), &self.network).send(request).await;
        *existing = stream;
        reply
    }

    fn error(&self, action: RPCTypes, timeout: Duration, error: &TransportError) -> RPCError<Types<R>> {
        let id = self.network.node_id.0;
        let target = self.node.0;
        rpc_error(id, target, action, timeout, error)
    }

    async fn send_rpc(
        &self,
        call: PeerCall,
        action: RPCTypes,
        option: &RPCOption,
    ) -> Result<PeerReply, RPCError<Types<R>>> {
        let timeout = option.hard_ttl();
        self.call(call, timeout).await.map_err(|error| self.error(action, timeout, &error))
    }
}

/// Converts a transport error. A node that rejects a request counts as unreachable, so that Raft backs off before it
/// retries.
fn rpc_error<R: Runtime>(
    id: u64,
    target: u64,
    action: RPCTypes,
    timeout: Duration,
    error: &TransportError,
) -> RPCError<Types<R>> {
    match error {
        TransportError::TimedOut => Timeout { action, id, target, timeout }.into(),
        TransportError::Unreachable { .. } | TransportError::Rejected(_) => Unreachable::new(error).into(),
    }
}

fn unexpected_reply<R: Runtime>() -> RPCError<Types<R>> {
    NetworkError::new(&unexpected_response_error()).into()
}

fn decode_error<R: Runtime>(error: &io::Error) -> RPCError<Types<R>> {
    NetworkError::new(error).into()
}

impl<R: Runtime> RaftNetworkV2<Types<R>> for Link<R> {
    type SnapshotData = StoredSnapshot;

    async fn append_entries(&mut self, request: AppendEntriesRequest<Types<R>>, option: RPCOption) -> AppendResult<R> {
        let request = append_from_raft(request);
        let term = request.vote.term;
        let reply = self.send_rpc(PeerCall::Append(request), RPCTypes::AppendEntries, &option).await?;
        let PeerReply::Append(reply) = reply else { return Err(unexpected_reply()) };
        self.network.record_reply(self.node, term, reply);
        append_result_to_raft(reply).map_err(|error| decode_error(&error))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, AppendResult<R>>, RPCError<Types<R>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types<R>>> + OptionalSend + Unpin + 'static,
    {
        // Raft does not flag heartbeats, so they are recognized as a stream of exactly one request; entries arrive in
        // an unbounded stream. Either code path handles both correctly.
        let is_heartbeat = input.size_hint() == (1, Some(1));
        if is_heartbeat {
            return Box::pin(async move {
                let reply = match input.next().await {
                    Some(request) => self.send_heartbeat(request).await,
                    None => None,
                };
                let results: BoxStream<'s, AppendResult<R>> = Box::pin(stream::iter(reply));
                Ok(results)
            });
        }
        let network = self.network.clone();
        let target = self.target();
        let results: BoxStream<'s, AppendResult<R>> =
            Box::pin(stream::once(append_stream(network, target, input)).flatten());
        Box::pin(std::future::ready(Ok(results)))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types<R>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<R>>, RPCError<Types<R>>> {
        let call = PeerCall::Vote(vote_request_from_raft(&request));
        let PeerReply::Vote(reply) = self.send_rpc(call, RPCTypes::Vote, &option).await? else {
            return Err(unexpected_reply());
        };
        Ok(vote_reply_to_raft(reply))
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types<R>>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types<R>>, RPCError<Types<R>>> {
        let call = PeerCall::PreVote(vote_request_from_raft(&request));
        let PeerReply::Vote(reply) = self.send_rpc(call, RPCTypes::Vote, &option).await? else {
            return Err(unexpected_reply());
        };
        Ok(vote_reply_to_raft(reply))
    }

    async fn full_snapshot(
        &mut self,
        vote: openraft::Vote<LeaderId>,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types<R>>, StreamingError<Types<R>>> {
        tokio::select! {
            biased;
            sent = self.send_snapshot(vote_from_raft(&vote), snapshot.snapshot) => sent,
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types<R>>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types<R>>, RPCError<Types<R>>> {
        let call = PeerCall::Transfer(transfer_from_raft(&request));
        let reply = self.send_rpc(call, RPCTypes::TransferLeader, &option).await?;
        let PeerReply::Transfer(reply) = reply else { return Err(unexpected_reply()) };
        transfer_reply_to_raft(reply, &request).map_err(|error| decode_error(&error))
    }
}

type AppendResult<R> = Result<openraft::raft::AppendResult<Types<R>>, RPCError<Types<R>>>;

/// Sends Raft's requests on a stream, and returns the responses in order. Fails if a response times out.
///
/// It connects only when there is a request. After a failure, Raft delays the first request, so an unreachable node is
/// not retried immediately. When the response stream ends or is dropped, the request stream is revoked from the
/// transport.
async fn append_stream<R: Runtime, S>(
    network: PeerNetwork,
    target: RaftTarget,
    mut input: S,
) -> BoxStream<'static, AppendResult<R>>
where
    S: Stream<Item = AppendEntriesRequest<Types<R>>> + OptionalSend + Unpin + 'static,
{
    let Some(first) = input.next().await else { return Box::pin(stream::empty()) };
    let append_timeout = network.append_timeout;
    let timeout = Arc::new(ResponseDeadline::new(append_timeout));
    let id = network.node_id;
    let to = target.node_id;
    let to_rpc_error =
        move |error: &TransportError| rpc_error::<R>(id.0, to.0, RPCTypes::AppendEntries, append_timeout, error);
    let (counter, sender) = (timeout.clone(), network.clone());
    let (lender, input) = lend(input);
    let term = first.vote.leader_id.term;
    let first = PeerCall::Append(append_from_raft(first));
    if let Err(rejection) = network.gate.may_send(to, &first) {
        return Box::pin(stream::once(std::future::ready(Err(to_rpc_error(&TransportError::Rejected(rejection))))));
    }
    let gate = network.gate.clone();
    let remaining_calls = input.map(|request| PeerCall::Append(append_from_raft(request)));
    let remaining_calls = remaining_calls.take_while(move |call| std::future::ready(gate.may_send(to, call).is_ok()));
    let requests = stream::once(std::future::ready(first)).chain(remaining_calls).map(move |call| {
        counter.request_sent();
        sender.request(to, call)
    });
    let opened = tokio::time::timeout(append_timeout, network.stream(target, Box::pin(requests))).await;
    let replies = match opened.unwrap_or(Err(TransportError::TimedOut)) {
        Ok(replies) => replies,
        Err(error) => return Box::pin(stream::once(std::future::ready(Err(to_rpc_error(&error))))),
    };
    let replies = replies.inspect(move |reply| {
        if let Ok(PeerReply::Append(reply)) = reply {
            network.record_reply(to, term, *reply);
        }
    });
    Box::pin(stream::unfold(Some((replies, timeout, lender)), move |state| async move {
        let (mut replies, timeout, lender) = state?;
        let next = tokio::select! {
            biased;
            next = replies.next() => next?,
            () = timeout.exceeded() => Err(TransportError::TimedOut),
        };
        timeout.response_received();
        let result = match next {
            Ok(PeerReply::Append(reply)) => append_result_to_raft::<R>(reply).map_err(|error| decode_error(&error)),
            Ok(_other_kind) => Err(unexpected_reply()),
            Err(error) => Err(to_rpc_error(&error)),
        };
        let is_open = matches!(result, Ok(Ok(_)));
        Some((result, is_open.then_some((replies, timeout, lender))))
    }))
}

#[cfg(test)]
mod tests;
