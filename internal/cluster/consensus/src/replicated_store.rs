//! Opens, initializes, writes, reads and stops a node's replicated store.

mod append;
mod batching;
mod compaction;
mod forward;
mod leader;
mod lease_alarm;
mod membership;
mod open;
mod open_joined;
mod peer_check;
mod predecessor;
mod propose;
mod quorum_contact;
mod read;
mod receive;
mod self_check_loop;
mod status;
mod timer;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use jaco_identity::JoinRecord;
use jaco_state::{
    BoxFuture, Command, Commit, Leadership, ProposeError, Store, TooManyWatchers, Transaction, View, WatchFrom, Watcher,
};
use jaco_types::{ClusterMeta, NodeId, Stored};
use openraft::Raft;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use membership::MembershipError;
pub use predecessor::Predecessor;
pub use status::{MemberStatus, Status};

use crate::error::{Fatal, InitializeError, OpenError, UnsupportedFeatureLevel};
use crate::log::LogStorage;
use crate::options::{Limits, Observer, Options, Timing, WriteAuthorizer};
use crate::raft::{Machine, MachineShared, PeerNetwork, RaftNode, Types};
use crate::runtime::{Runtime, TokioRuntime, blocking};
use crate::self_check::{Gate, SelfCheck, SelfCheckFinding};
use crate::time::ClusterTime;

type RaftHandle<R> = Raft<Types<R>, Machine<R>>;

/// Whether the node belongs to a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// No `ClusterMeta` is committed here. The node must be initialized (again, if an attempt was interrupted) or join
    /// a cluster.
    Uninitialized,
    /// The node belongs to a cluster.
    InCluster,
}

/// This node's replicated store. Cheap to clone, and all clones refer to the same store.
///
/// Runs on the tokio runtime on which it was opened. It has six tasks (proposal batching, forwarding, compaction, the
/// check for clones and disk snapshot restores, the timer, and a monitor for Raft failures) and the two
/// [`FileLog`](crate::FileLog) threads. [`ReplicatedStore::shutdown`] stops all of them.
///
/// `R` is the runtime that Raft runs on: tokio in the daemon, [`SeededRuntime`](crate::SeededRuntime) in a simulation.
pub struct ReplicatedStore<R: Runtime = TokioRuntime> {
    inner: Arc<Inner<R>>,
}

impl<R: Runtime> Clone for ReplicatedStore<R> {
    fn clone(&self) -> Self {
        ReplicatedStore { inner: self.inner.clone() }
    }
}

struct Inner<R: Runtime> {
    node_id: NodeId,
    incarnation: u64,
    raft: RaftHandle<R>,
    network: PeerNetwork,
    gate: Arc<Gate>,
    address: String,
    feature_level: u32,
    /// Held while a snapshot chunk from another node is being stored, or the snapshot is being installed.
    install_lock: tokio::sync::Mutex<()>,
    /// Notified when a snapshot chunk has been stored.
    chunk_stored: tokio::sync::Notify,
    log: Arc<dyn LogStorage>,
    machine: Arc<MachineShared>,
    time: ClusterTime,
    batcher: batching::Batcher,
    forwarder: forward::batch::Forwarder,
    last_leader: predecessor::LastLeader,
    lease_alarm: lease_alarm::LeaseAlarm,
    /// Notified every heartbeat interval while no leader contacts this node, or while this node is a leader that no
    /// quorum has confirmed.
    leader_missed: tokio::sync::Notify,
    last_read: timer::LastRead,
    quorum_contact: quorum_contact::QuorumContact,
    forwarded_writes: Arc<dyn WriteAuthorizer>,
    limits: Limits,
    timing: Timing,
    observer: Arc<dyn Observer>,
    leadership_gained: watch::Sender<()>,
    fatal: watch::Sender<Option<Fatal>>,
    stopping: watch::Sender<bool>,
    tasks: Mutex<JoinSet<()>>,
}

// The body of an `async fn` is compiled in the crate that awaits it. These functions return boxed futures, so that
// Raft's tasks are compiled once, here, with this crate's optimization level (docs/adr/0022).
impl ReplicatedStore {
    /// Opens the store in a data directory, or creates an empty one. On return, the node takes part in its Raft group.
    /// Use [`ReplicatedStore::ready`] to wait until the view contains everything that was previously acknowledged.
    ///
    /// # Errors
    /// A file is corrupt, missing or in a newer format. The error names the file, and nothing on disk was changed.
    pub fn open(options: Options) -> BoxFuture<'static, Result<ReplicatedStore, OpenError>> {
        Box::pin(open::open(options))
    }

    /// Opens the store of a node that belongs to a cluster, with the incarnation ID from its join record
    /// (`node/join.json`). An empty store from before the join has a different incarnation ID, and is removed.
    pub fn open_joined(options: Options, record: &JoinRecord) -> BoxFuture<'_, Result<ReplicatedStore, OpenError>> {
        Box::pin(open_joined::open_joined(options, record))
    }
}

