//! Tests when the leader runs tasks, and how the status reports them.

use std::time::Duration;

use jaco_proto::v1::BackupSchedule;
use jaco_state::Leadership;
use jaco_types::{BackupResult, BackupSubject, DeploymentLimit, ErrorCode, NodeState};

use super::rig::{NEW_YEAR_2027, Rig};
use crate::Command;

const MINUTE: Duration = Duration::from_secs(60);

fn cron(text: &str) -> Option<BackupSchedule> {
    Some(BackupSchedule { cron: text.to_owned(), time_zone: String::new() })
}

/// Checks for due tasks once per simulated minute.
async fn run_for(rig: &Rig, minutes: u32) {
    for _ in 0..minutes {
        rig.advance_clock(MINUTE);
        rig.leader.run_due().await.unwrap();
    }
}

fn has_run(rig: &Rig, task: &str) -> bool {
    rig.status().tasks.iter().any(|found| found.task == task && found.started_at_ms.is_some())
}

#[tokio::test(start_paused = true)]
async fn deployment_inherits_the_cluster_schedule_until_it_has_its_own() {
    let rig = Rig::new().await;
    run_for(&rig, 209).await;
    assert_eq!(rig.listed().await.len(), 0);
    run_for(&rig, 1).await;
    assert_eq!(rig.listed().await.len(), 1);
    rig.set(|change| (change.deployment, change.schedule) = ("shop".into(), cron("*/15 * * * *"))).await.unwrap();
    run_for(&rig, 60).await;
    assert_eq!(rig.listed().await.len(), 5);
    rig.set(|change| (change.deployment, change.resets) = ("shop".into(), true)).await.unwrap();
    run_for(&rig, 60).await;
    assert_eq!(rig.listed().await.len(), 5);
}

#[tokio::test(start_paused = true)]
async fn too_frequent_or_invalid_schedule_is_rejected() {
    let rig = Rig::new().await;
    for text in ["*/5 * * * *", "0,50 3,4 * * *", "* 3 1 1 *", "nightly"] {
        assert_eq!(
            rig.set(|change| change.schedule = cron(text)).await.unwrap_err().code,
            ErrorCode::ValidationFailed,
            "{text}"
        );
    }
    assert_eq!(
        rig.set(|change| change.deployment = "typo".into()).await.unwrap_err().code,
        ErrorCode::DeploymentNotFound
    );
}

#[tokio::test(start_paused = true)]
async fn missed_run_is_overdue_and_is_made_up_once() {
    let rig = Rig::new().await;
    rig.advance_clock(Duration::from_hours(4));
    assert_eq!(rig.status().warnings, [""; 0]);
    rig.advance_clock(Duration::from_hours(16));
    assert_eq!(rig.status().warnings[1], "the backup of shop is overdue; run `jaco backup now shop`");
    run_for(&rig, 5).await;
    assert_eq!((rig.listed().await.len(), rig.status().warnings.len()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn backup_interrupted_by_a_leader_change_is_shown_as_failed_and_retried_once() {
    let rig = Rig::new().await;
    rig.advance_clock(Duration::from_hours(4));
    for term in [2, 3] {
        let lose_lead = async {
            tokio::time::sleep(Duration::from_millis(1500)).await;
            rig.cluster.set_leadership(Leadership::Leader { term });
            rig.set_state("a", NodeState::Ready);
        };
        tokio::join!(rig.leader.run_due(), lose_lead).0.unwrap();
        assert!(rig.status().tasks[1].is_running, "{term}");
    }
    run_for(&rig, 3).await;
    assert!(
        rig.status().warnings.concat().matches("interrupted because the leader changed").count() == 1
            && rig.listed().await.is_empty()
    );
    rig.assert_undisturbed().await;
}

#[tokio::test(start_paused = true)]
async fn run_with_a_clock_in_the_future_does_not_postpone_the_next() {
    let rig = Rig::new().await;
    rig.advance_clock(Duration::from_hours(9000));
    rig.back_up().await.unwrap();
    rig.cluster.clock.set_wall(NEW_YEAR_2027);
    run_for(&rig, 3).await;
    assert_eq!(rig.listed().await.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn pause_blocks_writes_and_a_failed_restore_test_blocks_pruning() {
    let rig = Rig::new().await;
    rig.set(|change| (change.is_paused, change.drill) = (Some(true), cron("@daily"))).await.unwrap();
    rig.advance_clock(Duration::from_hours(30));
    run_for(&rig, 5).await;
    assert_eq!(rig.back_up().await.unwrap_err().code, ErrorCode::Conflict);
    assert!(rig.repository().snapshots.is_empty() && !has_run(&rig, "prune"));

    rig.set(|change| change.is_paused = Some(false)).await.unwrap();
    rig.repository().fault = Some(|_, command| *command == Command::Check);
    run_for(&rig, 5).await;
    assert!(has_run(&rig, "volumes") && has_run(&rig, "verify") && !has_run(&rig, "prune"));
    rig.repository().fault = None;
    rig.advance_clock(Duration::from_hours(24));
    run_for(&rig, 5).await;
    assert!(has_run(&rig, "prune") && rig.status().warnings.is_empty());
}

#[tokio::test(start_paused = true)]
async fn scoped_identity_sees_neither_the_repository_nor_other_deployments() {
    let rig = Rig::new().await;
    rig.repository().passwords.clear();
    rig.back_up().await.unwrap_err();
    let seen = |name: &str| {
        let limit: DeploymentLimit = serde_json::from_value(serde_json::json!([name])).unwrap();
        format!("{:?}", crate::status(&rig.view().scoped_to(&limit), None, true, NEW_YEAR_2027).unwrap())
    };
    assert!(
        seen("shop").contains("failed: repository_unavailable")
            && !seen("shop").contains("/backups")
            && !seen("shop").contains("no repository found")
    );
    assert!(!seen("blog").contains("shop"));
}

#[tokio::test(start_paused = true)]
async fn backups_that_are_always_due_do_not_starve_the_prune() {
    let rig = Rig::new().await;
    rig.set(|change| change.schedule = cron("*/15 * * * *")).await.unwrap();
    rig.advance_clock(Duration::from_hours(23));
    for _ in 0..6 {
        rig.advance_clock(20 * MINUTE);
        rig.leader.run_due().await.unwrap();
    }
    assert!(has_run(&rig, "prune") && rig.listed().await.len() == 5);
}

#[tokio::test(start_paused = true)]
async fn restore_tests_run_weekly_by_default_once_there_is_a_backup() {
    let rig = Rig::new().await;
    rig.set(|change| change.schedule = cron("")).await.unwrap();
    rig.advance_clock(Duration::from_hours(24 * 8));
    run_for(&rig, 3).await;
    assert!(!has_run(&rig, "verify") && rig.status().warnings.is_empty());
    rig.back_up().await.unwrap();
    run_for(&rig, 3).await;
    assert!(has_run(&rig, "verify") && rig.status().warnings.is_empty());
}

#[tokio::test(start_paused = true)]
async fn restore_test_runs_even_if_the_cluster_state_backup_always_lacks_an_image() {
    let rig = Rig::new().await;
    rig.set(|change| change.schedule = cron("")).await.unwrap();
    rig.back_up().await.unwrap();
    let store = rig.view().get::<BackupResult>(&BackupSubject::Store.key()).unwrap().clone();
    rig.cluster.write(|transaction| _ = transaction.put(BackupResult { succeeded_at_ms: None, ..store })).unwrap();
    rig.advance_clock(Duration::from_hours(24 * 8));
    run_for(&rig, 3).await;
    assert!(has_run(&rig, "verify"));
}
