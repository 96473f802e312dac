//! Maintains this node's session (a long-lived stream) with the leader: sends heartbeats and receives leases, which are
//! time-limited permissions to run exclusive replicas.
//!
//! Invariant: this node considers itself removed only when a leader with a quorum reports the removal in a session.
//! That leader must be in this node's cluster incarnation, which changes with each restore or recovery. Any other node
//! may have stale cluster state, or state that was restored from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use jaco_proto::v1;
use jaco_proto::v1::session_request::Message as Request;
use jaco_proto::v1::session_response::Message as Response;
use jaco_scheduler::{RECONNECT_PERIOD, UNREACHABLE_TIMEOUT};
use jaco_state::{Clock, Leadership, Store};
use jaco_task::TaskContext;
use jaco_types::{ErrorCode, Node, NodeId, PublicName};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::dial::{DialError, SessionDialer, SessionStream};
use super::{SessionTable, delays, request};

/// Maximum number of heartbeats queued for sending. Any more would arrive too late to be useful.
const MAX_QUEUED_HEARTBEATS: usize = 4;
/// How often this node checks for a leader while the leader is unknown.
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A time-limited permission to run exclusive replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The expiry, on the boot-time clock.
    pub until: Duration,
    /// Every exclusive replica must be stopped within this time after expiry.
    pub stop_within: Duration,
}

/// What a node reports about itself at the start of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionIdentity {
    /// The incarnation ID of the node's data directory.
    pub incarnation: u64,
    /// The daemon's version.
    pub version: String,
    /// Highest feature level that the node supports.
    pub feature_level: u32,
    /// The address that other nodes connect to.
    pub address: String,
    /// `host:port` of the API.
    pub grpc_address: String,
    /// `host:port` of the cluster port.
    pub cluster_address: String,
    /// Additional names and addresses that clients connect to (`public_names`).
    pub public_names: Vec<PublicName>,
    /// CPU capacity in nanocores, or 0 if unknown.
    pub nano_cpus: u64,
    /// Memory in bytes, or 0 if unknown.
    pub memory_bytes: u64,
    /// Generic resources.
    pub generic_resources: jaco_types::Amounts,
    /// Interval between utilization samples.
    pub sample_interval: Duration,
    /// Host paths that any deployment may bind mount on this node.
    pub allowed_binds: BTreeSet<String>,
}

/// The measurements that a node reports with each heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct NodeSample {
    /// Whether the node has stopped all containers that should not run on it.
    pub reconciled: bool,
    /// CPU utilization, from 0 to 1. Reported once per `node_status_interval`.
    pub cpu: Option<f64>,
    /// Memory utilization, reported at the same interval.
    pub memory: Option<f64>,
    /// Duration of the last log sync, even if unfinished. Zero if there was none since the previous heartbeat.
    pub sync: Duration,
    /// Whether the disk that holds the log is full.
    pub disk_full: bool,
    /// Whether the disk of a replicated volume completes no I/O.
    pub disk_hung: bool,
    /// Whether the node is under memory pressure.
    pub memory_pressure: bool,
}

/// Provides the data that a session reports.
pub trait SessionSource: Send + Sync + 'static {
    /// Returns the node's identity. Called at the start of each session.
    fn identity(&self) -> SessionIdentity;
    /// Returns the node's measurements. Called for each heartbeat, and must not block.
    fn sample(&self) -> NodeSample;
    /// Returns the node's request and container metrics, if any. Must not block.
    fn demand(&self) -> Option<v1::Demand> {
        None
    }
    /// Returns the fingerprints of the CAs that the node trusts, starting with the issuer of its certificate.
    fn authorities(&self) -> Vec<String> {
        Vec::new()
    }
    /// Returns the public addresses of the node's interfaces. Must not block.
    fn public_addresses(&self) -> Vec<Ipv4Addr> {
        Vec::new()
    }
}

