//! Runs whole clusters in one process, with in-memory stores and networking, on simulated time.
//!
//! Use it on a current-thread runtime with paused time. The seed alone then determines what happens.

mod log;
mod network;
mod seeded;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jaco_consensus::{
    InitializeError, Limits, MemoryLog, MemorySequenceFile, MemorySnapshots, OpenError, Options, RaftTarget,
    ReplicatedStore, SeededRuntime, Timing,
};
use jaco_state::{Leadership, Store, Transaction};
use jaco_types::{Actor, NodeId};

pub use log::VolatileLog;
pub use network::{Delivery, MemoryNetwork, NetworkConditions};
pub use seeded::{JumpingClock, SeededRandomness, TokioClock};

use crate::records::{INCARNATION, cluster_meta};

/// The store of a node of a [`MemoryCluster`].
pub type SeededStore = ReplicatedStore<SeededRuntime>;

/// Why an in-memory cluster could not be created.
#[derive(Debug)]
pub enum ClusterError {
    /// A store did not open.
    Open(OpenError),
    /// The first node could not be initialized.
    Initialize(InitializeError),
    /// The described event did not happen in time.
    TimedOut(&'static str),
}

/// The data that a node keeps while it is stopped.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    /// Its log.
    pub log: Arc<MemoryLog>,
    /// Its snapshots.
    pub snapshots: Arc<MemorySnapshots>,
    /// The file with its [`jaco_types::SequenceNumber`], which detects cloned and restored disks.
    pub sequence_file: Arc<MemorySequenceFile>,
}

impl MemoryDisk {
    /// Returns a snapshot of this disk's current content.
    ///
    /// # Errors
    /// Those of an in-memory log, which fails only if a test makes it fail.
    pub fn image(&self) -> std::io::Result<MemoryDisk> {
        Ok(MemoryDisk {
            log: Arc::new(log::duplicate(&self.log)?),
            snapshots: Arc::new(MemorySnapshots::clone(&self.snapshots)),
            sequence_file: Arc::new(MemorySequenceFile::clone(&self.sequence_file)),
        })
    }
}

/// A cluster of nodes with in-memory stores.
pub struct MemoryCluster {
    /// The network that connects them.
    pub network: MemoryNetwork,
    /// The limits of nodes that are opened from now on.
    pub limits: Limits,
    /// How far each node's wall clock is ahead. Applies to nodes that are opened from now on.
    pub ahead: BTreeMap<NodeId, Duration>,
    seed: u64,
    stores: BTreeMap<NodeId, SeededStore>,
    disks: BTreeMap<NodeId, MemoryDisk>,
}

impl MemoryCluster {
    /// Creates a cluster without nodes.
    pub fn new(seed: u64) -> Self {
        MemoryCluster {
            network: MemoryNetwork::new(seed),
            limits: Limits::default(),
            ahead: BTreeMap::new(),
            seed,
            stores: BTreeMap::new(),
            disks: BTreeMap::new(),
        }
    }

