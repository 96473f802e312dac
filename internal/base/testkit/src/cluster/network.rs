//! Simulates an in-memory network with delays, message loss, duplicates, and one-way partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use jaco_consensus::{
    BoxStream, PeerRequest, PeerResponse, PeerService, RaftTarget, Randomness, Transport, TransportError,
};
use jaco_state::BoxFuture;
use jaco_types::NodeId;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

use super::SeededRandomness;

/// A call over a dead connection fails after this time, even if its deadline is later. That is how long the daemon's
/// keepalive takes to detect it.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the `host:port` address of a machine.
pub(super) fn address(machine: NodeId) -> String {
    format!("192.0.2.{}:7001", machine.0 & 0xff)
}

/// What happens to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    /// The request arrives.
    Delivered,
    /// The request is lost, and the sender times out.
    Lost,
    /// The request arrives, but its response is lost.
    ResponseLost,
}

/// The network's current delays and faults. Probabilities are per thousand messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkConditions {
    /// The latency of a message.
    pub delay: Range<Duration>,
    /// The probability that a message takes up to `late` instead, which may exceed its deadline. Messages on other
    /// connections can overtake such a message.
    pub late_chance: u64,
    /// The maximum latency of a late message.
    pub late: Duration,
    /// The probability that a message is lost. A stream cannot lose a single message, so its connection breaks instead.
    pub loss_chance: u64,
    /// The probability that a call arrives twice.
    pub duplicate_chance: u64,
}

impl Default for NetworkConditions {
    /// One to two milliseconds of latency, and no faults.
    fn default() -> Self {
        NetworkConditions {
            delay: Duration::from_millis(1)..Duration::from_millis(2),
            late_chance: 0,
            late: Duration::ZERO,
            loss_chance: 0,
            duplicate_chance: 0,
        }
    }
}

type RequestFilter = Arc<dyn Fn(NodeId, NodeId, &PeerRequest) -> Delivery + Send + Sync>;
type Forger = Arc<dyn Fn(NodeId, &PeerRequest) -> Option<Bytes> + Send + Sync>;

#[derive(Default)]
struct State {
    services: BTreeMap<NodeId, Attached>,
    /// Maps each machine that runs a node at a different address than the original, as a clone does, to that node.
    machines: BTreeMap<NodeId, NodeId>,
    /// Counts how often a node was attached.
    attachments: u64,
    /// The partitioned links, as (from, to).
    cut: BTreeSet<(NodeId, NodeId)>,
    filter: Option<RequestFilter>,
    forger: Option<Forger>,
    /// The links on which responses may be forged (see [`MemoryNetwork::forge`]), as (from, to).
    forged: BTreeSet<(NodeId, NodeId)>,
    conditions: NetworkConditions,
}

/// A node between two calls of [`MemoryNetwork::attach`]. A connection ends when either of its nodes is detached or
/// replaced.
#[derive(Clone)]
struct Attached {
    attachment: u64,
    service: Arc<dyn PeerService>,
}

/// The two ends of a connection: each is a node ID and the value of the `attachments` counter from when that node was
/// attached.
#[derive(Clone, Copy)]
struct Connection {
    from: (NodeId, u64),
    to: (NodeId, u64),
}

impl Connection {
    fn back(self) -> Self {
        Connection { from: self.to, to: self.from }
    }
}

/// An in-memory network. All clones refer to the same network. Messages are sent in their encoded form.
#[derive(Clone)]
pub struct MemoryNetwork {
    state: Arc<Mutex<State>>,
    randomness: Arc<SeededRandomness>,
    /// The in-flight calls. They arrive even if the caller is no longer waiting for the response.
    calls: Arc<Mutex<JoinSet<()>>>,
}

