//! Tests the rotation of the recovery key with a repository.

use jaco_identity::RecoveryKey;
use jaco_proto::v1::backup_task_request::{Drill, RotateRecoveryKey, Task};
use jaco_testkit::cluster_meta;
use jaco_types::{BackupResult, BackupSettings, CLUSTER_KEY, ClusterMeta, ErrorCode};

use super::restores::backed_up;
use super::rig::{DB, Rig, wait_for_result};
use crate::{Command, recovery_recipient};

async fn rotate(rig: &Rig, key: &RecoveryKey) -> Result<(), ErrorCode> {
    let task =
        Task::RotateRecoveryKey(RotateRecoveryKey { new_key: key.reveal().to_string(), forget_repository: false });
    wait_for_result(rig.start(task)).await.1.map(drop).map_err(|error| error.code)
}

fn raise_level(rig: &Rig) {
    let meta = ClusterMeta { feature_level: ClusterMeta::RECOVERY_ROTATION_LEVEL, ..cluster_meta() };
    rig.cluster.write(|transaction| _ = transaction.put(meta)).unwrap();
}

#[tokio::test(start_paused = true)]
async fn volumes_of_earlier_backups_are_restored_after_a_rotation_and_no_key_is_used_twice() {
    let (rig, new) = (backed_up().await, RecoveryKey::generate().unwrap());
    assert_eq!(rotate(&rig, &new).await, Err(ErrorCode::VersionIncompatible));
    raise_level(&rig);
    rotate(&rig, &new).await.unwrap();
    assert_eq!(rotate(&rig, &rig.key).await, Err(ErrorCode::ValidationFailed));
    assert_eq!(rig.init(|_| {}).await.unwrap_err().code, ErrorCode::ValidationFailed);
    let saved = rig.saved(DB);
    rig.restore(|request| request.name = "shop".into()).await.1.unwrap();
    assert_eq!(rig.content("b", DB), saved);
}

#[tokio::test(start_paused = true)]
async fn a_restore_test_with_the_new_key_says_that_the_latest_backup_needs_the_old_one() {
    let (rig, new) = (backed_up().await, RecoveryKey::generate().unwrap());
    let old_id = recovery_recipient(&rig.view()).id();
    raise_level(&rig);
    rotate(&rig, &new).await.unwrap();
    let task = Task::Drill(Drill { recovery_key: new.reveal().to_string() });
    let output = format!("{:?}", wait_for_result(rig.start(task)).await.1.unwrap());
    assert!(output.contains(&format!("needs the earlier key {old_id}")) && !output.contains("with the recovery key"));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_the_repository_rejects_is_not_used_and_a_retry_finishes_the_rotation() {
    let (rig, new) = (backed_up().await, RecoveryKey::generate().unwrap());
    raise_level(&rig);
    rig.repository().fault = Some(|_, command| matches!(command, Command::AddKey(_)));
    assert_eq!(rotate(&rig, &new).await, Err(ErrorCode::RepositoryUnavailable));
    assert_eq!(recovery_recipient(&rig.view()).public_key, rig.key.public().to_string());
    rig.repository().fault = None;
    for _ in 0..2 {
        rotate(&rig, &new).await.unwrap();
        assert_eq!(recovery_recipient(&rig.view()).previous_ids.len(), 1);
    }
    for key in [&rig.key, &new] {
        let passwords = &rig.repository().passwords;
        assert!(passwords.contains(key.reveal().as_str()) && passwords.contains(key.repository_password().as_str()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_during_a_rotation_is_never_reported_as_success_without_the_new_key() {
    for (repository, expected) in [(None, Ok(())), (Some("/other"), Err(ErrorCode::Conflict))] {
        let (rig, new) = (backed_up().await, RecoveryKey::generate().unwrap());
        raise_level(&rig);
        let mut settings = rig.view().get::<BackupSettings>(CLUSTER_KEY).unwrap().clone();
        settings.drill = None;
        settings.repository = repository.map_or(settings.repository, str::to_owned);
        let passwords = rig.repository().passwords.len();
        let change = async {
            while rig.repository().passwords.len() == passwords {
                tokio::time::sleep(std::time::Duration::from_millis(1)).await;
            }
            assert!(recovery_recipient(&rig.view()).previous_ids.is_empty(), "the rotation has already finished");
            rig.cluster.write(|transaction| _ = transaction.put(settings)).unwrap();
        };
        assert_eq!(tokio::join!(rotate(&rig, &new), change).0, expected);
        assert_eq!(recovery_recipient(&rig.view()).public_key == new.public().to_string(), expected.is_ok());
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_has_lost_its_key_and_its_repository_can_make_backups_again() {
    let (rig, new) = (backed_up().await, RecoveryKey::generate().unwrap());
    raise_level(&rig);
    let request = RotateRecoveryKey { new_key: new.reveal().to_string(), forget_repository: true };
    let forget = async || wait_for_result(rig.start(Task::RotateRecoveryKey(request.clone()))).await.1;
    assert_eq!(forget().await.unwrap_err().code, ErrorCode::Conflict);
    *rig.repository() = Default::default();
    assert_eq!(rotate(&rig, &new).await, Err(ErrorCode::RepositoryUnavailable));
    forget().await.unwrap();
    assert_eq!((rig.view().count::<BackupSettings>(), rig.view().count::<BackupResult>()), (0, 0));
    rig.init(|request| request.recovery_key = new.reveal().to_string()).await.unwrap();
    wait_for_result(rig.start_backup()).await.1.unwrap();
}
