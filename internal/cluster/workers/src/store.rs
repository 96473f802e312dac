//! Implements the store of a worker: its view is its assignment, and the leader serves its writes and linearizable
//! reads.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use jaco_client::{NodeCallError, NodeClient};
use jaco_fs::Durability;
use jaco_proto::v1::proposal_outcome::Outcome;
use jaco_proto::{InternalRequest, decode_response, v1};
use jaco_state::{
    Batch, BoxFuture, Command, Commit, EntryMeta, Hub, HubLimits, Leadership, ProposeError, ReceivedRecord, Stamp,
    Store, TooManyWatchers, Transaction, View, WatchFrom, Watcher, read_snapshot, write_snapshot,
};
use jaco_types::{ErrorCode, NodeId, UserError};
use prost::Message;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::WatchStream;

/// The timeout of a call to the leader, and of the update that follows it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A call is retried until this long after the last contact with a quorum, which allows for an election.
const LEADER_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_BATCHED_MESSAGES: usize = 64;
const RETRY_DELAY: Duration = Duration::from_millis(200);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// The manager that last accepted this node's heartbeats.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Its node ID.
    pub node: NodeId,
    /// The `host:port` of its node-to-node port.
    pub address: String,
}

/// Sends encoded `Internal` calls to the leader.
pub trait LeaderClient: Send + Sync + 'static {
    /// Makes a unary call.
    fn call<'a>(
        &'a self,
        leader: &'a Leader,
        path: &'static str,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, NodeCallError>>;

    /// Opens the assignment stream.
    fn assignment<'a>(
        &'a self,
        leader: &'a Leader,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<BoxStream<'static, Result<Bytes, NodeCallError>>, NodeCallError>>;
}

impl LeaderClient for NodeClient {
    fn call<'a>(
        &'a self,
        leader: &'a Leader,
        path: &'static str,
        request: Bytes,
    ) -> BoxFuture<'a, Result<Bytes, NodeCallError>> {
        Box::pin(self.request_encoded(leader.node, &leader.address, path, request, REQUEST_TIMEOUT))
    }

    fn assignment<'a>(
        &'a self,
        leader: &'a Leader,
        requests: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'a, Result<BoxStream<'static, Result<Bytes, NodeCallError>>, NodeCallError>> {
        Box::pin(self.open_encoded(leader.node, &leader.address, v1::AssignmentRequest::PATH, requests))
    }
}

/// A worker's [`Store`]. Cheap to clone.
#[derive(Clone)]
pub struct WorkerStore(Arc<Inner>);

struct Inner {
    hub: Hub,
    file: Option<PathBuf>,
    client: Arc<dyn LeaderClient>,
    leader: watch::Sender<Option<Leader>>,
    /// The lowest log index that a caller is waiting for, unless the view has reached it.
    wanted: watch::Sender<u64>,
    quorum_contact: Mutex<Instant>,
    leadership_gained: watch::Sender<()>,
}

impl WorkerStore {
    /// Opens the store with the assignment that was last saved in `file`, so that the node can start its containers
    /// without a manager. Blocks.
    pub fn open(file: PathBuf, client: Arc<dyn LeaderClient>) -> WorkerStore {
        let view = load(&file).unwrap_or_else(|error| {
            tracing::warn!(%error, file = %file.display(), "cannot read the saved assignment; waiting for a manager");
            View::empty()
        });
        WorkerStore::with(view, Some(file), client)
    }

    /// Creates a store that does not save its assignment, for a simulated worker.
    pub fn in_memory(client: Arc<dyn LeaderClient>) -> WorkerStore {
        WorkerStore::with(View::empty(), None, client)
    }

    fn with(view: View, file: Option<PathBuf>, client: Arc<dyn LeaderClient>) -> WorkerStore {
        WorkerStore(Arc::new(Inner {
            hub: Hub::new(view, HubLimits::default()),
            file,
            client,
            leader: watch::Sender::default(),
            wanted: watch::Sender::default(),
            // Startup counts as contact, so that the node has time to find the leader.
            quorum_contact: Mutex::new(Instant::now()),
            leadership_gained: watch::Sender::default(),
        }))
    }

