//! Tests restores in a running cluster.

use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_proto::v1::{ListVolumesResponse, RestoreBackupRequest};
use jaco_testkit::{deployed, deployment_name, hostname, service, service_name};
use jaco_types::{
    BackupResult, DataOwner, DeploymentSpec, ErrorCode, NodeState, Placement, ReplicaIndex, Requester, VolumeCopy,
    Writer,
};
use serde_json::{from_value, json};
use tokio::time::sleep;

use super::rig::{DB, FILES, Rig, node, shop, wait_for_result};
use crate::Command;

fn of_shop(request: &mut RestoreBackupRequest) {
    request.name = "shop".into();
}

fn of_dead_b(request: &mut RestoreBackupRequest) {
    request.node = "b".into();
}

/// Returns a rig with one backup, and more writes after it.
pub(super) async fn backed_up() -> Rig {
    let mut rig = Rig::new().await;
    rig.back_up().await.unwrap();
    rig.shop = None;
    assert_ne!(rig.content("b", DB), rig.saved(DB));
    rig
}

pub(super) fn apply(rig: &Rig, change: impl FnOnce(&mut DeploymentSpec)) {
    let mut spec = shop();
    change(&mut spec);
    rig.cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
}

/// Returns the nodes that have a copy of the volume that replicas use.
fn homes(rig: &Rig, volume: &str) -> Vec<u64> {
    rig.view().copies_of(volume).filter(|copy| !copy.writers.is_empty()).map(|copy| copy.node.0).collect()
}

#[tokio::test(start_paused = true)]
async fn deployment_is_restored_to_the_chosen_time_and_its_old_content_is_saved() {
    let mut rig = Rig::new().await;
    rig.back_up().await.unwrap();
    let (first, at_ms) = ([rig.saved(DB), rig.saved(FILES)], rig.status().volumes[0].saved_at_ms.unwrap());
    rig.back_up().await.unwrap();
    rig.shop = None;
    let before = rig.content("b", DB);
    for (name, dry_run) in [("shop", false), ("shop/db", false), ("shop/db", true)] {
        let too_early =
            RestoreBackupRequest { name: name.into(), at_ms: Some(at_ms - 1), dry_run, ..Default::default() };
        assert_eq!(rig.restore(|request| *request = too_early).await.1.unwrap_err().code, ErrorCode::BackupNotFound);
    }
    rig.restore(|request| (request.name, request.at_ms) = ("shop".into(), Some(at_ms))).await.1.unwrap();
    assert_eq!([rig.content("b", DB), rig.content("c", FILES)], first);
    assert_eq!(rig.disk("b").lock().saved_contents, [before]);
    rig.assert_undisturbed().await;
}

#[tokio::test(start_paused = true)]
async fn deployment_uses_the_newest_complete_backup_and_a_volume_the_newest_with_it() {
    let mut rig = Rig::new().await;
    rig.back_up().await.unwrap();
    let (complete_db, complete_files) = (rig.saved(DB), rig.saved(FILES));
    rig.repository().fault = Some(|host, command| host == "c" && matches!(command, Command::SaveVolumes(..)));
    rig.back_up().await.unwrap_err();
    rig.shop = None;
    let (plan, result) = rig.restore(of_shop).await;
    assert!(result.is_ok() && plan.notes[0].contains("is missing a volume") && rig.content("b", DB) == complete_db);
    for name in ["shop/db", "shop/files"] {
        rig.restore(|request| request.name = name.into()).await.1.unwrap();
    }
    assert_eq!([rig.content("b", DB), rig.content("c", FILES)], [rig.saved(DB), complete_files]);
}