impl MemoryNetwork {
    /// Creates a network without nodes.
    pub fn new(seed: u64) -> Self {
        MemoryNetwork {
            state: Arc::default(),
            randomness: Arc::new(SeededRandomness::new(seed)),
            calls: Arc::new(Mutex::new(JoinSet::new())),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the transport through which a node reaches the others.
    pub fn transport(&self, node: NodeId) -> Arc<dyn Transport> {
        Arc::new(Port { network: self.clone(), node })
    }

    /// Adds a machine that has the identity of `node`, at the address that a node with the ID `machine` would have. Use
    /// that ID to attach, detach and partition it.
    pub fn add_machine(&self, machine: NodeId, node: NodeId) {
        self.state().machines.insert(machine, node);
    }

    /// Returns the node whose identity a machine has.
    pub fn identity(&self, machine: NodeId) -> NodeId {
        self.state().machines.get(&machine).copied().unwrap_or(machine)
    }

    /// Returns the machine that responds for a node at this address.
    fn machine_at(&self, target: &RaftTarget) -> NodeId {
        let state = self.state();
        let mut added = state.machines.iter().filter(|(_, node)| **node == target.node_id);
        added.find(|(machine, _)| address(**machine) == target.address).map_or(target.node_id, |(machine, _)| *machine)
    }

    /// Connects a node. If it was connected before, the new service replaces the old one, whose connections end.
    pub fn attach(&self, node: NodeId, service: Arc<dyn PeerService>) {
        let mut state = self.state();
        state.attachments += 1;
        let attachment = state.attachments;
        state.services.insert(node, Attached { attachment, service });
    }

    /// Disconnects a node. Connections to it are refused from now on, and it reaches no other node.
    pub fn detach(&self, node: NodeId) {
        self.state().services.remove(&node);
    }

    /// Cuts a link in one direction: from now on, messages that the first node sends to the second are lost.
    pub fn cut(&self, from: NodeId, to: NodeId) {
        self.state().cut.insert((from, to));
    }

    /// Cuts the links between a node and these nodes, in both directions.
    pub fn isolate(&self, node: NodeId, from: impl IntoIterator<Item = NodeId>) {
        for peer in from.into_iter().filter(|peer| *peer != node) {
            self.cut(node, peer);
            self.cut(peer, node);
        }
    }

    /// Restores all links, and removes the filter set by [`MemoryNetwork::filter`]. The network conditions are
    /// unchanged.
    pub fn heal(&self) {
        let mut state = self.state();
        state.cut.clear();
        state.filter = None;
    }

    /// Sets the delays and faults from now on.
    pub fn set_conditions(&self, conditions: NetworkConditions) {
        self.state().conditions = conditions;
    }

    /// Lets `filter` decide what happens to each request, except for those in streams.
    pub fn filter(&self, filter: impl Fn(NodeId, NodeId, &PeerRequest) -> Delivery + Send + Sync + 'static) {
        self.state().filter = Some(Arc::new(filter));
    }

    /// Lets `forger` respond to requests on these links instead of the receiving node, to check that a simulation
    /// detects wrong responses. A request for which it returns `None` is delivered.
    pub fn forge(
        &self,
        links: impl IntoIterator<Item = (NodeId, NodeId)>,
        forger: impl Fn(NodeId, &PeerRequest) -> Option<Bytes> + Send + Sync + 'static,
    ) {
        let mut state = self.state();
        state.forger = Some(Arc::new(forger));
        state.forged = links.into_iter().collect();
    }

    fn forger(&self, connection: Connection) -> Option<Forger> {
        let state = self.state();
        let is_forged = state.forged.contains(&(connection.from.0, connection.to.0));
        state.forger.clone().filter(|_| is_forged)
    }

    /// Sends a message that is not a store request. Returns whether it arrived, after its latency has passed.
    pub async fn pass(&self, from: NodeId, to: NodeId) -> bool {
        let Ok((connection, _service)) = self.connect(from, to) else { return false };
        self.travel(connection).await
    }

    fn delivery(&self, connection: Connection, request: &PeerRequest) -> Delivery {
        let filter = self.state().filter.clone();
        filter.map_or(Delivery::Delivered, |filter| filter(connection.from.0, connection.to.0, request))
    }

    fn connect(&self, from: NodeId, to: NodeId) -> Result<(Connection, Arc<dyn PeerService>), TransportError> {
        let state = self.state();
        let refused = |node: NodeId| TransportError::Unreachable { reason: format!("node {} is not there", node.0) };
        // A node that is not attached yet, as during startup, may connect. Its messages are lost.
        let from = (from, state.services.get(&from).map_or(0, |attached| attached.attachment));
        let receiver = state.services.get(&to).ok_or_else(|| refused(to))?;
        Ok((Connection { from, to: (to, receiver.attachment) }, receiver.service.clone()))
    }

    /// Returns true with this probability per thousand.
    fn chance(&self, per_thousand: u64) -> bool {
        per_thousand > 0 && self.randomness.next_u64() % 1000 < per_thousand
    }

    fn random_time(&self, range: &Range<Duration>) -> Duration {
        let width = u64::try_from(range.end.saturating_sub(range.start).as_micros()).unwrap_or(u64::MAX);
        range.start + Duration::from_micros(self.randomness.next_u64() % width.saturating_add(1))
    }

    /// Waits for a message's latency. Returns false if the message is lost, its link is cut, or one of the nodes is
    /// gone.
    async fn travel(&self, connection: Connection) -> bool {
        let conditions = self.state().conditions.clone();
        let delay = match self.chance(conditions.late_chance) {
            true => self.random_time(&(conditions.delay.start..conditions.late)),
            false => self.random_time(&conditions.delay),
        };
        tokio::time::sleep(delay).await;
        let is_lost = self.chance(conditions.loss_chance);
        let state = self.state();
        let is_attached = |(node, attachment): (NodeId, u64)| {
            state.services.get(&node).is_some_and(|attached| attached.attachment == attachment)
        };
        let is_cut = state.cut.contains(&(connection.from.0, connection.to.0));
        !is_lost && !is_cut && is_attached(connection.from) && is_attached(connection.to)
    }

    /// Starts a call that continues without its caller.
    fn spawn_call(&self, call: impl Future<Output = ()> + Send + 'static) {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        while calls.try_join_next().is_some() {}
        calls.spawn(call);
    }

    /// Delivers a call to the receiving node, and its response back. Returns `None` if either is lost.
    async fn carry(
        &self,
        connection: Connection,
        service: Arc<dyn PeerService>,
        request: PeerRequest,
    ) -> Option<Bytes> {
        if !self.travel(connection).await {
            return None;
        }
        let delivery = self.delivery(connection, &request);
        if delivery == Delivery::Lost {
            return None;
        }
        let forged = self.forger(connection).and_then(|forger| forger(connection.to.0, &request));
        let response = match forged {
            Some(forged) => forged,
            None => service.receive_encoded(self.identity(connection.from.0), request.encode()).await,
        };
        let arrived = self.travel(connection.back()).await;
        (arrived && delivery == Delivery::Delivered).then_some(response)
    }

    /// Returns a stream's messages as they arrive. On a cut link, the stream stays open and nothing arrives. Any other
    /// message loss ends the stream.
    fn arriving<T: Send + 'static>(
        &self,
        connection: Connection,
        messages: impl Stream<Item = T> + Send + 'static,
    ) -> impl Stream<Item = T> + Send + 'static {
        let network = self.clone();
        let arrived = messages.then(move |message| {
            let network = network.clone();
            async move {
                if network.travel(connection).await {
                    return Some(message);
                }
                let is_cut = network.state().cut.contains(&(connection.from.0, connection.to.0));
                if is_cut { std::future::pending().await } else { None }
            }
        });
        arrived.take_while(|message| std::future::ready(message.is_some())).filter_map(std::future::ready)
    }
}

