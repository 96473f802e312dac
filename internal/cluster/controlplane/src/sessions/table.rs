//! Serves all nodes' sessions (heartbeat streams) on the leader, and tracks what each node reported and when.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::StreamExt;
use jaco_consensus::Predecessor;
use jaco_proto::v1;
use jaco_proto::v1::session_request::Message as Request;
use jaco_proto::v1::session_response::Message as Response;
use jaco_scheduler::{Capacity, Facts, LeaseTerms, Leases, Sessions};
use jaco_state::{Clock, Leadership, Store};
use jaco_types::{ErrorCode, Node, NodeId, NodeStatus};
use tokio::sync::{Notify, mpsc};

use super::admission::{reject, rejection_for};
use super::dial::SessionStream;
use super::handover::{Handover, is_withheld};
use super::{HEARTBEAT_INTERVAL, millis, response};

/// Maximum number of heartbeats whose responses are unacknowledged. Beyond that, the node is considered not to be
/// receiving the leader's responses.
const MAX_UNACKED: u64 = 3;
/// Number of log sync durations kept per node.
const MAX_SYNC_SAMPLES: usize = 5;
/// Maximum number of responses queued for a node.
const MAX_QUEUED_RESPONSES: usize = 8;
/// A session without a heartbeat for this long is closed: its node has opened another session, or is gone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of CAs that a node can trust at once.
const MAX_AUTHORITIES: usize = 4;
/// Maximum number of concurrent sessions per node. A node needs only one, but earlier ones may not have closed yet.
const MAX_SESSIONS_PER_NODE: usize = 16;
/// Maximum number of nodes with open sessions, far more than any cluster has.
const MAX_NODES: usize = 4_096;

/// The dependencies and settings of a [`SessionTable`].
pub struct SessionTableOptions {
    /// The store.
    pub store: Arc<dyn Store>,
    /// Reports how long the previous leader has been unresponsive.
    pub predecessor: Arc<dyn Predecessor>,
    /// This node.
    pub local_node: NodeId,
    /// The clock for leases, the time-limited permissions to run exclusive replicas; [`super::BootClock`] outside
    /// tests.
    pub clock: Arc<dyn Clock>,
    /// Lease durations.
    pub lease_terms: LeaseTerms,
}

/// The sessions of this node's term as leader. Cheap to clone; clones share the table.
#[derive(Clone)]
pub struct SessionTable {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) store: Arc<dyn Store>,
    predecessor: Arc<dyn Predecessor>,
    local_node: NodeId,
    clock: Arc<dyn Clock>,
    lease_terms: LeaseTerms,
    pub(super) state: Mutex<State>,
    /// Notified when a heartbeat is waiting for confirmation.
    pub(super) heartbeat_arrived: Notify,
    node_recovered: Notify,
}

#[derive(Default)]
pub(super) struct State {
    /// The term in which this node is the leader. A new term resets the fields below, except the pending heartbeats and
    /// the session counts.
    term: u64,
    /// When this node became the leader in this term, or when it last resumed from a pause, whichever is later.
    pub(super) observing_since: Duration,
    pub(super) elected_at: Duration,
    last_tick: Option<Duration>,
    pub(super) reports: BTreeMap<NodeId, NodeReport>,
    pub(super) leased_at: BTreeMap<NodeId, Duration>,
    pub(super) pending: Vec<PendingHeartbeat>,
    /// The slots (lock records) of exclusive replicas that are being taken from nodes; see [`super::lease_holdback`].
    pub(super) withheld: Vec<Handover>,
    /// Number of open sessions of each node.
    pub(super) sessions: BTreeMap<NodeId, usize>,
}

/// A heartbeat that is waiting for a response.
pub(super) struct PendingHeartbeat {
    node: NodeId,
    sequence: u64,
    /// Whether the node appears to receive the leader's responses, and so may be granted a lease.
    receives_responses: bool,
    offset_ms: i64,
    responses: mpsc::Sender<v1::SessionResponse>,
}