#[tokio::test(start_paused = true)]
async fn a_repository_that_fails_or_a_full_disk_stops_no_service_and_changes_nothing() {
    let faults: [fn(&Rig); 2] =
        [|rig| rig.repository().fault = Some(|host, _| host == "c"), |rig| rig.disk("c").lock().is_full = true];
    for fault in faults {
        let rig = backed_up().await;
        let before = rig.content("b", DB);
        fault(&rig);
        rig.restore(of_shop).await.1.unwrap_err();
        rig.assert_undisturbed().await;
        assert_eq!((rig.content("b", DB), rig.disk("b").lock().stops), (before, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_plan_that_was_shown_is_executed() {
    let rig = backed_up().await;
    let before = rig.content("b", DB);
    let shown = rig.restore(|request| (request.name, request.dry_run) = ("shop".into(), true)).await.0;
    assert!(shown.volumes.iter().all(|volume| volume.replaces_content) && rig.content("b", DB) == before);
    rig.back_up().await.unwrap();
    let confirmed = rig.restore(|request| (request.name, request.plan) = ("shop".into(), shown.digest)).await;
    assert_eq!((confirmed.1.unwrap_err().code, rig.disk("b").lock().stops), (ErrorCode::Conflict, 0));
}

#[tokio::test(start_paused = true)]
async fn dead_nodes_copy_stays_valid_until_its_replacement_is_complete_and_is_kept() {
    for messages in 0.. {
        let rig = backed_up().await;
        assert_eq!(rig.restore(of_dead_b).await.1.unwrap_err().code, ErrorCode::Conflict, "b is not down");
        rig.set_state("b", NodeState::Down);
        rig.messages_left.store(messages, Ordering::Relaxed);
        let (plan, result) = rig.restore(of_dead_b).await;
        assert_eq!(
            (plan.volumes[0].instead_of.as_str(), plan.volumes[0].host.as_str()),
            ("b", "c"),
            "a has the repository"
        );
        rig.assert_undisturbed().await;
        if result.is_err() {
            assert_eq!(homes(&rig, DB), [2]);
            rig.messages_left.store(u64::MAX, Ordering::Relaxed);
            rig.restore(|request| (request.node, request.to) = ("b".into(), "c".into())).await.1.unwrap();
        }
        assert_eq!((homes(&rig, DB), rig.content("c", DB)), (vec![3], rig.saved(DB)));
        assert!(rig.view().is_superseded(DB, node("b")) && rig.disk("c").with_content().contains(&DB.to_owned()));
        if result.is_ok() {
            return assert!(rig.status().volumes[0].saved_at_ms.is_some(), "the status follows the copy");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_comes_back_during_the_download_keeps_its_newer_data() {
    let rig = backed_up().await;
    rig.set_state("b", NodeState::Down);
    let restore = rig.start_restore(of_dead_b);
    sleep(Duration::from_millis(1500)).await;
    rig.set_state("b", NodeState::Ready);
    assert!(wait_for_result(restore).await.1.unwrap_err().message.contains("b is back"));
    assert_eq!(homes(&rig, DB), [2]);
}

#[tokio::test(start_paused = true)]
async fn lost_data_goes_only_where_its_service_may_run() {
    let rig = backed_up().await;
    rig.set_state("b", NodeState::Down);
    let pin = |host| {
        apply(&rig, |spec| spec.services.get_mut("db").unwrap().placement = Placement::Hosts(vec![hostname(host)]))
    };
    pin("b");
    let error = rig.restore(|_| {}).await.1.unwrap_err();
    assert!(error.code == ErrorCode::DataMissing && error.message.contains("its `hosts` are b"), "{error}");
    pin("a");
    rig.restore(|_| {}).await.1.unwrap();
    assert_eq!(homes(&rig, DB), [1]);
}

/// A move leaves an outdated copy, which may have been written after the last backup.
#[tokio::test(start_paused = true)]
async fn restore_of_lost_data_reports_the_newest_copy_on_a_live_node() {
    let rig = backed_up().await;
    let leave_on = |host, generation| {
        let copy =
            VolumeCopy { node: node(host), generation, ..rig.view().copy_on(DB, node("b")).unwrap().superseded() };
        rig.cluster.write(|transaction| _ = transaction.put(copy)).unwrap();
        rig.disk(host).lock().volumes.insert(DB.into(), vec![7]);
    };
    let dry_run = |request: &mut RestoreBackupRequest| (request.node, request.dry_run) = ("b".into(), true);
    rig.set_state("b", NodeState::Down);

    leave_on("c", 1);
    let (plan, _) = rig.restore(dry_run).await;
    assert_eq!(plan.volumes[0].host, "a");
    let saved = jaco_types::time_text(plan.volumes[0].saved_at_ms);
    let note = format!(
        "c has an outdated copy of shop/db. The backup is from {saved}; compare that with when the volume was moved \
         off c, which the audit log does not show. If the move finished after the backup, the copy on c is newer; to \
         use it instead, run `jaco volume use shop/db --node c`."
    );
    assert!(plan.notes.contains(&note), "{:?}", plan.notes);

    leave_on("a", 2);
    rig.cluster.write(|transaction| _ = transaction.audit("volume_move", [("volume", DB), ("host", "a")])).unwrap();
    let moved = jaco_types::time_text(rig.view().audit().next_back().unwrap().time_ms);
    let error = rig.restore(dry_run).await.1.unwrap_err();
    let advice = format!(
        "an outdated copy on a, c blocks the restore. Add a node, or delete a copy with `jaco volume remove shop/db \
         --node c`. The backup is from {saved}, and the last move off a started at {moved}. If the move finished \
         after the backup, the copy on a is newer; use it with `jaco volume use shop/db --node a`"
    );
    assert!(error.code == ErrorCode::DataMissing && error.message.contains(&advice), "{error}");

    // Never suggest deleting a copy whose node could not receive the data anyway.
    let to_a = |request: &mut RestoreBackupRequest| {
        dry_run(request);
        request.to = "a".into();
    };
    let error = rig.restore(to_a).await.1.unwrap_err();
    assert!(error.message.contains("copy on a blocks the restore.") && !error.message.contains("--node c"), "{error}");
    let constraint = jaco_types::Constraint { label: None, equals: true, value: "b".into() };
    apply(&rig, |spec| spec.services.get_mut("db").unwrap().node_rules.constraints.extend([constraint]));
    let error = rig.restore(dry_run).await.1.unwrap_err();
    assert!(error.message.contains("add a node that can run") && !error.message.contains("remove"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn lost_data_is_not_restored_to_a_node_that_just_became_unresponsive() {
    let rig = backed_up().await;
    rig.set_state("b", NodeState::Down);
    let listed = ListVolumesResponse { unanswered: [("c".into(), "silent".into())].into(), ..Default::default() };
    let request = RestoreBackupRequest { node: "b".into(), ..Default::default() };
    wait_for_result(rig.leader.restore(request, Requester::local(), listed, |_, _, _| Ok(()))).await.1.unwrap();
    assert_eq!(homes(&rig, DB), [1]);
}

#[tokio::test(start_paused = true)]
async fn each_replica_gets_its_own_data_and_its_volumes_stay_together() {
    let mut rig = Rig::new().await;
    rig.shop = None;
    apply(&rig, |spec| spec.services.get_mut("db").unwrap().replicas = 2);
    let writers = [Writer { deployment: deployment_name("shop"), service: service_name("db"), number: 1 }].into();
    let second = VolumeCopy { node: node("c"), writers, ..rig.view().copy_on(DB, node("b")).unwrap().clone() };
    let owner = DataOwner::of_volume(service_name("db"), ReplicaIndex::Index(0), "/log");
    let anonymous = VolumeCopy::unnamed("e".repeat(64), node("b"), deployment_name("shop"), owner).attached();
    rig.cluster
        .write(|transaction| _ = transaction.put(second).put(VolumeCopy { is_written: true, ..anonymous }))
        .unwrap();
    rig.disk("c").lock().volumes.insert(DB.into(), vec![7]);
    rig.disk("b").lock().volumes.insert("e".repeat(64), vec![8]);
    rig.back_up().await.unwrap();
    rig.set_state("b", NodeState::Down);
    rig.restore(of_dead_b).await.1.unwrap();
    assert_eq!((homes(&rig, DB), homes(&rig, &"e".repeat(64))), (vec![1, 3], vec![1]));
    assert_eq!([rig.content("a", DB), rig.content("c", DB)], [rig.content("b", DB), vec![7]]);
}

#[tokio::test(start_paused = true)]
async fn a_volume_that_is_gone_from_its_node_comes_back_there() {
    let rig = backed_up().await;
    rig.disk("b").lock().volumes.remove(DB);
    let (plan, result) = rig.restore(|_| {}).await;
    assert!(result.is_ok() && plan.volumes.len() == 1 && !plan.volumes[0].replaces_content);
    assert_eq!((homes(&rig, DB), rig.content("b", DB)), (vec![2], rig.saved(DB)));
}

#[tokio::test(start_paused = true)]
async fn a_second_deployment_has_the_data_and_shares_nothing_with_the_first() {
    let rig = backed_up().await;
    apply(&rig, |spec| {
        spec.routes
            .push(from_value(json!({"domain": "shop.test", "service": "db", "port": 80, "tls": "off"})).unwrap());
        spec.services.insert(
            service_name("mail"),
            jaco_types::ServiceSpec { job: Some(Default::default()), ..service("app:1", 0) },
        );
        spec.networks.insert("shared".parse().unwrap(), from_value(json!({"external": "shared"})).unwrap());
        spec.volumes.insert(
            "nfs".parse().unwrap(),
            from_value(json!({"literal_name": "nfs", "driver_opts": {"type": "nfs"}})).unwrap(),
        );
        let db = spec.services.get_mut("db").unwrap();
        db.ports.push(from_value(json!({"host_port": 5432, "target": 5432, "protocol": "tcp"})).unwrap());
        db.container.container_name = Some("db".into());
        db.container.networks.insert("shared".parse().unwrap(), from_value(json!({"external": "shared"})).unwrap());
        db.container.mounts.push(from_value(json!({"type": "bind", "source": "/srv/wal", "target": "/wal"})).unwrap());
    });
    let before = rig.content("b", DB);
    let as_second_deployment =
        |request: &mut RestoreBackupRequest| (request.name, request.second) = ("shop".into(), "old".into());
    rig.restore(as_second_deployment).await.1.unwrap();
    assert_eq!([rig.content("b", "jaco_old_db"), rig.content("b", DB)], [rig.saved(DB), before]);
    assert_eq!(homes(&rig, "jaco_old_files"), [3]);
    let spec = serde_json::to_string(rig.view().active_spec(&deployment_name("old")).unwrap()).unwrap();
    for shared in ["shop", "mail", "external", "driver_opts", "literal_name", "5432", "container_name", "/srv"] {
        assert!(!spec.contains(shared), "{shared}: {spec}");
    }
    assert_eq!(rig.restore(as_second_deployment).await.1.unwrap_err().code, ErrorCode::Conflict);
}

#[tokio::test(start_paused = true)]
async fn client_disconnect_at_any_time_replaces_all_volumes_or_none() {
    let mut seen = std::collections::BTreeSet::new();
    for gone_after in (0..25).map(|step| Duration::from_millis(250 * step)) {
        let rig = backed_up().await;
        rig.disk("c").lock().delay = Duration::from_secs(2);
        let unread = rig.start_restore(of_shop);
        sleep(gone_after).await;
        drop(unread);
        rig.assert_undisturbed().await;
        seen.insert([rig.content("b", DB) == rig.saved(DB), rig.content("c", FILES) == rig.saved(FILES)]);
    }
    assert_eq!(Vec::from_iter(seen), [[false; 2], [true; 2]]);
}

#[tokio::test(start_paused = true)]
async fn a_restore_and_a_prune_exclude_each_other() {
    let rig = backed_up().await;
    let prune = || rig.start(jaco_proto::v1::backup_task_request::Task::Prune(Default::default()));
    for is_prune_first in [true, false] {
        let first = if is_prune_first { prune() } else { rig.start_restore(of_shop) };
        sleep(Duration::from_millis(500)).await;
        let second = if is_prune_first { rig.start_restore(of_shop) } else { prune() };
        assert_eq!(wait_for_result(second).await.1.unwrap_err().code, ErrorCode::Conflict);
        wait_for_result(first).await.1.unwrap();
    }
}

/// Gives the `files` service its own copy of the `db` volume, on its own node.
fn share_db(rig: &Rig, options: serde_json::Value) {
    apply(rig, |spec| {
        let mounts = spec.services["db"].container.mounts.clone();
        spec.services.get_mut("files").unwrap().container.mounts = mounts;
        spec.volumes.insert("db".parse().unwrap(), from_value(options).unwrap());
    });
    let writers = [Writer { deployment: deployment_name("shop"), service: service_name("files"), number: 0 }].into();
    let other = VolumeCopy { node: node("c"), writers, ..rig.view().copy_on(DB, node("b")).unwrap().clone() };
    rig.cluster.write(|transaction| _ = transaction.put(other)).unwrap();
    rig.disk("c").lock().volumes.insert(DB.into(), vec![7]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_copy_never_gets_the_data_of_another_service_from_a_partial_backup() {
    let mut rig = Rig::new().await;
    rig.shop = None;
    share_db(&rig, json!({}));
    rig.back_up().await.unwrap();
    rig.set_state("b", NodeState::Down);
    rig.back_up().await.unwrap_err();
    rig.restore(of_dead_b).await.1.unwrap();
    assert_eq!(rig.content("a", DB), rig.content("b", DB));
}

#[tokio::test(start_paused = true)]
async fn two_nodes_do_not_restore_into_one_share() {
    let rig = Rig::new().await;
    share_db(&rig, json!({"driver_opts": {"type": "nfs"}}));
    rig.back_up().await.unwrap();
    assert!(rig.restore(of_shop).await.1.unwrap_err().message.contains("driver_opts"));
    rig.restore(|request| (request.name, request.node) = ("shop/db".into(), "b".into())).await.1.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_named_volume_that_is_not_restored_is_an_error() {
    let rig = backed_up().await;
    rig.set_state("b", NodeState::Down);
    apply(&rig, |spec| drop(spec.services.remove("db")));
    assert_eq!(
        rig.restore(|request| request.name = "shop/db".into()).await.1.unwrap_err().code,
        ErrorCode::DataMissing
    );
    assert!(
        rig.restore(of_dead_b).await.0.notes[0].starts_with("shop/db on b is skipped because no replica is waiting")
    );
}

#[tokio::test(start_paused = true)]
async fn cluster_state_copied_during_a_backup_learns_the_backups_result() {
    let mut rig = Rig::new().await;
    rig.disk("b").lock().is_full = true;
    rig.back_up().await.unwrap_err();
    rig.disk("b").lock().is_full = false;
    let backup = rig.start_backup();
    sleep(Duration::from_millis(500)).await;
    let copied = Vec::from_iter(rig.view().list::<BackupResult>().cloned());
    wait_for_result(backup).await.1.unwrap();
    let volumes = rig.status().volumes;
    for result in copied {
        rig.cluster.write(|transaction| _ = transaction.put(BackupResult { is_running: false, ..result })).unwrap();
    }
    assert_eq!(rig.status().warnings.len(), 1);
    rig.shop = None;
    rig.restore(of_shop).await.1.unwrap();
    assert_eq!((rig.status().volumes, rig.status().warnings), (volumes, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn a_restore_does_not_hide_that_the_last_backup_has_failed() {
    let rig = backed_up().await;
    rig.disk("b").lock().is_full = true;
    rig.back_up().await.unwrap_err();
    rig.disk("b").lock().is_full = false;
    rig.restore(of_shop).await.1.unwrap();
    assert!(rig.status().warnings[0].starts_with("the last backup of shop failed"));
}
