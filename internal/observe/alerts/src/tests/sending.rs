//! Tests alerting end to end, from the cluster's records to the targets.

use std::time::Duration;

use jaco_problems::{DetectionInputs, Selection, find};
use jaco_state::{ProposeError, Store};
use jaco_types::NodeState::{Down, Ready};
use jaco_types::{AlertState, BackupSettings};

use super::add_request;
use super::rig::Rig;
use crate::{Command, DeliveryError, list};

const HOUR: u64 = 3600;
const NONE: [&str; 0] = [];

#[tokio::test(start_paused = true)]
async fn dead_node_with_30_replicas_sends_one_alert_one_repeat_and_one_resolution() {
    let rig = Rig::new(&["chat"]).await;
    let idle = rig.cluster.store.view().index();
    assert_eq!(rig.pass(HOUR).await, NONE);
    assert_eq!(rig.cluster.store.view().index(), idle, "nothing is written while all is well");
    rig.set_state("c", Down);
    assert_eq!(rig.pass(5 * HOUR).await, ["3635 chat c is down", "18035 chat Still firing: c is down"]);
    let listed = list(&rig.cluster.store.view(), false, 0);
    assert_eq!((listed.alerts.len(), &listed.alerts[0].told[..]), (1, &["chat".to_owned()][..]));
    rig.set_state("c", Ready);
    assert_eq!(rig.pass(5 * HOUR).await, ["21620 chat Resolved: c is down"]);
    let view = rig.cluster.store.view();
    assert_eq!(view.list::<AlertState>().next(), Some(&AlertState::default()));
    assert!(view.index() - idle <= 8, "{} writes", view.index() - idle);
}

#[tokio::test(start_paused = true)]
async fn broken_preview_is_a_non_critical_problem_and_fires_no_alert() {
    use jaco_testkit::{deployed, deployment_name, deployment_spec, replica_desired, replica_observed, service};
    for is_preview in [false, true] {
        let (rig, name) = (Rig::new(&["chat"]).await, deployment_name("shop--pr-1"));
        let broken = deployed(deployment_spec(name.as_str(), [("web", service("web:2", 1))]));
        let desired = replica_desired(&broken.revision, "web", 0, rig.cluster.store.view().list().next().unwrap());
        let original = deployment_name("shop");
        let preview = jaco_types::Preview {
            name,
            original,
            slot: 0,
            expires_at_ms: 9,
            began_empty_on: [].into(),
            has_ended: false,
            cleared_by: [].into(),
        };
        let fill = |transaction: &mut jaco_state::Transaction| {
            broken.put_into(transaction.put(replica_observed(&desired, jaco_types::ReplicaState::Failed)).put(desired));
            if is_preview {
                transaction.put(preview);
            }
        };
        rig.cluster.write(fill).unwrap();
        assert_eq!(rig.pass(HOUR).await.is_empty(), is_preview);
        let problems = find(&rig.cluster.store.view(), &DetectionInputs::default(), Selection::default());
        assert_eq!(Vec::from_iter(problems.iter().map(|problem| problem.is_critical)), [!is_preview]);
    }
}

#[tokio::test(start_paused = true)]
async fn leader_change_loses_no_message_and_repeats_no_delivered_one() {
    for change_at in (1..150).step_by(7) {
        let (mut rig, mut delivered) = (Rig::new(&["chat"]).await, Vec::new());
        rig.respond("chat", [None]);
        rig.set_state("c", Down);
        for second in 0..400 {
            if second == change_at {
                rig.restart().await;
            }
            if second == 120 {
                rig.set_state("c", Ready);
            }
            delivered.extend(rig.pass(1).await.iter().filter_map(|line| Some(line.split_once("chat ")?.1.to_owned())));
        }
        assert_eq!(delivered, ["c is down", "Resolved: c is down"], "at {change_at}");
    }
}

