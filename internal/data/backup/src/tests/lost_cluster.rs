//! Tests where a cluster restore places the data of global services and of services with `reschedule: always`.
//!
//! The rig's nodes act as the old hosts until the backup, and as the new hosts afterward. The old hosts are then given
//! different IDs.

use jaco_scheduler::intent::copies_to_await;
use jaco_testkit::{deployment_name, hostname, service_name};
use jaco_types::{
    DataOwner, Node, NodeId, NodeState, Placement, ReplicaIndex, Reschedule, Stored, Tombstone, VolumeCopy,
};

use super::restores::apply;
use super::rig::{DB, FILES, HOSTS, Rig, node};

fn anonymous(host: &str) -> String {
    host.repeat(64)
}

/// `db` is global. On each of these hosts, it stores the hostname in its named volume and in an anonymous volume.
async fn with_global_db(hosts: &[&str]) -> Rig {
    let mut rig = Rig::new().await;
    rig.shop = None;
    apply(&rig, |spec| {
        spec.services.get_mut("db").unwrap().placement = Placement::Global;
        spec.services.get_mut("files").unwrap().reschedule = Reschedule::Always;
    });
    let named = VolumeCopy { writers: [].into(), ..rig.view().copy_on(DB, node("b")).unwrap().clone() };
    for host in hosts {
        let index = ReplicaIndex::Host(hostname(host));
        let owner = DataOwner::of_volume(service_name("db"), index, "/log");
        let unnamed = VolumeCopy::unnamed(anonymous(host), node(host), deployment_name("shop"), owner).attached();
        for copy in [VolumeCopy { node: node(host), ..named.clone() }, VolumeCopy { is_written: true, ..unnamed }] {
            rig.disk(host).lock().volumes.insert(copy.volume.clone(), host.as_bytes().to_vec());
            rig.cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
        }
    }
    rig.back_up().await.unwrap();
    rig
}

fn to_await(view: &jaco_state::View) -> Vec<&VolumeCopy> {
    copies_to_await(view, &view.list::<VolumeCopy>().map(|copy| copy.volume.clone()).collect())
}

/// Changes the records as a cluster restore does, and gives the nodes these names.
fn lose_cluster(rig: &Rig, names: [&str; 3]) {
    let (view, old_id) = (rig.view(), |id: NodeId| NodeId(id.0 + 10));
    let lose = |transaction: &mut jaco_state::Transaction| {
        for copy in to_await(&view) {
            transaction.delete::<VolumeCopy>(copy.key());
            transaction.put(VolumeCopy {
                node: old_id(copy.node),
                state: jaco_types::CopyState::AwaitsRestore,
                ..copy.clone()
            });
        }
        for (old, name) in view.list::<Node>().zip(names) {
            let (node, public_keys) = (old_id(old.id), Vec::new());
            transaction.put(Tombstone { node, hostname: old.hostname.clone(), public_keys, removed_at_ms: 1 });
            transaction.put(Node { hostname: hostname(name), ..old.clone() });
        }
    };
    rig.cluster.write(lose).unwrap();
    HOSTS.iter().for_each(|host| rig.disk(host).lock().volumes.clear());
}

fn awaited(rig: &Rig) -> usize {
    rig.view().list::<VolumeCopy>().filter(|copy| copy.awaits_restore()).count()
}

#[tokio::test(start_paused = true)]
async fn host_data_stays_together_and_prefers_the_node_with_the_same_name() {
    let rig = with_global_db(&["b", "c"]).await;
    lose_cluster(&rig, ["a", "c", "x"]);
    assert_eq!(awaited(&rig), 5);
    rig.restore(|_| {}).await.1.unwrap();
    assert_eq!(awaited(&rig), 0);
    for (disk, old) in [("b", "c"), ("c", "b")] {
        assert_eq!([rig.content(disk, DB), rig.content(disk, &anonymous(old))], [old.as_bytes(); 2]);
    }
    assert_eq!(rig.view().anonymous_copy(&anonymous("b")).unwrap().name(), "shop/db-x:/log");
    let files = rig.view().copies_of(FILES).map(|copy| (copy.node.0, copy.writers.len())).collect::<Vec<_>>();
    assert!(matches!(files[..], [(1..=3, 1)]), "{files:?}");
}

#[tokio::test(start_paused = true)]
async fn host_data_is_not_assigned_arbitrarily_while_nodes_are_missing() {
    let rig = with_global_db(&HOSTS).await;
    lose_cluster(&rig, ["a", "x", "y"]);
    ["b", "c"].into_iter().for_each(|host| rig.set_state(host, NodeState::Joining));
    let (plan, result) = rig.restore(|_| {}).await;
    assert!(result.is_ok() && plan.notes.concat().matches("is waiting for another node").count() == 4, "{plan:?}");
    let view = rig.view();
    let to_save = crate::copies::to_back_up(&view, crate::settings::settings(&view).unwrap());
    assert!(to_save.values().flatten().all(|copy| !copy.awaits_restore()), "they would fail the backups of a");

    rig.set_state("b", NodeState::Ready);
    let error = rig.restore(|_| {}).await.1.unwrap_err();
    assert!(error.message.contains("--node b --to NODE") && awaited(&rig) == 4, "{error}");
    rig.restore(|request| (request.node, request.to) = ("b".into(), "x".into())).await.1.unwrap();
    rig.set_state("c", NodeState::Ready);
    rig.restore(|_| {}).await.1.unwrap();
    for host in HOSTS {
        assert_eq!([rig.content(host, DB), rig.content(host, &anonymous(host))], [host.as_bytes(); 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_backups_leave_out_or_lack_is_not_waited_for() {
    let rig = with_global_db(&["b"]).await;
    rig.set(|change| change.leave_out = vec!["shop/db".into(), "shop/files".into()]).await.unwrap();
    assert_eq!(Vec::from_iter(to_await(&rig.view()).into_iter().map(VolumeCopy::name)), ["shop/db-b:/log"]);
    assert!(copies_to_await(&rig.view(), &[DB.to_owned()].into()).is_empty(), "no backup has it");
}

#[tokio::test(start_paused = true)]
async fn writer_waits_for_a_volume_whose_record_names_a_deleted_creator() {
    let rig = with_global_db(&["b"]).await;
    let files = rig.view().copy_on(FILES, node("c")).unwrap().clone();
    let files = VolumeCopy { deployment: deployment_name("gone"), ..files };
    rig.cluster.write(|transaction| _ = transaction.put(files)).unwrap();
    lose_cluster(&rig, HOSTS);
    assert_eq!(awaited(&rig), 3);
    rig.restore(|_| {}).await.1.unwrap();
    assert_eq!((awaited(&rig), rig.content("c", FILES)), (0, rig.saved(FILES)));
}
