//! Opens the store (a manager's Raft copy of the cluster state, or a worker's assignment) and connects it to the other nodes.

use std::sync::Arc;

use anyhow::Context;
use jaco_client::NodeClient;
use jaco_consensus::{Options as StoreOptions, PeerTransport, RaftThread, ReplicatedStore, SequenceFile};
use jaco_controlplane::{ClusterWrites, Encryption};
use jaco_state::{Clock, Store, SystemClock};
use jaco_task::Supervisor;
use jaco_types::{Node, NodeId};
use jaco_workers::{WorkerSelfCheck, WorkerStore};
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::daemon::parts::Base;
use crate::metrics::CommitLatency;
use crate::node_record::local_node_record;
use crate::node_store::NodeStore;
use crate::other_nodes::OtherDaemons;
use crate::trust::Trust;

/// The credentials of a cluster member. They are loaded before any component is built, and later moved into
/// `ClusterParts`.
pub(super) struct Membership {
    pub(super) trust: Trust,
    /// Connects to other nodes.
    pub(super) node_client: NodeClient,
    /// Decrypts the cluster's secrets with this node's key.
    pub(super) encryption: Encryption,
}

impl Membership {
    pub(super) fn new(node: NodeId, trust: Trust) -> anyhow::Result<Membership> {
        let node_client = NodeClient::new(trust.connector()?);
        let encryption = Encryption::new(node, trust.seal_key.clone());
        Ok(Membership { trust, node_client, encryption })
    }
}

/// Opens the store of the node's cluster, or a standalone store if the node is not part of a cluster.
pub(super) async fn open(
    config: Config,
    node: NodeId,
    membership: Option<&Membership>,
    commits: &CommitLatency,
) -> anyhow::Result<Base> {
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let mut options = store_options(&config, node, &clock, commits);
    let mut raft_thread = None;
    let node_store = match membership {
        None => NodeStore::Raft(ReplicatedStore::open(options).await?),
        Some(Membership { trust, node_client, .. }) if trust.record.is_worker => {
            let file = crate::role::prepare_worker(&config.data_dir).context("cannot prepare the data directory")?;
            let store = WorkerStore::open(file, Arc::new(node_client.clone()));
            let (address, path) = (config.advertised(config.cluster_addr), SequenceFile::path_in(&config.data_dir));
            let check =
                WorkerSelfCheck::open(store.clone(), node, &address.to_string(), SequenceFile::Disk(path.clone()));
            NodeStore::Worker(store, check.with_context(|| format!("cannot read {}", path.display()))?)
        }
        Some(Membership { trust, node_client, .. }) => {
            options.transport = Arc::new(PeerTransport(node_client.clone()));
            let thread = raft_thread.insert(RaftThread::start(node_client).context("cannot start the Raft thread")?);
            let record = trust.record.clone();
            NodeStore::Raft(thread.run(async move { ReplicatedStore::open_joined(options, &record).await }).await?)
        }
    };
    let store = node_store.shared();
    if let Some(membership) = membership {
        pin_node_keys(&membership.node_client, &store);
    }
    Ok(Base {
        config,
        node,
        clock,
        proxies: crate::proxies::from_environment(Arc::clone(&store)),
        store,
        peers: OtherDaemons(membership.map(|membership| membership.node_client.clone())),
        node_store,
        raft_thread,
        role_changed: CancellationToken::new(),
        supervisor: Supervisor::new(),
        rebuild: CancellationToken::new(),
        removed: CancellationToken::new(),
    })
}

/// Makes calls to other nodes fail unless the node presents the key that the cluster state records for it.
fn pin_node_keys(node_client: &NodeClient, store: &Arc<dyn Store>) {
    // Use a weak reference: the store owns the node client, so a strong one would keep the store alive after the cycle
    // ends.
    let store = Arc::downgrade(store);
    node_client.pin_keys(move |node| {
        let view = store.upgrade()?.view();
        view.get::<Node>(&node.to_string()).map(|node| node.public_keys.clone()).filter(|keys| !keys.is_empty())
    });
}

fn store_options(config: &Config, node: NodeId, clock: &Arc<dyn Clock>, commits: &CommitLatency) -> StoreOptions {
    let mut options = StoreOptions::new(&config.data_dir, node);
    options.clock = Arc::clone(clock);
    options.write_authorizer = Arc::new(ClusterWrites);
    options.observer = Arc::new(commits.clone());
    options.feature_level = config.feature_level;
    options.limits.store_quota_bytes = config.store_quota;
    options.address = local_node_record(config, node, 0).cluster_address;
    options
}
