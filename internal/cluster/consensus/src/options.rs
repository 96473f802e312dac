//! Defines the settings of a replicated store, and the traits that a test or simulation can replace.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use jaco_state::{Clock, Command, HubLimits, SystemClock, View};
use jaco_types::NodeId;

use crate::log::LogStorage;
use crate::self_check::MemorySequenceFile;
use crate::snapshot::SnapshotStorage;
use crate::transport::{NoPeers, Transport};

/// The highest feature level (version of the stored formats) that this binary supports.
pub const FEATURE_LEVEL: u32 = 8;

/// A source of random numbers. A simulation provides its own, so that runs are reproducible.
pub trait Randomness: Send + Sync + 'static {
    /// Returns 64 random bits.
    fn next_u64(&self) -> u64;
}

/// The operating system's random numbers.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemRandomness;

impl Randomness for SystemRandomness {
    fn next_u64(&self) -> u64 {
        rand::random()
    }
}

/// Authorizes the writes that other nodes forward to this leader. The sending node has checked them too, but its view
/// may be stale, and the node may be faulty or compromised.
pub trait WriteAuthorizer: Send + Sync + 'static {
    /// Returns whether a daemon component issued the command, rather than an operator. Such a command is accepted only
    /// from the node that issued it, so another node must not forward it.
    fn actor_is_node(&self, command: &Command) -> bool;

    /// Authorizes a command that node `from` sent. `view` contains every change that this leader has acknowledged.
    ///
    /// # Errors
    /// The reason for the rejection, as a user-facing message.
    fn authorize(&self, view: &View, from: NodeId, command: &Command) -> Result<(), String>;
}

/// Rejects every write from another node. Intended for a store without peers.
#[derive(Debug, Clone, Copy, Default)]
pub struct RejectForwardedWrites;

impl WriteAuthorizer for RejectForwardedWrites {
    fn actor_is_node(&self, _command: &Command) -> bool {
        false
    }

    fn authorize(&self, _view: &View, from: NodeId, _command: &Command) -> Result<(), String> {
        Err(format!("this store does not accept writes from other nodes (received one from node {from})"))
    }
}

/// Receives the events that metrics count.
pub trait Observer: Send + Sync + 'static {
    /// Called when a transaction has been committed and applied, with the time since it was proposed.
    fn committed(&self, _latency: Duration) {}
}

/// Ignores all events.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoObserver;

impl Observer for NoObserver {}

/// Limits and thresholds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The timeout for a proposal or a linearizable read.
    pub request_timeout: Duration,
    /// The number of entries since the newest snapshot that triggers a new snapshot.
    pub snapshot_after_entries: u64,
    /// The number of command bytes since the newest snapshot that triggers a new snapshot.
    pub snapshot_after_bytes: u64,
    /// The minimum number of entries retained before the end of the newest snapshot, for followers that are slightly
    /// behind.
    pub retained_entries: u64,
    /// The size of a log segment in bytes. The active segment and a preallocated one always exist. Values below 4.25
    /// MiB are raised to 4.25 MiB.
    pub segment_bytes: u64,
    /// Below this many free bytes the disk counts as full.
    pub min_free_bytes: u64,
    /// The maximum time until freed space on a full disk is noticed.
    pub space_check_interval: Duration,
    /// The store's size quota, in bytes of records. Above it, an operator's changes must not grow the store.
    pub store_quota_bytes: u64,
    /// The interval at which a node writes a new sequence number, a counter that reveals a restore from a disk
    /// snapshot. The node writes one only while the cluster state is changing or the node stores container data. A
    /// restore from a disk snapshot that is younger than this interval may go undetected.
    pub sequence_number_interval: Duration,
    /// Limits for watches.
    pub hub: HubLimits,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            request_timeout: Duration::from_secs(10),
            snapshot_after_entries: 50_000,
            snapshot_after_bytes: 32 << 20,
            retained_entries: 1_000,
            segment_bytes: 8 << 20,
            min_free_bytes: 32 << 20,
            space_check_interval: Duration::from_millis(500),
            store_quota_bytes: 256 << 20,
            sequence_number_interval: Duration::from_secs(300),
            hub: HubLimits::default(),
        }
    }
}