/// Receives session events. No method may block.
pub trait SessionEvents: Send + Sync + 'static {
    /// Called when the leader responds to a heartbeat, with or without a lease. This means that a quorum has confirmed
    /// the leader since the heartbeat was sent.
    fn confirmed(&self) {}
    /// Called with each lease that expires later than the previous one.
    fn lease(&self, lease: Lease);
    /// Called, possibly more than once, when the leader reports that this node was removed from the cluster. The node
    /// must wipe its state.
    fn removed(&self);
    /// Called when a leader accepts a session.
    fn connected(&self, _leader: NodeId, _address: &str) {}
    /// Called when the leader reports that this node was promoted or demoted. It must restart in its other role.
    fn role_changed(&self) {}
    /// Called when the leader reports that this worker is a clone of the machine at `original`.
    fn cloned(&self, _original: String) {}
}

/// Maintains this node's session with the leader.
pub struct SessionClient {
    store: Arc<dyn Store>,
    /// Serves this node's own session while it is the leader.
    session_table: SessionTable,
    clock: Arc<dyn Clock>,
    dialer: Arc<dyn SessionDialer>,
    source: Arc<dyn SessionSource>,
    events: Arc<dyn SessionEvents>,
    jitter: Arc<dyn Fn() -> f64 + Send + Sync>,
    /// On a worker: the managers in its join record, which it contacts until it has an assignment.
    first_managers: Option<Vec<(NodeId, String)>>,
    instance: u64,
}

/// Why a session ended.
#[derive(Debug, Clone, PartialEq, Eq)]
enum SessionEnd {
    Stopping,
    Removed,
    RoleChanged,
    Cloned(String),
    /// The session worked, but the leader has changed.
    LeaderChanged,
    /// The peer is not the leader. It may name the leader and its address.
    NotLeader(Option<(NodeId, String)>),
    Failed(String),
}

/// An open session.
struct OpenSession {
    peer_id: NodeId,
    heartbeats: mpsc::Sender<v1::SessionRequest>,
    /// The send time of each heartbeat that is awaiting a response.
    sent_at: BTreeMap<u64, Duration>,
    sequence: u64,
    acked: u64,
    responded: Instant,
}

impl SessionClient {
    /// Creates a client for the node with this store. `session_table` is the local node's table.
    pub fn new(
        store: Arc<dyn Store>,
        session_table: SessionTable,
        clock: Arc<dyn Clock>,
        dialer: Arc<dyn SessionDialer>,
        source: Arc<dyn SessionSource>,
        events: Arc<dyn SessionEvents>,
    ) -> Self {
        let jitter: Arc<dyn Fn() -> f64 + Send + Sync> = Arc::new(rand::random::<f64>);
        SessionClient { store, session_table, clock, dialer, source, events, jitter, first_managers: None, instance: 0 }
    }

    /// Makes this the client of a worker, which finds the leader by asking the managers.
    #[must_use]
    pub fn of_worker(self, first_managers: Vec<(NodeId, String)>) -> Self {
        SessionClient { first_managers: Some(first_managers), instance: rand::random(), ..self }
    }

    /// Replaces the random jitter, a factor in `0.0..1.0` that scales delays.
    #[must_use]
    pub fn with_jitter(mut self, jitter: impl Fn() -> f64 + Send + Sync + 'static) -> Self {
        self.jitter = Arc::new(jitter);
        self
    }

