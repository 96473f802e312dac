//! Tests backups, restore tests and prunes, including their failure modes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use jaco_identity::RecoveryKey;
use jaco_proto::v1::backup_task_request::{Drill, Task};
use jaco_testkit::deployed;
use jaco_types::{ClusterMeta, ErrorCode, NodeMark, NodeState, VolumeCopy};
use tokio::time::sleep;

use super::repository::COMMAND_DELAY;
use super::rig::{DB, FILES, Rig, node, shop, wait_for_result};
use crate::Command;

const DAY: Duration = Duration::from_hours(24);

#[tokio::test(start_paused = true)]
async fn volumes_on_two_nodes_are_consistent_whichever_is_slower() {
    for slow in ["b", "c"] {
        let rig = Rig::new().await;
        rig.disk(slow).lock().delay = Duration::from_secs(2);
        let acknowledged = rig.content("b", DB);
        rig.back_up().await.unwrap();
        let (db, files) = (rig.saved(DB), rig.saved(FILES));
        assert!(db.starts_with(&acknowledged) && db.len() >= files.len(), "a file without its row");
        assert_eq!((rig.listed().await, rig.status().warnings), (vec![true], vec![]));
        assert_eq!([slow, "a"].map(|host| rig.disk(host).lock().stops), [0, 0]);
        rig.assert_undisturbed().await;
    }
}