/// A node's latest report in this term.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeReport {
    /// The hello message that opened the session.
    pub hello: v1::SessionHello,
    /// Time of the last heartbeat showing that the node receives the leader's responses, on the table's clock.
    pub last_seen: Duration,
    /// The number of the last heartbeat.
    pub sequence: u64,
    /// The number of the last heartbeat whose response the node had received by then.
    pub acked: u64,
    /// How far the node's wall clock is ahead of this node's, in milliseconds.
    pub clock_offset_ms: i64,
    /// Whether the node has stopped all containers that should not run on it.
    pub reconciled: bool,
    /// Whether the node's lease had expired when it sent the heartbeat.
    pub lease_lapsed: bool,
    /// The node's last applied log index.
    pub applied_index: u64,
    /// The latest sample: CPU utilization, memory utilization, and the time it arrived.
    pub utilization: Option<(f64, f64, Duration)>,
    /// Log sync durations from recent heartbeats, newest last.
    pub syncs: VecDeque<Duration>,
    /// Whether the disk that holds the node's log was full.
    pub disk_full: bool,
    /// Whether the disk of a replicated volume completed no I/O.
    pub disk_hung: bool,
    /// Whether the node was under memory pressure.
    pub memory_pressure: bool,
    /// The node's request and container metrics.
    pub demand: Option<v1::Demand>,
    /// Fingerprints of the CAs that the node trusts, starting with the issuer of its certificate.
    pub authorities: Vec<String>,
    /// The public addresses of the node's interfaces.
    pub public_addresses: BTreeSet<Ipv4Addr>,
}

/// A session whose hello has been accepted.
struct Session {
    node: NodeId,
    hello: v1::SessionHello,
    responses: mpsc::Sender<v1::SessionResponse>,
}

/// Returns the response that sends a node's session to the leader, if this node knows one.
pub fn not_leader(store: &dyn Store) -> v1::SessionResponse {
    let leader = match store.leadership() {
        Leadership::Follower { leader } => leader,
        Leadership::Leader { .. } => None,
    };
    let view = store.view();
    let record = leader.and_then(|leader| view.get::<Node>(&leader.to_string()));
    let address = record.map(|node| node.cluster_address.clone()).unwrap_or_default();
    response(Response::NotLeader(v1::NotLeader { leader: leader.map(|leader| leader.0), address }))
}

impl SessionTable {
    /// Creates an empty table.
    pub fn new(options: SessionTableOptions) -> Self {
        let SessionTableOptions { store, predecessor, local_node, clock, lease_terms } = options;
        let state = Mutex::default();
        let heartbeat_arrived = Notify::new();
        SessionTable {
            inner: Arc::new(Inner {
                store,
                predecessor,
                local_node,
                clock,
                lease_terms,
                state,
                heartbeat_arrived,
                node_recovered: Notify::new(),
            }),
        }
    }

    /// Returns this node's ID.
    pub fn local_node(&self) -> NodeId {
        self.inner.local_node
    }

    /// Resolves when a heartbeat arrives from a node that is recorded as unresponsive.
    pub(crate) async fn wait_for_node_recovery(&self) {
        self.inner.node_recovered.notified().await;
    }