#[tokio::test(start_paused = true)]
async fn hanging_or_rate_limited_target_blocks_no_other_and_catches_up_later() {
    let rig = Rig::new(&["busy", "good", "slow"]).await;
    rig.respond(
        "busy",
        [Some(DeliveryError::Retryable("the server returned 429".into(), Some(Duration::from_secs(300))))],
    );
    rig.respond("slow", [None]);
    rig.set_state("c", Down);
    assert_eq!(
        rig.pass(100).await,
        ["30 busy? c is down", "30 good c is down", "30 slow? c is down", "85 slow c is down"]
    );
    let problems = find(&rig.cluster.store.view(), &DetectionInputs::default(), Selection::default());
    assert_eq!(problems.last().unwrap().what, "cannot deliver alerts to target busy: the server returned 429");
    rig.set_state("c", Ready);
    assert_eq!(
        rig.pass(HOUR).await,
        ["120 good Resolved: c is down", "120 slow Resolved: c is down", "330 busy Resolved: c is down"]
    );
    assert!(find(&rig.cluster.store.view(), &DetectionInputs::default(), Selection::default()).is_empty());
}

#[tokio::test(start_paused = true)]
async fn deleted_webhook_is_never_retried_and_other_targets_are_alerted() {
    let mut rig = Rig::new(&["gone", "good"]).await;
    rig.respond("gone", [Some(DeliveryError::Gone("the server returned 404".into()))]);
    rig.set_state("c", Down);
    rig.pass(60).await;
    rig.restart().await;
    assert_eq!(rig.pass(HOUR).await, ["660 good cannot deliver alerts to target gone: the server returned 404"]);
    rig.command(Command::Remove("gone".into())).await.unwrap();
    assert!(
        rig.pass(HOUR)
            .await
            .concat()
            .ends_with("good Resolved: cannot deliver alerts to target gone: the server returned 404")
    );
    rig.command(Command::Remove("good".into())).await.unwrap();
    rig.pass(10).await;
    assert_eq!(rig.cluster.store.view().count::<AlertState>(), 0);
}

#[tokio::test(start_paused = true)]
async fn alerts_are_sent_once_even_if_the_store_rejects_writes() {
    let mut rig = Rig::new(&["chat"]).await;
    rig.world.store.reject_proposals(ProposeError::DiskFull);
    rig.set_state("c", Down);
    assert_eq!(rig.pass(HOUR).await, ["30 chat c is down"]);
    rig.world.store.accept_proposals();
    rig.pass(5).await;
    rig.restart().await;
    assert_eq!(rig.pass(HOUR).await, NONE);
}