struct Port {
    network: MemoryNetwork,
    node: NodeId,
}

fn read(bytes: Bytes) -> Result<PeerResponse, TransportError> {
    PeerResponse::decode(bytes).map_err(|error| TransportError::Unreachable { reason: error.to_string() })
}

impl Transport for Port {
    fn call(
        &self,
        target: RaftTarget,
        request: PeerRequest,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<PeerResponse, TransportError>> {
        let network = self.network.clone();
        let connected = network.connect(self.node, network.machine_at(&target));
        Box::pin(async move {
            let (connection, service) = connected?;
            let (responder, response) = oneshot::channel();
            let duplicate_chance = network.state().conditions.duplicate_chance;
            if network.chance(duplicate_chance) {
                let (carrier, service, request) = (network.clone(), service.clone(), request.clone());
                network.spawn_call(async move { drop(carrier.carry(connection, service, request).await) });
            }
            let carrier = network.clone();
            network.spawn_call(async move {
                if let Some(response) = carrier.carry(connection, service, request).await {
                    // This fails if the caller's deadline has passed.
                    let _ = responder.send(response);
                }
            });
            let response = async {
                match response.await {
                    Ok(response) => read(response),
                    // The call was lost. The caller detects that only through the keepalive.
                    Err(_lost) => {
                        tokio::time::sleep(KEEPALIVE_TIMEOUT).await;
                        Err(TransportError::TimedOut)
                    }
                }
            };
            tokio::time::timeout(deadline, response).await.unwrap_or(Err(TransportError::TimedOut))
        })
    }

    fn stream(
        &self,
        target: RaftTarget,
        requests: BoxStream<PeerRequest>,
    ) -> BoxFuture<'static, Result<BoxStream<Result<PeerResponse, TransportError>>, TransportError>> {
        let network = self.network.clone();
        let connected = network.connect(self.node, network.machine_at(&target));
        Box::pin(async move {
            let (connection, service) = connected?;
            let mut requests = requests.peekable();
            let forger = match network.forger(connection) {
                // A stream carries one request type, so the first request shows whether the forger responds to it.
                Some(forger) => {
                    let first = std::pin::Pin::new(&mut requests).peek().await;
                    first.and_then(|first| forger(connection.to.0, first)).map(|_response| forger)
                }
                None => None,
            };
            if let Some(forger) = forger {
                let forged = requests.map(move |request| forger(connection.to.0, &request));
                let forged = forged.take_while(|response| std::future::ready(response.is_some()));
                let forged = network.arriving(connection, forged.filter_map(std::future::ready)).map(read);
                let forged: BoxStream<Result<PeerResponse, TransportError>> = Box::pin(forged);
                return Ok(forged);
            }
            let sent = network.arriving(connection, requests.map(|request| request.encode()));
            let responses = service.receive_stream_encoded(network.identity(connection.from.0), Box::pin(sent));
            let received = network.arriving(connection.back(), responses).map(read);
            let received: BoxStream<Result<PeerResponse, TransportError>> = Box::pin(received);
            Ok(received)
        })
    }
}
