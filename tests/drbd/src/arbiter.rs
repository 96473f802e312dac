//! Serves a real single-node Raft store to the machines, and records each machine's status as the leader would.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use jaco_consensus::{Options, ReplicatedStore};
use jaco_state::{Store, Transaction, commit, write_snapshot};
use jaco_testkit::{cluster_meta, ready_node};
use jaco_types::{DISK_HUNG_DETAIL, MeshPeer, NodeId, NodeState, NodeStatus, Pair, ReplicatedVolume, VolumeCopy};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::wire::{ARBITER, Request, VOLUME};

pub(crate) const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];
const VOLUME_SIZE: u64 = 256 << 20;
/// The same as the leader's.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(3);

pub(crate) struct Arbiter {
    store: ReplicatedStore,
    contacts: Mutex<Contacts>,
}

#[derive(Default)]
struct Contacts {
    last_seen: BTreeMap<NodeId, Instant>,
    is_disk_hung: BTreeMap<NodeId, bool>,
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
        let Request { node, is_disk_hung, checks, puts } = serde_json::from_str(&line)?;
        anyhow::ensure!(!self.contacts().cut_off.contains(&node));
        self.contacts().last_seen.insert(node, Instant::now());
        self.contacts().is_disk_hung.insert(node, is_disk_hung);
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
            let is_silent = self.contacts().last_seen.get(&status.id).is_none_or(|at| at.elapsed() > UNREACHABLE_AFTER);
            let is_hung = self.contacts().is_disk_hung.get(&status.id) == Some(&true);
            let state = if is_silent || is_hung { NodeState::Unreachable } else { NodeState::Ready };
            let details = BTreeMap::from_iter(is_hung.then(|| (DISK_HUNG_DETAIL.to_owned(), String::new())));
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