#[tokio::test(start_paused = true)]
async fn node_without_quorum_sends_its_own_alert_and_no_heartbeat() {
    let rig = Rig::new(&["away", "chat"]).await;
    rig.command(Command::Add(add_request("heartbeat", "https://beat/"))).await.unwrap();
    assert_eq!(rig.pass(130).await, ["0 beat Test alert", "60 beat Test alert", "120 beat Test alert"]);
    rig.respond("away", vec![Some(DeliveryError::Rejected("no route".into())); 2]);
    rig.set_partitioned(true);
    let what = "a has no quorum, so it cannot make changes or fail over";
    assert_eq!(rig.pass(600).await, [format!("165 away? {what}"), format!("165 chat {what}")]);
    rig.set_partitioned(false);
    let mut later = rig.pass(HOUR).await;
    later.retain(|line| !line.contains(" beat "));
    assert_eq!(later, [format!("750 chat Resolved: {what}")]);
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_names_itself_and_sends_no_heartbeat_until_backups_resume() {
    let rig = Rig::new(&["chat"]).await;
    let mark = |is_restored| {
        let since_ms = jaco_state::Clock::now_ms(&*rig.world);
        let settings = BackupSettings { is_restored, since_ms, ..jaco_testkit::backup_settings("/backups") };
        rig.cluster.write(|transaction| _ = transaction.put(settings)).unwrap();
    };
    mark(true);
    rig.command(Command::Add(add_request("heartbeat", "https://beat/"))).await.unwrap();
    rig.set_state("c", Down);
    assert_eq!(rig.pass(50).await, ["30 chat [prod, restored on a] c is down"]);
    mark(false);
    assert_eq!(rig.pass(10).await, ["55 beat Test alert"]);
}

#[tokio::test(start_paused = true)]
async fn silence_delays_an_alert_until_it_expires_but_not_a_resolution() {
    let rig = Rig::new(&["chat"]).await;
    let silence = |seconds| Command::Silence { subject: "c".into(), duration: Duration::from_secs(seconds) };
    rig.command(silence(600)).await.unwrap();
    rig.set_state("c", Down);
    assert_eq!(rig.pass(HOUR).await, ["600 chat c is down"]);
    rig.command(silence(9 * HOUR)).await.unwrap();
    assert_eq!(rig.pass(5 * HOUR).await, NONE);
    rig.set_state("c", Ready);
    assert_eq!(rig.pass(HOUR).await, ["21620 chat Resolved: c is down"]);
    for state in [Down, Ready] {
        rig.set_state("c", state);
        assert_eq!(rig.pass(HOUR).await, NONE);
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeat_backoff_never_exceeds_a_minute() {
    let rig = Rig::new(&[]).await;
    rig.respond("beat", vec![Some(DeliveryError::Retryable("the server returned 502".into(), None)); 6]);
    rig.respond("beat", [Some(DeliveryError::Rejected("the server returned 403".into()))]);
    rig.command(Command::Add(add_request("heartbeat", "https://beat/"))).await.unwrap();
    let seconds = Vec::from_iter(rig.pass(300).await.iter().map(|line| line.split(' ').next().unwrap().to_owned()));
    assert_eq!(seconds, ["0", "5", "15", "35", "75", "135", "195", "255"]);
}

#[tokio::test(start_paused = true)]
async fn failed_test_shows_immediately_and_successful_test_ends_the_backoff() {
    let mut rig = Rig::new(&["chat"]).await;
    let test = async |rig: &Rig| drop(rig.alerts.test(&rig.cluster.store.view(), "", "ops").await.unwrap());
    let failure = |rig: &Rig| list(&rig.cluster.store.view(), false, 0).targets[0].failure.clone();
    rig.respond("chat", vec![Some(DeliveryError::Rejected("the server returned 403".into())); 2]);
    test(&rig).await;
    assert_eq!(failure(&rig), "the server returned 403");
    rig.set_state("c", Down);
    assert_eq!(rig.pass(100).await, ["0 chat? Test alert", "30 chat? c is down"]);
    test(&rig).await;
    assert_eq!(rig.pass(100).await, ["100 chat Test alert", "105 chat c is down"]);
    rig.restart().await;
    assert_eq!((rig.pass(100).await.len(), failure(&rig)), (0, String::new()));
}

#[tokio::test(start_paused = true)]
async fn a_bad_commit_sends_one_alert_across_a_change_of_leader_and_the_next_commit_resolves_it() {
    use jaco_testkit::{git_run, git_source};
    use jaco_types::{GitRun, GitRunState};
    let mut rig = Rig::new(&["chat"]).await;
    let bad = GitRun { state: GitRunState::Failed("the build failed".into()), ..git_run("shop", "") };
    rig.cluster.write(|transaction| _ = transaction.put(git_source("shop")).put(bad.clone())).unwrap();
    let what = "commit c0ffee12 of shop was not applied: the build failed";
    assert_eq!(rig.pass(HOUR).await, [format!("30 chat {what}")]);
    rig.restart().await;
    assert_eq!(rig.pass(HOUR).await, NONE);
    let fixed = GitRun { number: bad.number + 1, ..git_run("shop", "") };
    rig.cluster.write(|transaction| _ = transaction.put(fixed)).unwrap();
    assert_eq!(rig.pass(HOUR).await, [format!("7265 chat Resolved: {what}")]);
}
