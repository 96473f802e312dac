//! Provides verifiable transactions, a writer in a separate process, and disks that can fail.

mod disk;
mod writer;

use std::path::Path;
use std::time::Duration;

use jaco_consensus::{Limits, Options, ReplicatedStore};
use jaco_state::{ProposeError, Store, Transaction, View};
use jaco_types::{Claim, ClaimKind, ClusterMeta, DeploymentName, NodeId};

pub(crate) use disk::{LoopDisk, Tmpfs, can_mount};
pub(crate) use writer::{WriterProcess, run_as_writer};

/// The node ID used in these tests.
pub(crate) const NODE: NodeId = NodeId(7);

pub(crate) fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

pub(crate) fn options(data_dir: &Path) -> Options {
    let limits = Limits {
        snapshot_after_entries: 400,
        retained_entries: 50,
        min_free_bytes: 1 << 20,
        space_check_interval: Duration::from_millis(50),
        ..Limits::default()
    };
    Options { limits, ..Options::new(data_dir, NODE) }
}

pub(crate) fn meta() -> ClusterMeta {
    ClusterMeta {
        cluster_id: "c".to_owned(),
        name: "c".to_owned(),
        incarnation: 0,
        feature_level: 1,
        created_at_ms: 0,
        ipam_pool: "10.64.0.0/10".parse().unwrap(),
        extra_ipam_pools: Vec::new(),
        mesh_cidr: "10.63.0.0/16".parse().unwrap(),
        node_down_after_ms: 10_000,
        serves_ipv6: false,
    }
}

/// Opens the store, initializes it if necessary, and waits until everything acknowledged is in the view.
pub(crate) async fn open(data_dir: &Path) -> ReplicatedStore {
    let store = ReplicatedStore::open(options(data_dir)).await.unwrap_or_else(|error| panic!("{error}: {error:?}"));
    if store.ready().await.unwrap().cluster().is_none() {
        store.initialize(meta(), Transaction::new("test")).await.unwrap();
    }
    store
}

fn claim(side: &str, sequence: u64) -> Claim {
    Claim {
        kind: ClaimKind::Port,
        key: format!("{side}/{sequence:08}"),
        owner: DeploymentName::new("test").unwrap(),
        detail: format!("{sequence} ").repeat(1 + sequence as usize % 40),
    }
}

/// Commits transaction number `sequence`, which writes two records that must be either both present or both absent.
pub(crate) async fn commit(store: &ReplicatedStore, sequence: u64) -> Result<(), ProposeError> {
    let mut transaction = Transaction::new("test");
    transaction.put(claim("left", sequence)).put(claim("right", sequence));
    store.propose(transaction).await.map(|_commit| ())
}

/// Deletes the records of transaction number `sequence`.
pub(crate) async fn remove(store: &ReplicatedStore, sequence: u64) -> Result<(), ProposeError> {
    let mut transaction = Transaction::new("test");
    for side in ["left", "right"] {
        let claim = claim(side, sequence);
        transaction.delete::<Claim>(Claim::key_of(claim.kind, &claim.key));
    }
    store.propose(transaction).await.map(|_commit| ())
}

/// Returns the numbers of all transactions in the view. Panics if a transaction is partially applied, or differs from
/// what was written.
pub(crate) fn committed(view: &View) -> Vec<u64> {
    let sequences = |side: &str| {
        let prefix = format!("{}{side}/", Claim::key_of(ClaimKind::Port, ""));
        view.list_prefix::<Claim>(&prefix)
            .map(|found| {
                let sequence: u64 = found.key.rsplit('/').next().unwrap().parse().unwrap();
                assert_eq!(found, &claim(side, sequence), "a record is not as it was written");
                sequence
            })
            .collect::<Vec<_>>()
    };
    let left = sequences("left");
    assert_eq!(left, sequences("right"), "a transaction is half there");
    left
}

/// Asserts that every transaction up to `acknowledged` is present, without gaps.
pub(crate) fn assert_nothing_lost(view: &View, acknowledged: Option<u64>) {
    let found = committed(view);
    let expected: Vec<u64> = (0..found.len() as u64).collect();
    assert_eq!(found, expected, "there is a hole");
    let missing = acknowledged.is_some_and(|last| last >= found.len() as u64);
    assert!(!missing, "{acknowledged:?} was acknowledged, and only {} are there", found.len());
}
