//! Tests offline reads and writes of real data directories against the real store.

use std::path::Path;

use jaco_consensus::{read_state, write_state};
use jaco_state::{Store, Transaction, View, write_snapshot};
use jaco_testkit::claim;
use jaco_types::{Claim, ClaimKind, NodeId};

use crate::restore::new_incarnation::{INDEX_GAP, NewIncarnation, Origin, begin_incarnation};
use crate::testing::Founded;
use jaco_consensus::{Options, Phase, ReplicatedStore};

fn bytes(view: &View) -> Vec<u8> {
    let mut bytes = Vec::new();
    write_snapshot(view, &mut bytes).unwrap();
    bytes
}

fn port(number: u32) -> Transaction {
    let mut transaction = Transaction::new("test");
    transaction.put(claim(ClaimKind::Port, &format!("tcp/{number}"), "shop"));
    transaction
}

pub(super) async fn open(data_dir: &Path, node: NodeId, incarnation: Option<u64>) -> ReplicatedStore {
    ReplicatedStore::open(Options { incarnation, ..Options::new(data_dir, node) }).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_data_directory_is_read_as_its_store_had_it() {
    let dir = tempfile::tempdir().unwrap();
    let founded = Founded::new(1, "a");
    let id = founded.node.id;
    assert!(read_state(dir.path(), id).unwrap().is_none());
    let store = open(dir.path(), id, None).await;
    let meta = founded.view().cluster().unwrap().clone();
    let mut first = founded.first.clone();
    // The store adds the cluster record itself.
    first.writes.retain(|write| !matches!(write, jaco_state::Write::Put(jaco_types::Entity::ClusterMeta(_))));
    first.checks.clear();
    store.initialize(meta, first).await.unwrap();
    for number in 0..50 {
        store.propose(port(number)).await.unwrap();
        if number == 30 {
            store.compact().await.unwrap();
        }
    }
    let view = store.view();
    store.shutdown().await;
    drop(store);
    let state = read_state(dir.path(), id).unwrap().unwrap();
    assert_eq!(state.incarnation, view.incarnation());
    assert_eq!(bytes(&state.machine.view()), bytes(&view));
    // Another node's directory is rejected.
    assert!(read_state(dir.path(), NodeId(99)).is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_incarnation_elects_its_only_voter_and_survives_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let old = Founded::new(1, "a");
    let new = NewIncarnation {
        feature_level: jaco_consensus::FEATURE_LEVEL,
        origin: Origin::Node,
        node: old.node.clone(),
        incarnation: 0xbeef,
        now_ms: crate::testing::NOW_MS,
        old_nodes_are_off: false,
        repository: None,
    };
    let machine = begin_incarnation(old.machine.clone(), &new, &old.keyring(), &old.encryption()).unwrap();
    write_state(dir.path(), &machine, old.node.id, "127.0.0.1:7001").unwrap();
    let read = read_state(dir.path(), old.node.id).unwrap().unwrap();
    assert_eq!(bytes(&read.machine.view()), bytes(&machine.view()));

    let mut committed = machine.view().index();
    for start in 0..3u32 {
        let store = open(dir.path(), old.node.id, Some(0xbeef)).await;
        let view = store.ready().await.unwrap();
        assert_eq!(store.phase(), Phase::InCluster);
        assert!(view.index() >= committed);
        let status = store.status();
        assert_eq!((status.leader, status.voters), (Some(old.node.id), vec![old.node.id]));
        let commit = store.propose(port(start)).await.unwrap();
        assert!(commit.index > committed && commit.index > INDEX_GAP);
        committed = commit.index;
        if start == 1 {
            store.compact().await.unwrap();
        }
        assert!(store.view().term() > old.view().term());
        assert_eq!(store.view().count::<Claim>(), start as usize + 1);
        store.shutdown().await;
    }
    // The new state cannot be opened with a certificate from the old incarnation.
    let opened = ReplicatedStore::open(Options { incarnation: Some(1), ..Options::new(dir.path(), old.node.id) }).await;
    assert!(opened.is_err());
}

#[test]
fn a_backup_is_verified_although_its_first_node_is_a_worker() {
    let (mut founded, dir) = (Founded::new(2, "a"), tempfile::tempdir().unwrap());
    let mut join = Transaction::new("test");
    join.put(jaco_types::Node { role: jaco_types::NodeRole::Worker, ..jaco_testkit::ready_node(1, "b").node });
    founded.commit(join);
    let origin = crate::BackupOrigin { version: "0.0.1".into(), leader: "a".into(), now_ms: crate::testing::NOW_MS };
    let mut backup = Vec::new();
    crate::write_backup(&founded.view(), &origin, None, &mut backup).unwrap();
    let reader = crate::ReaderVersion { version: "0.0.1", feature_level: jaco_consensus::FEATURE_LEVEL };
    let data_dir = dir.path().join("data");
    crate::dry_run_restore(std::io::Cursor::new(backup), reader, Some(&founded.recovery), &data_dir).unwrap();
}