    /// Maintains a session with the leader until `context` stops.
    ///
    /// # Errors
    /// Never fails; the return type is required of all services.
    pub async fn run(&self, context: TaskContext) -> Result<(), Infallible> {
        let (mut lease, mut failures): (Option<Lease>, u32) = (None, 0);
        let mut leaderless_since: Option<Instant> = None;
        let mut attempt = 0;
        let mut leader_hint: Option<(NodeId, String)> = None;
        let mut failed_peer = None;
        let is_worker = self.first_managers.is_some();
        while !context.shutdown.is_cancelled() {
            let started_at = Instant::now();
            let leader = self.leader();
            if leader.is_some() {
                leaderless_since = None;
            }
            let since = *leaderless_since.get_or_insert(started_at);
            // Raft sends nothing to a node that was removed while it was offline. The node therefore contacts any other
            // node, which names the leader, and the leader reports the removal.
            let asks_peer = is_worker || started_at.duration_since(since) > UNREACHABLE_TIMEOUT;
            let fallback_peer = || asks_peer.then(|| self.next_peer(attempt, failed_peer)).flatten();
            let follows_hint = leader_hint.is_some();
            let target = leader_hint.take().or(leader).or_else(fallback_peer);
            attempt = attempt.wrapping_add(1);
            failed_peer = target.as_ref().map(|(node, _)| *node).filter(|_| is_worker);
            let end = match target {
                Some((node, address)) => {
                    tokio::select! {
                        () = context.shutdown.cancelled() => SessionEnd::Stopping,
                        end = self.session(node, &address, &mut lease) => end,
                    }
                }
                None => {
                    let _stopping = tokio::time::timeout(LEADER_POLL_INTERVAL, context.shutdown.cancelled()).await;
                    continue;
                }
            };
            match end {
                SessionEnd::Stopping => break,
                SessionEnd::Removed => {
                    tracing::warn!("this node was removed from the cluster");
                    self.events.removed();
                    break;
                }
                SessionEnd::RoleChanged => {
                    self.events.role_changed();
                    break;
                }
                SessionEnd::Cloned(original) => {
                    self.events.cloned(original);
                    break;
                }
                SessionEnd::LeaderChanged => failures = 0,
                // A worker has spent seconds to notice that the old leader is gone, and its lease is about to expire.
                SessionEnd::NotLeader(Some(leader)) if is_worker && !follows_hint => {
                    leader_hint = Some(leader);
                    continue;
                }
                SessionEnd::NotLeader(leader) => {
                    leader_hint = leader;
                    failures = failures.saturating_add(1);
                }
                SessionEnd::Failed(reason) => {
                    failures = if started_at.elapsed() > RECONNECT_PERIOD { 1 } else { failures.saturating_add(1) };
                    tracing::debug!(reason, failures, "the heartbeat connection to the leader ended");
                }
            }
            let delay = delays::reconnect_delay(failures, started_at.elapsed(), (self.jitter)());
            let _stopping = tokio::time::timeout(delay, context.shutdown.cancelled()).await;
        }
        context.shutdown.cancelled().await;
        Ok(())
    }

    /// Returns the leader and its address. The address is empty if this node is the leader.
    fn leader(&self) -> Option<(NodeId, String)> {
        match self.store.leadership() {
            // A worker's store knows the leader only from this session.
            Leadership::Follower { .. } if self.first_managers.is_some() => None,
            Leadership::Leader { .. } => Some((self.session_table.local_node(), String::new())),
            Leadership::Follower { leader } => {
                let leader = leader?;
                let view = self.store.view();
                Some((leader, view.get::<Node>(&leader.to_string())?.cluster_address.clone()))
            }
        }
    }

    /// Returns one of the other managers, in round-robin order by `number`. Skips `failed` if there is a choice.
    fn next_peer(&self, number: usize, failed: Option<NodeId>) -> Option<(NodeId, String)> {
        let view = self.store.view();
        let local_node = self.session_table.local_node();
        let peers = view.managers().filter(|node| node.id != local_node && !node.cluster_address.is_empty());
        let mut peers: Vec<_> = peers.map(|node| (node.id, node.cluster_address.clone())).collect();
        if peers.is_empty() {
            peers = self.first_managers.clone().unwrap_or_default();
        }
        let first = number.checked_rem(peers.len())?;
        peers.rotate_left(first);
        peers.iter().find(|(node, _)| Some(*node) != failed).or(peers.first()).cloned()
    }