    /// Returns the current time on the table's clock.
    pub fn now(&self) -> Duration {
        self.inner.clock.monotonic()
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        // The state stays consistent after a panic, because nothing can panic in the middle of an update.
        self.inner.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the term in which this node is the leader with a quorum, or `None` if it is not. In a new term, first
    /// discards the previous term's state.
    pub(super) fn leading_term(&self) -> Option<u64> {
        let Leadership::Leader { term } = self.inner.store.leadership() else { return None };
        let now = self.now();
        let mut state = self.state();
        if state.term != term {
            let pending = std::mem::take(&mut state.pending);
            let sessions = std::mem::take(&mut state.sessions);
            *state = State { term, observing_since: now, elected_at: now, sessions, pending, ..State::default() };
        }
        Some(term)
    }

    /// Serves a session until either side closes it. The connection has already authenticated the caller as `node`.
    pub fn serve(
        &self,
        node: NodeId,
        messages: SessionStream<v1::SessionRequest>,
    ) -> SessionStream<v1::SessionResponse> {
        let (responses, receiver) = mpsc::channel(MAX_QUEUED_RESPONSES);
        let table = self.clone();
        let Some(session_guard) = SessionGuard::acquire(self, node) else {
            let message = format!("this node already has {MAX_SESSIONS_PER_NODE} heartbeat connections to the leader");
            let rejection = response(Response::Refused(reject(ErrorCode::RequestTooLarge, message)));
            return Box::pin(futures_util::stream::iter([rejection]));
        };
        let state = (table, messages, receiver, Stage::Begin { node, responses }, session_guard);
        Box::pin(futures_util::stream::unfold(
            state,
            |(table, mut messages, mut receiver, stage, session_guard)| async move {
                let (reply, stage) = table.step(stage, &mut messages, &mut receiver).await?;
                Some((reply, (table, messages, receiver, stage, session_guard)))
            },
        ))
    }

    /// Returns a session's next response and the following stage, or `None` if the session has ended.
    async fn step(
        &self,
        stage: Stage,
        messages: &mut SessionStream<v1::SessionRequest>,
        responses: &mut mpsc::Receiver<v1::SessionResponse>,
    ) -> Option<(v1::SessionResponse, Stage)> {
        let session = match stage {
            Stage::Ended => return None,
            Stage::Begin { node, responses } => {
                let first = tokio::time::timeout(IDLE_TIMEOUT, messages.next()).await.ok()??;
                let Some(Request::Hello(hello)) = first.message else { return None };
                return Some(match self.handle_hello(node, &hello).await {
                    Ok(welcome) => (welcome, Stage::Open(Box::new(Session { node, hello, responses }))),
                    Err(rejection) => (rejection, Stage::Ended),
                });
            }
            Stage::Open(session) => session,
        };
        loop {
            tokio::select! {
                reply = responses.recv() => return Some((reply?, Stage::Open(session))),
                message = tokio::time::timeout(IDLE_TIMEOUT, messages.next()) => {
                    // Only heartbeats may follow the hello.
                    let Some(Request::Heartbeat(heartbeat)) = message.ok()??.message else { return None };
                    if let Err(rejection) = self.heartbeat(&session, &heartbeat) {
                        return Some((rejection, Stage::Ended));
                    }
                }
            }
        }
    }

    async fn handle_hello(
        &self,
        node: NodeId,
        hello: &v1::SessionHello,
    ) -> Result<v1::SessionResponse, v1::SessionResponse> {
        let Some(term) = self.leading_term() else { return Err(self.not_leader()) };
        if let Some(rejection) = rejection_for(&self.inner.store.view(), term, node, hello) {
            return Err(response(Response::Refused(rejection)));
        }
        if self.state().sessions.len() > MAX_NODES {
            let message = format!("the leader has reached its limit of {MAX_NODES} connected nodes");
            return Err(response(Response::Refused(reject(ErrorCode::RequestTooLarge, message))));
        }
        self.check_address(node, hello).await.map_err(|rejection| response(Response::Refused(rejection)))?;
        Ok(response(Response::Welcome(v1::SessionWelcome { term })))
    }

    fn not_leader(&self) -> v1::SessionResponse {
        not_leader(&*self.inner.store)
    }

    fn heartbeat(&self, session: &Session, heartbeat: &v1::Heartbeat) -> Result<(), v1::SessionResponse> {
        let Some(term) = self.leading_term() else { return Err(self.not_leader()) };
        let replaced = || self.incumbent(session.node, &session.hello).map(|incumbent| incumbent.rejection());
        if let Some(rejection) =
            rejection_for(&self.inner.store.view(), term, session.node, &session.hello).or_else(replaced)
        {
            return Err(response(Response::Refused(rejection)));
        }
        let now = self.now();
        let receives_responses = heartbeat.sequence.saturating_sub(heartbeat.acked) <= MAX_UNACKED;
        let offset = i128::from(heartbeat.now_ms) - i128::from(self.inner.clock.now_ms());
        let offset_ms = i64::try_from(offset).unwrap_or(i64::MAX);
        let mut state = self.state();
        let previous_report = state.reports.remove(&session.node);
        let (last_seen, utilization, mut syncs) = previous_report
            .map_or((None, None, VecDeque::new()), |report| (Some(report.last_seen), report.utilization, report.syncs));
        syncs.push_back(Duration::from_micros(heartbeat.fsync_us));
        if syncs.len() > MAX_SYNC_SAMPLES {
            syncs.pop_front();
        }
        let sample = heartbeat
            .cpu
            .zip(heartbeat.memory)
            .map(|(cpu, memory)| (clamp_utilization(cpu), clamp_utilization(memory), now));
        let last_seen = match (heartbeat.disk_hung, receives_responses) {
            // Otherwise each election would bring the node back for a few seconds.
            (true, _) => last_seen.unwrap_or_default(),
            (false, true) => now,
            // A node that has never received a response counts as unresponsive since the start of the term.
            (false, false) => last_seen.unwrap_or(state.observing_since),
        };
        let report = NodeReport {
            hello: session.hello.clone(),
            last_seen,
            sequence: heartbeat.sequence,
            acked: heartbeat.acked,
            clock_offset_ms: offset_ms,
            reconciled: heartbeat.reconciled,
            lease_lapsed: heartbeat.lease_lapsed,
            applied_index: heartbeat.applied_index,
            utilization: sample.or(utilization),
            syncs,
            disk_full: heartbeat.disk_full,
            disk_hung: heartbeat.disk_hung,
            memory_pressure: heartbeat.memory_pressure,
            demand: heartbeat.demand.clone(),
            authorities: heartbeat.authorities.iter().take(MAX_AUTHORITIES).cloned().collect(),
            public_addresses: heartbeat
                .public_addresses
                .iter()
                .take(Node::MAX_PUBLIC_ADDRESSES)
                .map(|bits| Ipv4Addr::from(*bits))
                .collect(),
        };
        state.reports.insert(session.node, report);
        // The node may be unable to store an eviction, so it must go down, and fail its health check for lack of a quorum.
        if heartbeat.disk_hung {
            return Ok(());
        }
        let node = session.node;
        let sequence = heartbeat.sequence;
        let responses = session.responses.clone();
        state.pending.push(PendingHeartbeat { node, sequence, receives_responses, offset_ms, responses });
        drop(state);
        self.inner.heartbeat_arrived.notify_one();
        if self.inner.store.view().get::<NodeStatus>(&node.to_string()).is_some_and(NodeStatus::is_unresponsive) {
            self.inner.node_recovered.notify_one();
        }
        Ok(())
    }

    /// Responds to pending heartbeats. `confirmed_term` is the term that a quorum has confirmed since they arrived;
    /// `None` means that this node may no longer be the leader.
    pub(super) fn reply(&self, pending: Vec<PendingHeartbeat>, confirmed_term: Option<u64>) {
        let view = self.inner.store.view();
        for pending in pending {
            let message = match confirmed_term {
                None => self.not_leader(),
                Some(term) => {
                    let mut state = self.state();
                    if state.term != term {
                        continue;
                    }
                    let gets_lease =
                        pending.receives_responses && !is_withheld(&mut state.withheld, &view, pending.node);
                    // Record the lease before responding, so that no granted lease is missing from the table.
                    if gets_lease {
                        state.leased_at.insert(pending.node, self.now());
                    }
                    drop(state);
                    let lease_terms = &self.inner.lease_terms;
                    response(Response::Answer(v1::HeartbeatAnswer {
                        sequence: pending.sequence,
                        lease_ms: if gets_lease { millis(lease_terms.lease) } else { 0 },
                        stop_ms: millis(lease_terms.grace),
                        clock_offset_ms: pending.offset_ms,
                    }))
                }
            };
            // If the queue is full, the node is not reading responses, and a late one would be useless. If it is
            // closed, the session has ended.
            let _undelivered = pending.responses.try_send(message);
        }
    }

    /// Returns the term and how long each node has been unresponsive, for [`jaco_scheduler::evaluate_liveness`], or
    /// `None` on a follower. Must be called regularly: a long gap between calls means that this node was paused. Every
    /// node's timeout then restarts, because the leader could not receive any heartbeats.
    pub fn tick(&self) -> Option<(u64, Sessions)> {
        self.leading_term()?;
        let now = self.now();
        let mut state = self.state();
        let was_paused =
            state.last_tick.is_some_and(|last_tick| now.saturating_sub(last_tick) > 2 * HEARTBEAT_INTERVAL);
        state.last_tick = Some(now);
        if was_paused {
            state.observing_since = now;
        }
        drop(state);
        self.liveness()
    }

    /// Like [`SessionTable::tick`], but without pause detection, for callers that do not call regularly.
    pub(crate) fn liveness(&self) -> Option<(u64, Sessions)> {
        let term = self.leading_term()?;
        let now = self.now();
        let state = self.state();
        let observing_since = state.observing_since;
        let unresponsive_for = |report: &NodeReport| now.saturating_sub(report.last_seen.max(observing_since));
        let seen_since = state.reports.iter().filter(|(_, report)| report.last_seen >= observing_since);
        let unresponsive_durations = seen_since.map(|(node, report)| (*node, unresponsive_for(report))).collect();
        drop(state);
        let predecessor = self.inner.predecessor.since_contact();
        let wall_ms = self.inner.clock.now_ms();
        Some((
            term,
            Sessions {
                leading_for: now.saturating_sub(observing_since),
                unresponsive_for: unresponsive_durations,
                previous_leader: predecessor,
                wall_ms,
            },
        ))
    }

    /// Returns the inputs that the scheduler needs in addition to the view.
    pub fn facts(&self) -> Facts {
        let now = self.now();
        let wall_ms = self.inner.clock.now_ms();
        if self.leading_term().is_none() {
            return Facts { now, wall_ms, ..Facts::default() };
        }
        let state = self.state();
        let capacity = |report: &NodeReport| {
            let nano_cpus = report.hello.nano_cpus;
            let memory = report.hello.memory_bytes;
            let or_unlimited = |value: u64| if value == 0 { u64::MAX } else { value };
            Capacity { nano_cpus: or_unlimited(nano_cpus), memory: or_unlimited(memory) }
        };
        Facts {
            now,
            wall_ms,
            capacity: state.reports.iter().map(|(node, report)| (*node, capacity(report))).collect(),
            leases: Some(Leases {
                elected_at: state.elected_at,
                leased_at: state.leased_at.clone(),
                terms: self.inner.lease_terms,
            }),
        }
    }

    /// Returns each node's latest report in this term.
    pub fn reports(&self) -> BTreeMap<NodeId, NodeReport> {
        match self.leading_term() {
            Some(_) => self.state().reports.clone(),
            None => BTreeMap::new(),
        }
    }
}

/// Clamps a reported utilization to the range 0 to 1.
fn clamp_utilization(value: f64) -> f64 {
    if value.is_finite() { value.clamp(0.0, 1.0) } else { 1.0 }
}

enum Stage {
    Begin { node: NodeId, responses: mpsc::Sender<v1::SessionResponse> },
    Open(Box<Session>),
    Ended,
}

/// Counts a node's session as open until it is dropped.
struct SessionGuard {
    table: SessionTable,
    node: NodeId,
}

impl SessionGuard {
    /// Returns `None` if the node has too many sessions. Without this limit, a removed node could exhaust the sessions
    /// available to all other nodes.
    fn acquire(table: &SessionTable, node: NodeId) -> Option<Self> {
        let mut state = table.state();
        let count = state.sessions.entry(node).or_default();
        if *count >= MAX_SESSIONS_PER_NODE {
            return None;
        }
        *count += 1;
        drop(state);
        Some(SessionGuard { table: table.clone(), node })
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let mut state = self.table.state();
        if let Some(count) = state.sessions.get_mut(&self.node) {
            *count -= 1;
            if *count == 0 {
                state.sessions.remove(&self.node);
            }
        }
    }
}
