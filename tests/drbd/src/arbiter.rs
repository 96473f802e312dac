//! Serves a real single-node Raft store to the machines, and records each machine's status as the leader would.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use jaco_consensus::{Options, ReplicatedStore};
use jaco_replication::MAX_STALL;
use jaco_state::{Store, Transaction, commit, write_snapshot};
use jaco_testkit::{cluster_meta, ready_node};
use jaco_types::{DISK_STALLED_DETAIL, MeshPeer, NodeId, NodeState, NodeStatus, Pair, ReplicatedVolume, VolumeCopy};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::wire::{ARBITER, Request, VOLUME};

pub(crate) const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];
const VOLUME_SIZE: u64 = 256 << 20;
// The same as the leader's.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);
const STALLED_AFTER: Duration = Duration::from_secs(5);
const DOWN_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct Arbiter {
    store: ReplicatedStore,
    contacts: Mutex<Contacts>,
}

#[derive(Default)]
struct Contacts {
    /// The time of each node's latest heartbeat, and the stall that it reported.
    last_seen: BTreeMap<NodeId, (Instant, Duration)>,
    /// The nodes that have no quorum.
    cut_off: BTreeSet<NodeId>,
}

impl Arbiter {
    pub(crate) async fn open(directory: &Path, is_sync: bool) -> anyhow::Result<Arc<Arbiter>> {
        let store = ReplicatedStore::open(Options::new(directory, NodeId(3))).await?;
        let mut records = Transaction::new("test");
        for node in NODES {
            ready_node(node.0, &format!("machine{}", node.0)).put_into(&mut records);
            let address = Ipv4Addr::new(10, 96, 1, u8::try_from(node.0)?);
            records.put(MeshPeer { address, node, public_key: String::new(), port: 51820, host_routes: Vec::new() });
        }
        let pair = Pair::new(NODES[0], NODES[1]);
        let volume = VolumeCopy::new("db".into(), NODES[0], "shop".parse()?, "db".into());
        records.put(ReplicatedVolume { is_sync, ..ReplicatedVolume::new(0, &volume, VOLUME_SIZE, pair) });
        store.initialize(cluster_meta(), records).await?;
        Ok(Arc::new(Arbiter { store, contacts: Mutex::default() }))
    }

    pub(crate) async fn serve(self: Arc<Self>) -> anyhow::Result<()> {
        let listener = TcpListener::bind(ARBITER).await?;
        let (mut requests, mut ticks) = (JoinSet::new(), tokio::time::interval(Duration::from_millis(100)));
        loop {
            tokio::select! {
                accepted = listener.accept() => drop(requests.spawn(Arc::clone(&self).respond(accepted?.0))),
                // A request fails when its machine does.
                Some(_result) = requests.join_next() => {}
                _ = ticks.tick() => self.update_statuses().await?,
            }
        }
    }

    async fn respond(self: Arc<Self>, stream: TcpStream) -> anyhow::Result<()> {
        let (mut stream, mut line) = (BufReader::new(stream), String::new());
        stream.read_line(&mut line).await?;
        let Request { node, stall, checks, puts } = serde_json::from_str(&line)?;
        anyhow::ensure!(!self.contacts().cut_off.contains(&node));
        if stall < MAX_STALL {
            self.contacts().last_seen.insert(node, (Instant::now(), stall));
        }
        let mut transaction = Transaction::new("machine");
        for (key, version) in checks {
            transaction.check_version::<ReplicatedVolume>(key, version);
        }
        for record in puts {
            transaction.put(record);
        }
        let mut response = vec![u8::from(transaction.is_empty() || commit(&self.store, transaction).await?)];
        write_snapshot(&self.store.linearizable_view().await?, &mut response)?;
        Ok(stream.write_all(&response).await?)
    }

    async fn update_statuses(&self) -> anyhow::Result<()> {
        for status in Vec::from_iter(self.store.view().list::<NodeStatus>().cloned()) {
            let last_seen = self.contacts().last_seen.get(&status.id).copied();
            let state = match last_seen.map_or(DOWN_AFTER, |(at, _)| at.elapsed()) {
                silence if silence >= DOWN_AFTER => NodeState::Down,
                silence if silence >= UNREACHABLE_AFTER => NodeState::Unreachable,
                _ => NodeState::Ready,
            };
            let is_stalled = last_seen.is_some_and(|(_, stall)| stall >= STALLED_AFTER);
            let details = BTreeMap::from_iter(is_stalled.then(|| (DISK_STALLED_DETAIL.to_owned(), String::new())));
            if (state, &details) != (status.state, &status.details) {
                self.write(|transaction| transaction.put(NodeStatus { state, details, ..status })).await?;
            }
        }
        Ok(())
    }

    async fn write(&self, fill: impl FnOnce(&mut Transaction) -> &mut Transaction) -> anyhow::Result<bool> {
        let mut transaction = Transaction::new("test");
        fill(&mut transaction);
        Ok(commit(&self.store, transaction).await?)
    }

    fn contacts(&self) -> MutexGuard<'_, Contacts> {
        self.contacts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn pair(&self) -> anyhow::Result<Pair> {
        Ok(self.store.view().get::<ReplicatedVolume>(VOLUME).context("there is no volume")?.pair)
    }

    /// Takes the quorum away from these nodes, and gives it back to the others.
    pub(crate) fn cut_off(&self, nodes: &[NodeId]) {
        self.contacts().cut_off = nodes.iter().copied().collect();
    }

    pub(crate) async fn update(&self, change: impl Fn(&mut ReplicatedVolume)) -> anyhow::Result<()> {
        loop {
            let view = self.store.view();
            let mut record = view.get::<ReplicatedVolume>(VOLUME).context("there is no volume")?.clone();
            change(&mut record);
            let version = view.version::<ReplicatedVolume>(VOLUME);
            if self.write(|t| t.check_unchanged::<ReplicatedVolume>(VOLUME, version).put(record)).await? {
                return Ok(());
            }
        }
    }

    /// Records what a node finds out from its sequence number when it starts.
    pub(crate) async fn mark_restored(&self, node: NodeId) -> anyhow::Result<()> {
        self.update(|record| record.pair = record.pair.after_restore_of(node)).await
    }
}
