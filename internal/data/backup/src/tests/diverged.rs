//! Tests a server that comes back after its volume was restored to another node. Its own copy of the volume is then
//! *diverged*: it contains writes that the restored one lacks.

use jaco_proto::v1::RestoreBackupRequest;
use jaco_testkit::{cluster_meta, hostname};
use jaco_types::{BackupSettings, CLUSTER_KEY, ClusterMeta, CopyState, ErrorCode, NodeState, Placement, Writer};

use super::restores::{apply, backed_up};
use super::rig::{DB, Rig, node};

fn open(request: &mut RestoreBackupRequest) {
    (request.name, request.node, request.second, request.from_copies) = ("shop".into(), "b".into(), "old".into(), true);
}

fn set_level(rig: &Rig, feature_level: u32) {
    rig.cluster.write(|transaction| _ = transaction.put(ClusterMeta { feature_level, ..cluster_meta() })).unwrap();
}

/// The database was restored from `b` to `c`, and `b` is back.
async fn diverged() -> Rig {
    let rig = backed_up().await;
    set_level(&rig, ClusterMeta::DIVERGENCE_LEVEL);
    assert_eq!(rig.restore(open).await.1.unwrap_err().code, ErrorCode::VolumeNotFound, "the copy is in use");
    rig.set_state("b", NodeState::Down);
    let (plan, restored) = rig.restore(|request| (request.node, request.to) = ("b".into(), "c".into())).await;
    restored.unwrap();
    rig.set_state("b", NodeState::Ready);
    let writes = rig.view().copy_on(DB, node("b")).unwrap().divergence().unwrap();
    assert_eq!(writes.from_ms, Some(plan.volumes[0].saved_at_ms));
    rig
}

#[tokio::test(start_paused = true)]
async fn a_diverged_copy_opens_as_a_second_deployment_without_a_repository() {
    let rig = diverged().await;
    rig.cluster.write(|transaction| _ = transaction.delete::<BackupSettings>(CLUSTER_KEY)).unwrap();
    apply(&rig, |spec| spec.services.get_mut("db").unwrap().placement = Placement::Hosts(vec![hostname("c")]));
    let before = [rig.content("b", DB), rig.content("c", DB)];
    rig.restore(open).await.1.unwrap();
    assert_eq!([rig.content("b", DB), rig.content("c", DB)], before);
    assert_eq!(rig.content("b", "jaco_old_db"), before[0]);
    let view = rig.view();
    assert_eq!(view.active_spec(&"old".parse().unwrap()).unwrap().services["db"].placement, Placement::Spread);
    assert_eq!(view.copy_on("jaco_old_db", node("b")).unwrap().writers.len(), 1);
    assert_eq!(view.copy_on(DB, node("b")).unwrap().state, CopyState::Outdated);
}

#[tokio::test(start_paused = true)]
async fn a_copy_stays_diverged_if_it_cannot_be_opened() {
    let rig = diverged().await;
    set_level(&rig, 7);
    assert_eq!(rig.restore(open).await.1.unwrap_err().code, ErrorCode::VersionIncompatible);
    set_level(&rig, 8);
    rig.disk("b").lock().is_full = true;
    assert_eq!(rig.restore(open).await.1.unwrap_err().code, ErrorCode::DiskFull);
    assert!(rig.view().copy_on(DB, node("b")).unwrap().divergence().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_restore_that_a_diverged_copy_blocks_does_not_advise_deleting_it() {
    let rig = diverged().await;
    rig.set_state("c", NodeState::Down);
    let to_b = |request: &mut RestoreBackupRequest| {
        (request.node, request.to, request.dry_run) = ("c".into(), "b".into(), true)
    };
    let (plan, result) = rig.restore(to_b).await;
    let output = format!("{plan:?} {result:?}");
    assert!(output.contains("jaco volume open shop/db --node b") && !output.contains("volume remove"), "{output}");
}

#[tokio::test(start_paused = true)]
async fn copy_left_by_a_scale_down_can_be_opened() {
    let rig = backed_up().await;
    set_level(&rig, ClusterMeta::DIVERGENCE_LEVEL);
    let mut unused = rig.view().copy_on(DB, node("b")).unwrap().clone();
    unused.writers = unused.writers.into_iter().map(|writer| Writer { number: 1, ..writer }).collect();
    rig.cluster.write(|transaction| _ = transaction.put(unused.clone())).unwrap();
    rig.restore(open).await.1.unwrap();
    assert_eq!(rig.content("b", "jaco_old_db"), rig.content("b", DB));
    let view = rig.view();
    assert_eq!(view.copy_on("jaco_old_db", node("b")).unwrap().writers.first().unwrap().number, 0);
    assert_eq!(view.copy_on(DB, node("b")), Some(&unused));
}