    async fn session(&self, peer_id: NodeId, address: &str, lease: &mut Option<Lease>) -> SessionEnd {
        let (heartbeats, mut queue) = mpsc::channel(MAX_QUEUED_HEARTBEATS);
        let messages: SessionStream<_> = Box::pin(futures_util::stream::poll_fn(move |cx| queue.poll_recv(cx)));
        if heartbeats.try_send(request(Request::Hello(self.hello()))).is_err() {
            return SessionEnd::Failed("cannot queue the hello message".to_owned());
        }
        let opening = async {
            let mut responses = self.open(peer_id, address, messages).await?;
            let welcome = responses.next().await;
            Ok::<_, DialError>((responses, welcome))
        };
        let (responses, welcome) = match tokio::time::timeout(UNREACHABLE_TIMEOUT, opening).await {
            Ok(Ok(opened)) => opened,
            Ok(Err(DialError(reason))) => return SessionEnd::Failed(reason),
            Err(_elapsed) => {
                return SessionEnd::Failed(
                    "timed out waiting for the leader to accept the heartbeat connection".to_owned(),
                );
            }
        };
        let mut open = OpenSession {
            peer_id,
            heartbeats,
            sent_at: BTreeMap::new(),
            sequence: 0,
            acked: 0,
            responded: Instant::now(),
        };
        if let Some(end) = self.handle_message(&mut open, welcome, lease) {
            return end;
        }
        self.events.connected(peer_id, address);
        self.run_heartbeats(open, responses, lease).await
    }

    async fn open(
        &self,
        peer_id: NodeId,
        address: &str,
        messages: SessionStream<v1::SessionRequest>,
    ) -> Result<SessionStream<Result<v1::SessionResponse, DialError>>, DialError> {
        if peer_id == self.session_table.local_node() {
            return Ok(Box::pin(self.session_table.serve(peer_id, messages).map(Ok)));
        }
        self.dialer.open(peer_id, address, messages).await
    }

    /// Sends heartbeats and handles responses until the session ends.
    async fn run_heartbeats(
        &self,
        mut open: OpenSession,
        mut responses: SessionStream<Result<v1::SessionResponse, DialError>>,
        lease: &mut Option<Lease>,
    ) -> SessionEnd {
        let mut next = Instant::now();
        loop {
            tokio::select! {
                // Handle a received response before sending the next heartbeat.
                biased;
                response = responses.next() => {
                    if let Some(end) = self.handle_message(&mut open, response, lease) {
                        return end;
                    }
                }
                () = tokio::time::sleep_until(open.responded + UNREACHABLE_TIMEOUT) => {
                    return SessionEnd::Failed("the leader is not responding".to_owned());
                }
                () = tokio::time::sleep_until(next) => {
                    if self.leader().is_some_and(|(leader, _)| leader != open.peer_id) {
                        return SessionEnd::LeaderChanged;
                    }
                    if let Some(end) = self.send(&mut open, *lease) {
                        return end;
                    }
                    next = Instant::now() + delays::heartbeat_delay(self.clock.now_ms());
                }
            }
        }
    }

    fn send(&self, open: &mut OpenSession, lease: Option<Lease>) -> Option<SessionEnd> {
        let sample = self.source.sample();
        let applied_index = self.store.view().index();
        open.sequence += 1;
        // Read the clock before sending, so that the lease expires too early rather than too late.
        let now = self.clock.monotonic();
        open.sent_at.insert(open.sequence, now);
        let heartbeat = v1::Heartbeat {
            sequence: open.sequence,
            now_ms: self.clock.now_ms(),
            reconciled: sample.reconciled,
            lease_lapsed: lease.is_some_and(|lease| lease.until <= now),
            applied_index,
            cpu: sample.cpu,
            memory: sample.memory,
            fsync_us: u64::try_from(sample.sync.as_micros()).unwrap_or(u64::MAX),
            acked: open.acked,
            disk_full: sample.disk_full,
            disk_hung: sample.disk_hung,
            memory_pressure: sample.memory_pressure,
            demand: self.source.demand(),
            authorities: self.source.authorities(),
            public_addresses: self.source.public_addresses().into_iter().map(u32::from).collect(),
        };
        let queued = open.heartbeats.try_send(request(Request::Heartbeat(heartbeat)));
        queued
            .is_err()
            .then(|| SessionEnd::Failed("cannot send a heartbeat: the connection is stalled or closed".to_owned()))
    }