/// Raft timing. After the last heartbeat, a follower waits until the leader's lease expires, then for a random time
/// between `election_min` and `election_max`, and then starts an election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The leader's heartbeat interval.
    pub heartbeat: Duration,
    /// The retry delay of a caller that is waiting for a leader.
    pub retry: Duration,
    /// The minimum random delay before an election.
    pub election_min: Duration,
    /// The maximum random delay before an election. It is also the duration of the leader's lease.
    pub election_max: Duration,
}

impl Timing {
    /// Returns how long a proposal or read waits for a leader. Callers must not notice an ordinary election, even one
    /// with a second round.
    pub(crate) fn leader_wait_timeout(&self) -> Duration {
        3 * self.election_max + 2 * self.retry
    }
}

impl Default for Timing {
    /// With these intervals, a lost leader is replaced in about 0.9 s, and a heartbeat may be 345 ms late before the
    /// lease expires.
    ///
    /// Heartbeats account for most of an idle node's CPU time. The leader performs a linearizable read every second,
    /// before it responds to the nodes' own heartbeats. That read also serves as a Raft heartbeat. Four intervals last
    /// slightly longer than a second, so that read replaces every fourth heartbeat, provided that it takes less than 20
    /// ms.
    fn default() -> Self {
        Timing {
            heartbeat: Duration::from_millis(255),
            retry: Duration::from_millis(100),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(600),
        }
    }
}

/// Settings of a [`ReplicatedStore`](crate::ReplicatedStore).
#[derive(Clone)]
pub struct Options {
    /// The data directory, locked by the caller. All files go into its `raft/` subdirectory.
    pub data_dir: PathBuf,
    /// This node's ID.
    pub node_id: NodeId,
    /// Wall clock and monotonic clock.
    pub clock: Arc<dyn Clock>,
    /// Source of random numbers.
    pub randomness: Arc<dyn Randomness>,
    /// Receives every commit, for metrics.
    pub observer: Arc<dyn Observer>,
    /// Sends requests to other nodes.
    pub transport: Arc<dyn Transport>,
    /// Authorizes the writes that other nodes forward.
    pub write_authorizer: Arc<dyn WriteAuthorizer>,
    /// The `host:port` address at which other nodes reach this node's Raft endpoint. It is stored in the Raft
    /// membership of a cluster that is initialized here, and sent in vote requests.
    pub address: String,
    /// The incarnation ID of the cluster that the node joins or belongs to. Each cluster restore or recovery starts a
    /// new incarnation. A new data directory is created with it, and a directory with a different ID is rejected. With
    /// `None`, a new directory gets a random ID, and an existing one keeps its own.
    pub incarnation: Option<u64>,
    /// The highest feature level that this node supports. The store refuses to run in a cluster at a higher level,
    /// because it could not read all records.
    pub feature_level: u32,
    /// A log to use instead of files in the data directory.
    pub log: Option<Arc<dyn LogStorage>>,
    /// Snapshot storage to use instead of files in the data directory. If `log`, `snapshots` and `sequence_file` are all set,
    /// the data directory is not used at all, and `incarnation` is required to reopen the store.
    pub snapshots: Option<Arc<dyn SnapshotStorage>>,
    /// Sequence number storage to use instead of a file in the data directory.
    pub sequence_file: Option<Arc<MemorySequenceFile>>,
    /// Limits and thresholds.
    pub limits: Limits,
    /// Raft timing.
    pub timing: Timing,
}

impl Options {
    /// Creates options with the system clock and random numbers, the log and snapshots on disk, no peers, and default
    /// limits.
    pub fn new(data_dir: impl Into<PathBuf>, node_id: NodeId) -> Self {
        Options {
            data_dir: data_dir.into(),
            node_id,
            clock: Arc::new(SystemClock::new()),
            randomness: Arc::new(SystemRandomness),
            observer: Arc::new(NoObserver),
            transport: Arc::new(NoPeers),
            write_authorizer: Arc::new(RejectForwardedWrites),
            address: String::new(),
            incarnation: None,
            feature_level: FEATURE_LEVEL,
            log: None,
            snapshots: None,
            sequence_file: None,
            limits: Limits::default(),
            timing: Timing::default(),
        }
    }
}