    /// Sets the leader, from which the assignment is then received.
    pub fn follow(&self, leader: Leader) {
        self.0.leader.send_if_modified(|current| current.replace(leader.clone()) != Some(leader));
    }

    /// Records that a leader with a quorum has responded.
    pub fn record_quorum_contact(&self) {
        *self.0.quorum_contact.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// Returns the time since a leader with a quorum last responded.
    pub fn since_quorum_contact(&self) -> Duration {
        self.0.quorum_contact.lock().unwrap_or_else(PoisonError::into_inner).elapsed()
    }

    /// Ends all watches. Later calls fail with [`ProposeError::Stopped`].
    pub fn stop(&self) {
        self.0.hub.stop();
    }

    /// Receives the assignment from the current leader. Never returns.
    pub async fn run(&self) {
        let mut leaders = self.0.leader.subscribe();
        loop {
            let leader = leaders.borrow_and_update().clone();
            let receive = async {
                let Some(leader) = leader else { return std::future::pending().await };
                if let Err(reason) = self.receive(&leader).await {
                    tracing::debug!(reason, "the assignment stream ended");
                }
                sleep(RECONNECT_DELAY).await;
            };
            tokio::select! {
                _ = leaders.changed() => {}
                () = receive => {}
            }
        }
    }

    async fn receive(&self, leader: &Leader) -> Result<(), String> {
        let wanted = WatchStream::new(self.0.wanted.subscribe());
        let requests = wanted.map(|index| v1::AssignmentRequest { index }.encode_to_vec().into()).boxed();
        let messages = self.0.client.assignment(leader, requests).await.map_err(|error| error.to_string())?;
        // The updates that arrive while one is being saved are saved together.
        let mut batches = messages.ready_chunks(MAX_BATCHED_MESSAGES);
        let (mut is_first, mut records) = (true, Vec::new());
        while let Some(batch) = batches.next().await {
            let mut complete = None;
            for message in batch {
                let message = message.map_err(|error| error.to_string())?;
                let update = v1::AssignmentUpdate::decode(message).map_err(|error| error.to_string())?;
                let received =
                    |v1::AssignedRecord { kind, key, version, body }| ReceivedRecord { kind, key, version, body };
                records.extend(update.records.into_iter().map(received));
                if !update.has_more {
                    let position = EntryMeta { index: update.index, term: update.term, time_ms: update.time_ms };
                    complete = Some((position, records.len()));
                }
            }
            let Some((position, count)) = complete else { continue };
            if position.index < self.view().index() {
                tracing::warn!(
                    "the leader's cluster state is older than this node's; was it restored from a snapshot?"
                );
                return Ok(());
            }
            self.apply(position, records.drain(..count).collect(), std::mem::take(&mut is_first)).await;
        }
        Ok(())
    }

    async fn apply(&self, position: EntryMeta, records: Vec<ReceivedRecord>, is_complete: bool) {
        let before = if is_complete { View::empty() } else { self.view() };
        let has_changes = !records.is_empty();
        let view = before.with_received(position, records);
        // Save it before the node acts on it. Otherwise, a reboot could restart a container that has been removed.
        if let Some(file) = self.0.file.clone().filter(|_| has_changes) {
            let view = view.clone();
            let saved = tokio::task::spawn_blocking(move || save(&file, &view)).await;
            if let Err(error) = saved.unwrap_or_else(|error| Err(error.into())) {
                tracing::warn!(%error, "cannot save the assignment; after a restart, this node begins with an older one");
            }
        }
        if is_complete {
            return self.0.hub.install(view);
        }
        let changes = view.changes_since(&before);
        let batch = Batch { index: position.index, time_ms: position.time_ms, changes, audit: Vec::new() };
        self.0.hub.publish(view, has_changes.then_some(batch));
    }

    /// Sends a request to the leader. It is retried during an election, as long as no leader can have executed it.
    pub async fn call_leader<Q: InternalRequest>(&self, request: Q) -> Result<Q::Response, UserError> {
        let (request, deadline) = (Bytes::from(request.encode_to_vec()), Instant::now() + LEADER_WAIT_TIMEOUT);
        loop {
            let leader = self.0.leader.borrow().clone();
            if let Some(leader) = leader {
                match self.0.client.call(&leader, Q::PATH, request.clone()).await {
                    Ok(response) => return decode_response::<Q>(response),
                    Err(NodeCallError::Unreachable { .. }) => {}
                    Err(NodeCallError::NoResponse { .. }) => return Err(ProposeError::OutcomeUnknown.user_error()),
                    Err(NodeCallError::Remote(error))
                        if [ErrorCode::NoLeader, ErrorCode::QuorumLost].contains(&error.code) => {}
                    Err(NodeCallError::Remote(error)) => return Err(error),
                }
            }
            if Instant::now() >= deadline || self.since_quorum_contact() >= LEADER_WAIT_TIMEOUT {
                return Err(ProposeError::QuorumLost.user_error());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn commit(&self, command: Command) -> Result<Commit, ProposeError> {
        let entry = command.encode_entry(Stamp { incarnation: self.view().incarnation(), time_ms: 0 });
        let response = self.call_leader(v1::WorkerProposal { entry }).await;
        let v1::ProposalOutcome { index, outcome } =
            response.map_err(|error| definite_failure(&error).unwrap_or(ProposeError::OutcomeUnknown))?;
        match outcome.ok_or(ProposeError::OutcomeUnknown)? {
            Outcome::CommittedAtMs(time_ms) => {
                // The caller must not continue with a view that lacks its change.
                timeout(REQUEST_TIMEOUT, self.reached(index)).await.map_err(|_| ProposeError::OutcomeUnknown)??;
                Ok(Commit { index, time_ms, reply: Bytes::new(), repeated: false })
            }
            Outcome::FailedCheck(position) => Err(command.check_failed(usize::try_from(position).unwrap_or(0), index)),
            Outcome::NotPermitted(reason) => Err(ProposeError::NotPermitted { reason }),
        }
    }
}

/// Returns the error for a response which proves that nothing was written.
fn definite_failure(error: &UserError) -> Option<ProposeError> {
    let known = [ProposeError::QuorumLost, ProposeError::DiskFull, ProposeError::NodeRemoved];
    known.into_iter().find(|known| known.user_error().code == error.code)
}

fn load(file: &Path) -> Result<View, Box<dyn std::error::Error>> {
    let Some(bytes) = jaco_fs::if_present(std::fs::read(file))? else { return Ok(View::empty()) };
    Ok(read_snapshot(bytes.as_slice())?.0.view())
}

fn save(file: &Path, view: &View) -> io::Result<()> {
    let mut bytes = Vec::new();
    write_snapshot(view, &mut bytes)?;
    jaco_fs::write_atomic(file, &bytes, 0o600, Durability::File)
}

impl Store for WorkerStore {
    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        let command = Command::new(transaction);
        Box::pin(async move { self.commit(command?).await })
    }

    fn view(&self) -> View {
        self.0.hub.view()
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(async move {
            let read = self.call_leader(v1::ReadIndexRequest {}).await;
            let index = read.map_err(|error| definite_failure(&error).unwrap_or(ProposeError::QuorumLost))?.index;
            timeout(REQUEST_TIMEOUT, self.reached(index)).await.map_err(|_| ProposeError::QuorumLost)?
        })
    }

    fn reached(&self, index: u64) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(async move {
            let mut view = self.view();
            while view.index() < index {
                // The leader sends nothing about changes that do not concern this node, unless it is asked.
                self.0.wanted.send_if_modified(|wanted| {
                    let applied = self.view().index();
                    let is_next = applied < index && (index < *wanted || *wanted <= applied);
                    if is_next {
                        *wanted = index;
                    }
                    is_next
                });
                view = self.0.hub.reached(view.index() + 1).await.map_err(|_| ProposeError::Stopped)?;
            }
            Ok(view)
        })
    }

    fn watch(&self, from: WatchFrom) -> Watcher {
        self.0.hub.watch(from)
    }

    fn watch_client(&self, from: WatchFrom) -> Result<Watcher, TooManyWatchers> {
        self.0.hub.watch_client(from)
    }

    fn leadership(&self) -> Leadership {
        Leadership::Follower { leader: self.0.leader.borrow().as_ref().map(|leader| leader.node) }
    }

    fn leadership_gained(&self) -> watch::Receiver<()> {
        self.0.leadership_gained.subscribe()
    }
}