    /// Handles a message from the leader. Returns the reason if the session has ended.
    fn handle_message(
        &self,
        open: &mut OpenSession,
        incoming: Option<Result<v1::SessionResponse, DialError>>,
        lease: &mut Option<Lease>,
    ) -> Option<SessionEnd> {
        let message = match incoming {
            None => return Some(SessionEnd::Failed("the heartbeat connection was closed".to_owned())),
            Some(Err(DialError(reason))) => return Some(SessionEnd::Failed(reason)),
            Some(Ok(response)) => response.message,
        };
        open.responded = Instant::now();
        match message {
            Some(Response::Answer(incoming)) => self.responded(open, &incoming, lease),
            // `None` is a message type from a newer version.
            Some(Response::Welcome(_)) | None => {}
            Some(Response::NotLeader(peer)) => {
                let leader =
                    peer.leader.map(NodeId).filter(|leader| *leader != open.peer_id && !peer.address.is_empty());
                return Some(SessionEnd::NotLeader(leader.map(|leader| (leader, peer.address))));
            }
            Some(Response::Refused(rejection)) if self.is_removal(&rejection) => return Some(SessionEnd::Removed),
            Some(Response::Refused(rejection)) if rejection.has_other_role => return Some(SessionEnd::RoleChanged),
            Some(Response::Refused(rejection)) if !rejection.original.is_empty() => {
                return Some(SessionEnd::Cloned(rejection.original));
            }
            Some(Response::Refused(rejection)) => {
                tracing::warn!(
                    code = rejection.code,
                    "the leader rejected this node's heartbeat connection: {}",
                    rejection.message
                );
                return Some(SessionEnd::Failed(rejection.message));
            }
        }
        None
    }

    /// Returns whether a rejection reports this node's removal, and comes from a leader with a quorum in this node's
    /// incarnation.
    fn is_removal(&self, rejection: &v1::SessionRefused) -> bool {
        rejection.code == ErrorCode::NodeRemoved.as_str()
            && rejection.term > 0
            && rejection.incarnation == self.source.identity().incarnation
    }

    fn responded(&self, open: &mut OpenSession, response: &v1::HeartbeatAnswer, lease: &mut Option<Lease>) {
        let Some(sent_at) = open.sent_at.get(&response.sequence).copied() else { return };
        open.sent_at.retain(|sequence, _| *sequence > response.sequence);
        open.acked = open.acked.max(response.sequence);
        self.events.confirmed();
        if response.lease_ms == 0 {
            return;
        }
        let until = sent_at.saturating_add(Duration::from_millis(response.lease_ms));
        if lease.is_none_or(|lease| lease.until < until) {
            let new = Lease { until, stop_within: Duration::from_millis(response.stop_ms) };
            *lease = Some(new);
            self.events.lease(new);
        }
    }

    fn hello(&self) -> v1::SessionHello {
        let identity = self.source.identity();
        v1::SessionHello {
            node_id: self.session_table.local_node().0,
            incarnation: identity.incarnation,
            version: identity.version,
            feature_level: identity.feature_level,
            address: identity.address,
            grpc_address: identity.grpc_address,
            cluster_address: identity.cluster_address,
            now_ms: self.clock.now_ms(),
            nano_cpus: identity.nano_cpus,
            memory_bytes: identity.memory_bytes,
            generic_resources: identity.generic_resources,
            pressure_interval_ms: super::millis(identity.sample_interval),
            architecture: jaco_types::local_architecture().to_owned(),
            public_names: identity.public_names.into_iter().map(String::from).collect(),
            allowed_binds: identity.allowed_binds.into_iter().collect(),
            is_worker: self.first_managers.is_some(),
            instance: self.instance,
        }
    }
}