impl<R: Runtime> ReplicatedStore<R> {
    /// Like [`ReplicatedStore::open`], on a runtime of the caller's choice.
    ///
    /// # Errors
    /// Those of [`ReplicatedStore::open`].
    pub async fn open_on(options: Options) -> Result<ReplicatedStore<R>, OpenError> {
        open::open(options).await
    }

    /// Returns whether the node belongs to a cluster, according to its view.
    pub fn phase(&self) -> Phase {
        if self.view().cluster().is_some() { Phase::InCluster } else { Phase::Uninitialized }
    }

    /// Returns this node's ID.
    pub fn node_id(&self) -> NodeId {
        self.inner.node_id
    }

    /// Returns the incarnation ID of the data directory, and of the cluster that is initialized in it. Each cluster
    /// restore or recovery starts a new incarnation.
    pub fn incarnation(&self) -> u64 {
        self.inner.incarnation
    }

    /// Returns the highest feature level that this node supports.
    pub fn feature_level(&self) -> u32 {
        self.inner.feature_level
    }

    /// Waits until this node's view contains everything that was acknowledged before the node started, and returns
    /// immediately if there is nothing. Fails with [`ProposeError::NoLeader`] after the request timeout in [`Limits`].
    pub async fn ready(&self) -> Result<View, ProposeError> {
        match self.inner.raft.is_initialized().await {
            Ok(true) => read::linearizable(&self.inner).await,
            Ok(false) => Ok(self.view()),
            Err(_) => Err(ProposeError::Stopped),
        }
    }