#[tokio::test(start_paused = true)]
async fn no_service_is_frozen_while_restic_works_or_for_a_repository_that_is_missing() {
    let rig = Rig::new().await;
    let passwords = std::mem::take(&mut rig.repository().passwords);
    assert_eq!(rig.back_up().await.unwrap_err().code, ErrorCode::RepositoryUnavailable);
    assert_eq!(rig.disk("b").lock().freezes, 0);
    assert!(rig.status().warnings.iter().any(|text| text.starts_with("the last backup failed: no repository found")));
    rig.repository().passwords = passwords;
    rig.set(|change| change.freeze_limit_ms = Some(COMMAND_DELAY.as_millis() as u64 / 2)).await.unwrap();
    rig.back_up().await.unwrap();
    assert_eq!(rig.status().warnings, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn no_dump_starts_if_the_repository_is_missing() {
    let rig = Rig::new().await;
    let mut spec = shop();
    spec.services.values_mut().for_each(|service| service.container.hooks.pre_backup.push(Default::default()));
    rig.cluster.write(|transaction| deployed(spec).put_into(transaction)).unwrap();
    let passwords = std::mem::take(&mut rig.repository().passwords);
    rig.back_up().await.unwrap_err();
    assert_eq!(rig.disk("b").lock().dumps, 0);
    rig.repository().passwords = passwords;
    rig.back_up().await.unwrap();
    assert_eq!(rig.disk("b").lock().dumps, 1);
}

#[tokio::test(start_paused = true)]
async fn freeze_timeout_backs_up_nothing_and_gives_advice() {
    let rig = Rig::new().await;
    rig.disk("b").lock().delay = Duration::from_secs(11);
    let error = rig.back_up().await.unwrap_err();
    assert!(
        error.message.contains("within the freeze limit of 10s") && error.message.contains("jaco backup configure"),
        "{error}"
    );
    assert_eq!(rig.listed().await, [false; 0]);
    rig.assert_undisturbed().await;
}

#[tokio::test(start_paused = true)]
async fn what_fails_on_one_node_leaves_a_partial_backup_of_the_other() {
    type Fault = fn(&Rig);
    let faults: [(Fault, ErrorCode); 5] = [
        (|rig| rig.set_state("c", NodeState::Down), ErrorCode::DataMissing),
        (|rig| rig.disk("c").lock().is_full = true, ErrorCode::DiskFull),
        (|rig| drop(rig.disk("c").lock().volumes.remove(FILES)), ErrorCode::DataMissing),
        (|rig| rig.repository().fault = Some(|host, _| host == "c"), ErrorCode::RepositoryUnavailable),
        (
            |rig| {
                drop(
                    rig.cluster.write(|all| _ = all.put(NodeMark { data_waits: true, ..NodeMark::initial(node("c")) })),
                )
            },
            ErrorCode::DataMissing,
        ),
    ];
    for (fault, code) in faults {
        let rig = Rig::new().await;
        rig.back_up().await.unwrap();
        let first = rig.status().volumes[1].saved_at_ms;
        fault(&rig);
        let error = rig.back_up().await.unwrap_err();
        assert!(error.code == code && error.message.contains("on c: "), "{error}");
        assert_eq!(rig.listed().await, [false, true]);
        let volumes = rig.status().volumes;
        assert!(volumes[0].saved_at_ms > first && volumes[1].saved_at_ms == first, "{volumes:?}");
        rig.assert_undisturbed().await;
    }
}

#[tokio::test(start_paused = true)]
async fn broken_connection_never_leaves_a_backup_that_appears_complete() {
    for messages in 0.. {
        let rig = Rig::new().await;
        rig.messages_left.store(messages, Ordering::Relaxed);
        let has_succeeded = rig.back_up().await.is_ok();
        assert_eq!(rig.listed().await.contains(&true), has_succeeded, "{messages}");
        rig.assert_undisturbed().await;
        if has_succeeded {
            return assert!(messages > 10);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_backup_is_rejected_and_a_disconnect_is_recorded_as_failure() {
    for gone_after in (1..12).map(|step| Duration::from_millis(300 * step)) {
        let rig = Rig::new().await;
        rig.disk("b").lock().delay = Duration::from_millis(400);
        let unread = rig.start_backup();
        sleep(gone_after).await;
        assert_eq!(rig.back_up().await.unwrap_err().code, ErrorCode::Conflict);
        drop(unread);
        rig.assert_undisturbed().await;
        assert!(rig.status().warnings[0].ends_with("the task was canceled"), "{:?}", rig.status().warnings);
        rig.back_up().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_lock_of_a_dead_node_is_removed() {
    let rig = Rig::new().await;
    rig.repository().has_stale_lock = true;
    rig.back_up().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn excluded_or_unused_missing_volume_does_not_fail_a_backup() {
    let rig = Rig::new().await;
    assert_eq!(
        rig.set(|change| change.leave_out = vec!["shop/typo".into()]).await.unwrap_err().code,
        ErrorCode::VolumeNotFound
    );
    rig.set(|change| change.leave_out = vec!["shop/files".into()]).await.unwrap();
    rig.set_state("c", NodeState::Down);
    for name in ["unused", "pruned"] {
        let copy =
            VolumeCopy::new(format!("jaco_shop_{name}"), node("b"), jaco_testkit::deployment_name("shop"), name.into());
        rig.cluster.write(|transaction| _ = transaction.put(VolumeCopy { is_written: true, ..copy })).unwrap();
    }
    rig.disk("b").lock().volumes.insert("jaco_shop_unused".into(), vec![9]);
    rig.back_up().await.unwrap();
    assert_eq!((rig.saved("jaco_shop_unused"), rig.status().volumes[1].is_left_out), (vec![9], true));
}

#[tokio::test(start_paused = true)]
async fn after_an_incomplete_listing_nothing_is_pruned_and_a_restore_warns() {
    let rig = Rig::new().await;
    rig.back_up().await.unwrap();
    let older_store = rig.repository().snapshots.keys().last().cloned();
    rig.advance_clock(3 * DAY);
    rig.back_up().await.unwrap();
    rig.repository().unreadable = older_store;
    let pruned = wait_for_result(rig.start(Task::Prune(Default::default()))).await.1;
    assert_eq!(rig.repository().snapshots.len(), 6);
    assert_eq!(pruned.unwrap_err().details["reason"], "incomplete");
    let (plan, restored) = rig.restore(|request| request.name = "shop".into()).await;
    restored.unwrap();
    assert!(plan.notes.iter().any(|note| note.contains("could not list all snapshots")), "{plan:?}");
    let (_, rejected) = rig.restore(|request| (request.name, request.at_ms) = ("shop".into(), Some(1))).await;
    assert!(rejected.unwrap_err().message.contains("could not list all snapshots"));
    rig.repository().unreadable = None;
    wait_for_result(rig.start(Task::Prune(Default::default()))).await.1.unwrap();
    assert_eq!(rig.listed().await, [true, true]);
}

#[tokio::test(start_paused = true)]
async fn prune_keeps_the_last_complete_backup_and_the_last_backup_of_each_volume() {
    let rig = Rig::new().await;
    let keep_one = |change: &mut jaco_proto::v1::ChangeBackupsRequest| {
        (change.keep_within_ms, change.keep_daily, change.keep_weekly, change.keep_monthly) =
            (Some(0), Some(0), Some(0), Some(0));
    };
    rig.set(keep_one).await.unwrap();
    rig.back_up().await.unwrap();
    rig.back_up().await.unwrap();
    rig.repository().fault = Some(|host, _| host == "b");
    rig.back_up().await.unwrap_err();
    rig.repository().fault = Some(|host, _| host == "c");
    for _ in 0..3 {
        rig.advance_clock(DAY);
        rig.back_up().await.unwrap_err();
    }
    wait_for_result(rig.start(Task::Prune(Default::default()))).await.1.unwrap();
    assert_eq!(rig.listed().await, [false, false, true]);
    // Three cluster state snapshots with their four parts, plus the parts that failed in the last two days.
    assert_eq!(rig.repository().snapshots.len(), 3 + 4 + 2);
}

#[tokio::test(start_paused = true)]
async fn restore_test_downloads_every_volume_and_changes_none() {
    let mut rig = Rig::new().await;
    let restore_test = async |rig: &Rig, recovery_key: &str| {
        wait_for_result(rig.start(Task::Drill(Drill { recovery_key: recovery_key.into() }))).await.1
    };
    assert_eq!(restore_test(&rig, "").await.unwrap_err().code, ErrorCode::BackupNotFound);
    rig.back_up().await.unwrap();
    rig.shop = None;
    let before = rig.content("b", DB);
    let lines = restore_test(&rig, &rig.key.reveal()).await.unwrap();
    assert!(
        lines[0].ends_with("with the recovery key; live data is unchanged.")
            && lines[1].ends_with(&format!("({}B); live data is unchanged.", rig.saved(DB).len())),
        "{lines:?}"
    );
    assert_eq!(
        restore_test(&rig, &RecoveryKey::generate().unwrap().reveal()).await.unwrap_err().code,
        ErrorCode::ValidationFailed
    );
    rig.repository().fault = Some(|host, command| host == "c" && matches!(command, Command::Fetch(..)));
    restore_test(&rig, "").await.unwrap_err();
    assert!(rig.status().warnings[0].starts_with("the last restore test failed: the backup of shop from"));
    assert_eq!((rig.content("b", DB), rig.disk("b").lock().stops), (before, 0));
    rig.assert_undisturbed().await;
}

#[tokio::test(start_paused = true)]
async fn the_recovery_key_opens_the_repository_and_is_not_stored() {
    let rig = Rig::bare();
    let other = RecoveryKey::generate().unwrap().reveal().to_string();
    assert_eq!(rig.init(|request| request.recovery_key = other).await.unwrap_err().code, ErrorCode::ValidationFailed);
    assert_eq!(rig.init(|request| request.node.clear()).await.unwrap_err().code, ErrorCode::Usage);
    let lines = rig.init(|request| request.node = "b".into()).await.unwrap();
    assert!(lines[1].starts_with("b stores both the repository and shop/db;"), "{lines:?}");
    let password = rig.leader.access(&rig.view()).unwrap().secrets.password.reveal().to_owned();
    assert_eq!(rig.repository().passwords, [password, rig.key.reveal().to_string()].into());
    assert_eq!(rig.repository().passwords.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn init_does_not_replace_an_unmounted_or_foreign_repository() {
    let rig = Rig::new().await;
    rig.back_up().await.unwrap();
    rig.init(|_| {}).await.unwrap();
    assert!(rig.status().volumes[0].saved_at_ms.is_some());
    rig.repository().passwords = ["another".to_owned()].into();
    assert_eq!(rig.init(|_| {}).await.unwrap_err().details["reason"], "wrong_key");
    rig.repository().passwords.clear();
    assert!(rig.init(|_| {}).await.unwrap_err().message.contains("--anew") && rig.repository().passwords.is_empty());
    rig.init(|request| request.anew = true).await.unwrap();
    assert_eq!(rig.status().volumes[0].saved_at_ms, None);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_an_older_node_gets_no_repository() {
    let rig = Rig::bare();
    let older = ClusterMeta { feature_level: ClusterMeta::BACKUPS_LEVEL - 1, ..rig.view().cluster().unwrap().clone() };
    rig.cluster.write(|transaction| _ = transaction.put(older)).unwrap();
    assert_eq!(rig.init(|_| {}).await.unwrap_err().code, ErrorCode::VersionIncompatible);
    assert!(rig.repository().passwords.is_empty());
}

#[tokio::test(start_paused = true)]
async fn no_node_is_frozen_while_another_waits_for_a_job() {
    let rig = Rig::new().await;
    // A job starts on b once it has waited for long, and c has a long job in its second pass.
    rig.disk("b").lock().jobs = [0, 0, 60].map(Duration::from_secs).into();
    rig.disk("c").lock().jobs = [0, 60].map(Duration::from_secs).into();
    rig.back_up().await.unwrap();
    assert_eq!(rig.status().tasks[1].frozen_ms, 0);
}

#[tokio::test(start_paused = true)]
async fn partly_unreadable_cluster_state_is_not_a_backup() {
    let rig = Rig::new().await;
    rig.repository().fault = Some(|_, command| matches!(command, Command::SaveCluster(..)));
    rig.back_up().await.unwrap_err();
    assert_eq!(rig.listed().await, [false; 0]);
}

#[tokio::test(start_paused = true)]
async fn pause_cancels_the_running_backup() {
    let rig = Rig::new().await;
    rig.disk("b").lock().delay = Duration::from_secs(5);
    let backup = rig.start_backup();
    sleep(Duration::from_secs(3)).await;
    rig.set(|change| change.is_paused = Some(true)).await.unwrap();
    assert!(
        wait_for_result(backup).await.1.unwrap_err().message.contains("pause") && rig.repository().snapshots.is_empty()
    );
    rig.assert_undisturbed().await;
}

#[tokio::test(start_paused = true)]
async fn last_backup_of_an_excluded_volume_is_kept() {
    let rig = Rig::new().await;
    rig.back_up().await.unwrap();
    rig.set(|change| change.leave_out = vec!["shop/files".into()]).await.unwrap();
    for _ in 0..20 {
        rig.advance_clock(31 * DAY);
        rig.back_up().await.unwrap();
    }
    wait_for_result(rig.start(Task::Prune(Default::default()))).await.1.unwrap();
    assert_eq!(rig.listed().await.len(), 14 + 1);
    rig.restore(|request| request.name = "shop/files".into()).await.1.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_backups_of_a_repository_count_again_when_the_cluster_returns_to_it() {
    let rig = Rig::new().await;
    rig.back_up().await.unwrap();
    let volumes = rig.status().volumes;
    let first = std::mem::take(&mut *rig.repository());
    rig.init(|request| request.address = "/second".into()).await.unwrap();
    assert_eq!(rig.status().volumes[0].saved_at_ms, None);
    *rig.repository() = first;
    rig.init(|_| {}).await.unwrap();
    assert_eq!(rig.status().volumes, volumes);
}

#[tokio::test(start_paused = true)]
async fn backup_that_shares_known_damage_fails_until_a_restore_test_passes() {
    let mut rig = Rig::new().await;
    rig.shop = None;
    rig.disk("c").lock().volumes.insert(FILES.to_owned(), b"unlike the database".to_vec());
    rig.back_up().await.unwrap();
    let (volumes, content) = (rig.status().volumes, rig.saved(DB));
    rig.repository().damaged = Some(content);
    wait_for_result(rig.start(Task::Drill(Drill::default()))).await.1.unwrap_err();

    rig.repository().fault = Some(|_, command| *command == Command::Check);
    wait_for_result(rig.start(Task::Drill(Drill::default()))).await.1.unwrap_err();
    rig.repository().fault = None;

    let error = rig.back_up().await.unwrap_err();
    assert!(error.code == ErrorCode::BackupIncompatible && error.message.contains("backup of shop"), "{error}");
    rig.init(|_| {}).await.unwrap();
    assert_eq!(
        (rig.status().volumes, rig.listed().await),
        (volumes, vec![false, true]),
        "only the other node's part counts"
    );
    assert!(rig.status().warnings[0].starts_with("the last backup of shop failed"));

    rig.repository().damaged = None;
    rig.back_up().await.unwrap();
    wait_for_result(rig.start(Task::Drill(Drill::default()))).await.1.unwrap();
    rig.repository().fault = Some(|_, command| matches!(command, Command::Fetch(..)));
    rig.back_up().await.unwrap();
    rig.assert_undisturbed().await;
}

#[tokio::test(start_paused = true)]
async fn the_list_has_the_newest_first() {
    let rig = Rig::new().await;
    for _ in 0..2 {
        rig.back_up().await.unwrap();
    }
    let view = rig.view();
    let catalog = rig.leader.catalog(&view, &rig.leader.access(&view).unwrap()).await.unwrap();
    let times = Vec::from_iter(crate::status::list_rows(&catalog, "").iter().map(|row| row.taken_at_ms));
    assert!(times.len() == 4 && times.is_sorted_by(|newer, older| newer >= older) && times[0] > times[3], "{times:?}");
}