    /// Starts a cluster of this many voters, with IDs starting at 1. Node 1 initializes it and is the leader.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn start(seed: u64, size: u64) -> Result<Self, ClusterError> {
        let mut cluster = MemoryCluster::new(seed);
        cluster.grow(size).await?;
        Ok(cluster)
    }

    /// Initializes a cluster like [`MemoryCluster::start`], with the current `limits` and `ahead`.
    ///
    /// # Errors
    /// See [`ClusterError`].
    pub async fn grow(&mut self, size: u64) -> Result<(), ClusterError> {
        let first = self.open(NodeId(1)).await.map_err(ClusterError::Open)?;
        first.initialize(cluster_meta(), Transaction::new(Actor::System)).await.map_err(ClusterError::Initialize)?;
        for id in 2..=size {
            self.open(NodeId(id)).await.map_err(ClusterError::Open)?;
            if first.add_learner(target(NodeId(id))).await.is_err() {
                return Err(ClusterError::TimedOut("a learner is added"));
            }
        }
        let voters = (1..=size).map(NodeId).collect();
        if size > 1 && first.change_voters(voters).await.is_err() {
            return Err(ClusterError::TimedOut("learners become voters"));
        }
        Ok(())
    }

    /// Returns the options that a node is opened with, and creates its disk if it has none.
    pub fn options(&mut self, node: NodeId) -> Options {
        let disk = self.disks.entry(node).or_default();
        let ahead = self.ahead.get(&node).copied().unwrap_or_default();
        let ahead_ms = u64::try_from(ahead.as_millis()).unwrap_or(u64::MAX);
        Options {
            clock: Arc::new(TokioClock::new(ahead_ms.saturating_add(1_000_000))),
            randomness: Arc::new(SeededRandomness::new(self.seed ^ node.0.wrapping_mul(0x9e37_79b9_7f4a_7c15))),
            transport: self.network.transport(node),
            write_authorizer: Arc::new(jaco_controlplane::ClusterWrites),
            address: target(node).address,
            incarnation: Some(INCARNATION),
            log: Some(disk.log.clone()),
            snapshots: Some(disk.snapshots.clone()),
            sequence_file: Some(disk.sequence_file.clone()),
            limits: self.limits,
            timing: Timing::default(),
            ..Options::new("never-touched", node)
        }
    }

    /// Starts a node on its disk, and connects it to the network.
    ///
    /// # Errors
    /// The node's disk cannot be used.
    pub async fn open(&mut self, node: NodeId) -> Result<SeededStore, OpenError> {
        let options = Options { node_id: self.network.identity(node), ..self.options(node) };
        let store = SeededStore::open_on(options).await?;
        self.network.attach(node, Arc::new(store.clone()));
        self.stores.insert(node, store.clone());
        Ok(store)
    }

    /// Stops a node gracefully. Its disk is kept.
    pub async fn stop(&mut self, node: NodeId) {
        if let Some(store) = self.stores.remove(&node) {
            store.shutdown().await;
            self.network.detach(node);
        }
    }

    /// Simulates a power failure on a node: it sends nothing more, and unsynced data is lost. Its disk is kept.
    pub async fn crash(&mut self, node: NodeId) {
        self.network.detach(node);
        if let Some(store) = self.stores.remove(&node) {
            store.halt().await;
        }
        if let Some(disk) = self.disks.get(&node) {
            disk.snapshots.crash();
        }
    }

    /// Returns the store of a running node.
    pub fn store(&self, node: NodeId) -> Option<&SeededStore> {
        self.stores.get(&node)
    }

    /// Returns the stores of all running nodes.
    pub fn stores(&self) -> impl Iterator<Item = (NodeId, &SeededStore)> {
        self.stores.iter().map(|(node, store)| (*node, store))
    }

    /// Returns the disk of a node that has been opened at least once.
    pub fn disk(&self, node: NodeId) -> Option<&MemoryDisk> {
        self.disks.get(&node)
    }

    /// Gives a stopped machine a disk that belongs to `node`. If `machine` differs from `node`, the node then runs at
    /// another address, as a clone would.
    pub fn insert_disk(&mut self, machine: NodeId, node: NodeId, disk: MemoryDisk) {
        self.network.add_machine(machine, node);
        self.disks.insert(machine, disk);
    }

    /// Returns the leader, if there is one with a quorum.
    pub fn leader(&self) -> Option<NodeId> {
        self.stores().find(|(_, store)| matches!(store.leadership(), Leadership::Leader { .. })).map(|(node, _)| node)
    }

    /// Waits until the condition holds, for at most a minute of simulated time.
    ///
    /// # Errors
    /// [`ClusterError::TimedOut`] with `what`.
    pub async fn until(&self, what: &'static str, mut holds: impl FnMut(&Self) -> bool) -> Result<(), ClusterError> {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        while !holds(self) {
            if tokio::time::Instant::now() >= deadline {
                return Err(ClusterError::TimedOut(what));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }
}

/// Returns the address of a node of a [`MemoryCluster`].
pub fn target(node: NodeId) -> RaftTarget {
    RaftTarget { node_id: node, address: network::address(node) }
}
