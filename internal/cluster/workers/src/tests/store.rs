//! Tests a worker's reads and writes, also while managers fail.

use std::time::Duration;

use bytes::Bytes;
use jaco_proto::v1::{self, proposal_outcome::Outcome};
use jaco_state::{Command, ProposeError, Stamp, Store, Transaction};
use jaco_testkit::{deployed, deployment_name, deployment_spec};
use jaco_types::{
    Actor, Node, NodeId, NodeRole, NodeSchedulability, Preview, ReplicaDesired, ReplicaObserved, Stored, VolumeCopy,
    VolumeSpec,
};
use tokio::time::{Instant, sleep};

use super::rig::{DB, Rig, VAULT, WEB, keys_of, settle};

fn own_write(record: impl Stored) -> Transaction {
    let mut transaction = Transaction::new(Actor::System);
    transaction.put(record);
    transaction
}

fn unschedulable(id: NodeId) -> Transaction {
    own_write(NodeSchedulability { id, schedulable: false })
}

#[tokio::test(start_paused = true)]
async fn a_worker_reads_its_own_write_and_cannot_write_for_another_node() {
    let rig = Rig::start().await;
    let web = rig.connect(WEB).await;
    web.store.propose(unschedulable(WEB)).await.unwrap();
    assert!(!web.store.view().get::<NodeSchedulability>(&WEB.to_string()).unwrap().schedulable);
    for forbidden in [unschedulable(DB), own_write(Node { role: NodeRole::Manager, ..rig.node(WEB) })] {
        let refused = web.store.propose(forbidden).await;
        assert!(matches!(refused, Err(ProposeError::NotPermitted { .. })), "{refused:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_that_fails_on_the_leader_fails_on_the_worker() {
    let rig = Rig::start().await;
    let (web, key) = (rig.connect(WEB).await, WEB.to_string());
    let mut checked = unschedulable(WEB);
    checked.check_unchanged::<NodeSchedulability>(&key, web.store.view().version::<NodeSchedulability>(&key));
    web.store.propose(checked.clone()).await.unwrap();
    let stale = web.store.propose(checked).await;
    assert!(matches!(stale, Err(ProposeError::CheckFailed { .. })), "{stale:?}");
}

#[tokio::test(start_paused = true)]
async fn a_change_is_sent_only_to_the_workers_that_it_concerns() {
    let rig = Rig::start().await;
    let (web, db, vault) = (rig.connect(WEB).await, rig.connect(DB).await, rig.connect(VAULT).await);
    let report = rig.view().on_node::<ReplicaObserved>(WEB).next().unwrap().clone();
    web.store.propose(own_write(ReplicaObserved { restart_count: 1, ..report })).await.unwrap();
    settle().await;
    assert_eq!((db.update_count(), vault.update_count()), (2, 1));
    assert_eq!(db.link.received.lock().unwrap()[1].records.len(), 1);
    // A linearizable read still covers the change.
    assert!(vault.store.view().index() < rig.view().index());
    assert_eq!(vault.store.linearizable_view().await.unwrap().index(), rig.view().index());
}

#[tokio::test(start_paused = true)]
async fn a_worker_restarts_with_its_assignment_while_no_manager_is_reachable() {
    let rig = Rig::start().await;
    let before = rig.connect(WEB).await.store.view();
    let web = rig.open(WEB);
    assert_eq!(keys_of::<ReplicaDesired>(&web.store.view()).len(), 2);
    assert_eq!(web.store.view().changes_since(&before).len(), 0);
    assert_eq!(web.store.propose(unschedulable(WEB)).await.unwrap_err(), ProposeError::QuorumLost);
    // Once it is known to be cut off, a call fails at once.
    let started = Instant::now();
    assert_eq!(web.store.linearizable_view().await.err(), Some(ProposeError::QuorumLost));
    assert_eq!(started.elapsed(), Duration::ZERO);
}

#[tokio::test(start_paused = true)]
async fn a_damaged_assignment_is_replaced_by_the_leaders() {
    let rig = Rig::start().await;
    std::fs::write(rig.dir.path().join(WEB.to_string()), "torn").unwrap();
    assert_eq!(rig.open(WEB).store.view().index(), 0);
    assert_eq!(rig.connect(WEB).await.store.view().count::<ReplicaDesired>(), 2);
    assert_eq!(rig.open(WEB).store.view().count::<ReplicaDesired>(), 2);
}

#[tokio::test(start_paused = true)]
async fn after_an_election_a_worker_learns_what_was_removed_meanwhile() {
    let mut rig = Rig::start().await;
    let vault = rig.connect(VAULT).await;
    rig.cluster.crash(NodeId(1)).await;
    rig.cluster.until("a new leader", |cluster| cluster.leader().is_some()).await.unwrap();
    let replica = rig.view().on_node::<ReplicaDesired>(VAULT).next().unwrap().key();
    rig.write(|all| _ = all.delete::<ReplicaDesired>(replica)).await;
    assert_eq!(vault.store.view().count::<ReplicaDesired>(), 1);
    vault.follow(rig.cluster.leader().unwrap());
    vault.store.propose(unschedulable(VAULT)).await.unwrap();
    assert_eq!(vault.store.view().count::<ReplicaDesired>(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_manager_without_a_quorum_sends_no_assignment() {
    let rig = Rig::start().await;
    rig.cluster.network.isolate(NodeId(1), [NodeId(2), NodeId(3)]);
    sleep(Duration::from_secs(10)).await;
    let web = rig.open(WEB);
    web.follow(NodeId(1));
    sleep(Duration::from_secs(30)).await;
    assert_eq!(web.update_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_removed_worker_receives_nothing_more() {
    let rig = Rig::start().await;
    let web = rig.connect(WEB).await;
    let replica = rig.view().on_node::<ReplicaDesired>(WEB).next().unwrap().clone();
    rig.write(|all| _ = all.delete::<Node>(WEB.to_string()).put(ReplicaDesired { generation: 2, ..replica })).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(web.update_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_assignment_larger_than_a_message_is_applied_as_a_whole() {
    let rig = Rig::start().await;
    for id in 1..=6 {
        let labels = [("filler".to_owned(), "x".repeat(400_000))].into();
        rig.write(|all| _ = all.put(Node { labels, ..rig.node(NodeId(id)) })).await;
    }
    let web = rig.connect(WEB).await;
    let has_more = Vec::from_iter(web.link.received.lock().unwrap().iter().map(|update| update.has_more));
    assert_eq!((has_more, web.store.view().count::<Node>()), (vec![true, false], 5));
}

#[tokio::test(start_paused = true)]
async fn an_oversized_entry_from_a_worker_never_reaches_the_log() {
    let rig = Rig::start().await;
    let (web, index) = (rig.connect(WEB).await, rig.view().index());
    let entry = Command::new(unschedulable(WEB)).unwrap().encode_entry(Stamp { incarnation: 0, time_ms: 0 });
    // Append the field `reply`, because `Command::new` rejects a transaction of this size.
    let mut entry = entry.to_vec();
    prost::encoding::bytes::encode(6, &vec![0; 7 << 20], &mut entry);
    let entry = Bytes::from(entry);
    let outcome = web.store.call_leader(v1::WorkerProposal { entry }).await.unwrap().outcome;
    assert!(matches!(&outcome, Some(Outcome::NotPermitted(reason)) if reason.contains("size")), "{outcome:?}");
    assert_eq!(rig.view().index(), index);
}

#[tokio::test(start_paused = true)]
async fn a_worker_sees_the_deployment_that_protects_the_volume_of_an_ended_preview() {
    let rig = Rig::start().await;
    let (web, name) = (rig.connect(WEB).await, deployment_name("shop--pr1"));
    let preview = Preview {
        name: name.clone(),
        original: deployment_name("shop"),
        slot: 0,
        expires_at_ms: 1,
        began_empty_on: [WEB].into(),
        has_ended: true,
        cleared_by: Default::default(),
    };
    let copy = VolumeCopy::new("jaco_shop--pr1_data".to_owned(), WEB, name, "data".to_owned());
    rig.write(|all| _ = all.put(preview).put(copy.clone())).await;
    assert!(web.store.view().is_data_of_ended_preview(&copy));
    // It has no replica, on this worker or anywhere else.
    let mut keeper = deployment_spec("keeper", []);
    let volume = VolumeSpec { literal_name: Some(copy.volume.clone()), external: true, ..Default::default() };
    keeper.volumes.insert("data".parse().unwrap(), volume);
    rig.write(|all| deployed(keeper).put_into(all)).await;
    assert!(!web.store.view().is_data_of_ended_preview(&copy));
}

#[tokio::test(start_paused = true)]
async fn operations_leave_out_the_workers_that_they_do_not_concern() {
    let rig = Rig::start().await;
    let report = |node, projects: &[&str]| jaco_types::HostPaths {
        node,
        exists: Default::default(),
        compose_projects: Some(projects.iter().map(ToString::to_string).collect()),
    };
    rig.write(|all| _ = all.put(report(NodeId(1), &[])).put(report(WEB, &[])).put(report(DB, &["old"]))).await;
    rig.write(|all| _ = all.put(jaco_types::HostPaths { compose_projects: None, ..report(VAULT, &[]) })).await;
    let view = rig.view();
    assert_eq!(Vec::from_iter(view.possible_compose_hosts().map(|node| node.id.0)), [1, 2, 3, DB.0, VAULT.0]);
    assert_eq!(view.nodes_concerning(&deployment_name("bank")), [1, 2, 3, VAULT.0].map(NodeId).into());
}