    /// Makes this node the only voter of a new cluster and commits its first transaction: `first`, plus `meta` with the
    /// directory's incarnation ID. Calling it again completes an interrupted attempt.
    ///
    /// # Errors
    /// [`InitializeError::AlreadyInitialized`] if a `ClusterMeta` is committed. Otherwise, whatever prevented the
    /// transaction from committing.
    pub async fn initialize(&self, meta: ClusterMeta, mut first: Transaction) -> Result<Commit, InitializeError> {
        if self.phase() == Phase::InCluster {
            return Err(InitializeError::AlreadyInitialized);
        }
        let initialized = self.inner.raft.is_initialized().await.map_err(|_| ProposeError::Stopped)?;
        if !initialized {
            let peer = RaftNode { address: self.inner.address.clone() };
            let members = BTreeMap::from([(self.inner.node_id.0, peer)]);
            match self.inner.raft.initialize(members).await {
                Ok(()) => {}
                Err(error) => return Err(InitializeError::Raft { reason: error.to_string() }),
            }
        }
        // After this read, the node is the leader and has applied every entry from an earlier attempt.
        if read::linearizable(&self.inner).await?.cluster().is_some() {
            return Err(InitializeError::AlreadyInitialized);
        }
        let meta = ClusterMeta { incarnation: self.inner.incarnation, ..meta };
        first.check_absent::<ClusterMeta>(meta.key()).put(meta);
        match self.propose(first).await {
            Ok(commit) => Ok(commit),
            Err(ProposeError::CheckFailed { .. }) if self.phase() == Phase::InCluster => {
                Err(InitializeError::AlreadyInitialized)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Commits a worker's command, if this node is the leader and its [`WriteAuthorizer`] permits the command.
    pub async fn propose_for(&self, worker: NodeId, command: &Command) -> Result<Commit, ProposeError> {
        forward::receive_from_worker(&self.inner, worker, command).await
    }

    /// Resolves with the reason when the store fails, for example after an I/O error in the log or a snapshot. Never
    /// resolves otherwise.
    pub fn fatal(&self) -> impl Future<Output = Fatal> + Send + 'static {
        let mut receiver = self.inner.fatal.subscribe();
        async move {
            let fatal = receiver.wait_for(Option::is_some).await.ok().and_then(|fatal| fatal.clone());
            match fatal {
                Some(fatal) => fatal,
                // The store was dropped without a failure, so no fatal error can follow.
                None => std::future::pending().await,
            }
        }
    }

    /// Returns when the Raft task has responded to a request, which shows that the task does not hang. Also returns if
    /// Raft has failed, which [`ReplicatedStore::fatal`] reports.
    pub async fn ping(&self) {
        let _fatal = self.inner.raft.with_raft_state(|_state| ()).await;
    }

    /// Transfers leadership to another voter, if one is alive. Call this while the node still serves requests, because
    /// only the new leader's requests tell the node that it was replaced.
    pub async fn step_down(&self) {
        self.inner.step_down().await;
    }

    /// Transfers leadership to another voter, if one is alive. Then stops Raft, writes all queued records, and stops
    /// all tasks and threads. Later calls to the store fail with [`ProposeError::Stopped`]. Idempotent.
    pub async fn shutdown(&self) {
        self.inner.step_down().await;
        self.halt().await;
    }

    /// Like [`ReplicatedStore::shutdown`], but without a leadership transfer. The other voters elect a leader when the
    /// heartbeats stop.
    pub async fn halt(&self) {
        self.inner.stopping.send_replace(true);
        // The only possible error is a panic in the Raft task, which `fatal` has already reported.
        let _ = self.inner.raft.shutdown().await;
        self.inner.machine.hub.stop();
        let mut tasks = std::mem::take(&mut *self.inner.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        while tasks.join_next().await.is_some() {}
        let log = self.inner.log.clone();
        let closed = blocking(log.blocks(), move || {
            log.close();
            Ok(())
        });
        // The only possible error is a panic in the thread, and the store has stopped anyway.
        let _ = closed.await;
    }

    /// Returns the time since this node was last in contact with a quorum, or zero while it is the leader.
    pub fn since_quorum_contact(&self) -> Duration {
        self.inner.quorum_contact.age(self.inner.leadership())
    }

    /// Records that this node received a response from a leader that a quorum had confirmed.
    pub fn record_quorum_contact(&self) {
        self.inner.quorum_contact.record(self.inner.leadership());
    }

    /// Returns a receiver for the current and future results of this node's self-check, which detects whether it is a
    /// clone or was restored from a disk snapshot.
    pub fn self_check(&self) -> watch::Receiver<SelfCheck> {
        self.inner.gate.subscribe()
    }

    /// Returns the nodes that recently reported being restored from a snapshot, and the clones that contacted this
    /// node.
    pub fn self_check_findings(&self) -> Vec<(NodeId, SelfCheckFinding)> {
        self.inner.gate.findings()
    }

    /// Returns the statistics for status output and metrics.
    pub fn status(&self) -> Status {
        status::status(&self.inner)
    }

    /// Writes a snapshot of the applied state, and purges the log entries that are no longer needed.
    ///
    /// # Errors
    /// The disk is full, or the store has stopped.
    pub async fn compact(&self) -> std::io::Result<()> {
        compaction::compact(&self.inner).await
    }
}

impl<R: Runtime> Inner<R> {
    fn has_failed(&self) -> bool {
        self.fatal.borrow().is_some() || *self.stopping.borrow()
    }

    /// Records the first failure reason, and ends all watches.
    fn fail(&self, reason: impl Into<String>) {
        let fatal = Fatal { reason: reason.into() };
        tracing::error!(reason = fatal.reason, "this node's state store failed");
        self.fatal.send_if_modified(|current| {
            let first = current.is_none();
            current.get_or_insert(fatal);
            first
        });
        self.machine.hub.stop();
    }
}

impl<R: Runtime> Store for ReplicatedStore<R> {
    fn propose(&self, transaction: Transaction) -> BoxFuture<'_, Result<Commit, ProposeError>> {
        // Encode here instead of on the first poll, because a future that also holds the transaction is several times
        // as large.
        let command = Command::new(transaction).and_then(|command| {
            let quota = self.inner.limits.store_quota_bytes;
            command.check_quota(|| self.view(), quota).map(|()| command)
        });
        let span = tracing::info_span!(target: jaco_types::TRACE_TARGET, "commit");
        Box::pin(tracing::Instrument::instrument(propose::propose(&self.inner, command), span))
    }

    fn view(&self) -> View {
        self.inner.machine.hub.view()
    }

    fn linearizable_view(&self) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(read::linearizable_fail_fast(&self.inner))
    }

    fn reached(&self, index: u64) -> BoxFuture<'_, Result<View, ProposeError>> {
        Box::pin(async move { self.inner.machine.hub.reached(index).await.map_err(|_| ProposeError::Stopped) })
    }

    fn watch(&self, from: WatchFrom) -> Watcher {
        self.inner.machine.hub.watch(from)
    }

    fn watch_client(&self, from: WatchFrom) -> Result<Watcher, TooManyWatchers> {
        self.inner.machine.hub.watch_client(from)
    }

    fn leadership(&self) -> Leadership {
        self.inner.leadership()
    }

    fn leadership_gained(&self) -> watch::Receiver<()> {
        self.inner.leadership_gained.subscribe()
    }
}
