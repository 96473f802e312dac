//! Tests replica, rollout, job and data problems.

use jaco_state::Store;
use jaco_types::ReplicaState::{Degraded, Failed, Pending, Pulling, Running};
use jaco_types::{
    Deployment, DeploymentRevision, ErrorCode, Job, JobRun, NodeState, Placement, ReplicaDesired, ReplicaObserved,
    Rollout, RolloutState, RunState, RunTrigger,
};

use super::scene::{MINUTE, Scene};

fn rollout(scene: &Scene, state: RolloutState) -> Rollout {
    let desired = scene.cluster.store.view().get::<ReplicaDesired>("shop-web-0").unwrap().clone();
    let has_failed = state != RolloutState::InProgress;
    Rollout {
        deployment: desired.deployment,
        service: desired.service,
        target_revision: 2,
        target_hash: desired.spec_hash,
        state,
        step: 0,
        total: 2,
        reason: "shop-web-0 has exited".into(),
        details: has_failed.then(|| ("last_log".into(), "hunter2".into())).into_iter().collect(),
        worked_before: true,
        started_at_ms: scene.facts.now_ms,
        batch_ended_at_ms: None,
        more_errors: None,
        aborted_by: None,
    }
}

fn set_reason(scene: &Scene, reason: ErrorCode, service: &str) {
    let details = [("reason", reason.as_str()), ("service", service), ("message", "its copy is gone")];
    scene.change::<Deployment>("shop", |shop| {
        shop.status_details = details.map(|(key, text)| (key.into(), text.into())).into()
    });
}

#[test]
fn a_replica_may_take_ten_minutes_to_start_but_not_fail() {
    let mut scene = Scene::new();
    let began_ms = scene.facts.now_ms;
    scene.report("shop-web-0", Pulling, None);
    scene.pass(9 * MINUTE);
    scene.report("shop-web-0", Pending, None);
    assert_eq!(scene.summary(), "(replicas_missing:shop/web)");
    scene.pass(2 * MINUTE);
    assert_eq!((scene.summary().as_str(), scene.all()[0].since_ms), ("replicas_missing:shop/web", Some(began_ms)));
    scene.report("shop-web-0", Running, None);
    scene.report("shop-db-0", Pending, Some(ErrorCode::ImagePullFailed));
    assert_eq!(scene.summary(), "!replicas_missing:shop/db");
    assert_eq!(scene.all()[0].what, "shop/db has 0 of 1 replicas: image pull failed");
}

#[test]
fn replica_that_fails_every_minute_is_in_a_crash_loop_even_while_running() {
    let mut scene = Scene::new();
    for expected in ["", "", "replicas_loop:shop/web"] {
        scene.pass(MINUTE);
        scene.report("shop-web-0", Failed, Some(ErrorCode::ContainerExited));
        scene.report("shop-web-0", Running, None);
        assert_eq!(scene.summary(), expected);
    }
    assert_eq!(scene.all()[0].what, "shop/web is in a crash loop (1 of 2 replicas)");
    scene.change::<ReplicaObserved>("shop-web-0", |seen| seen.restart_count = 0);
    assert_eq!(scene.summary(), "", "a new container");
    scene.change::<ReplicaObserved>("shop-web-0", |seen| seen.restart_count = 3);
    scene.pass(9 * MINUTE);
    assert_eq!(scene.summary(), "");
}

#[test]
fn oom_kill_is_the_root_cause_of_a_crash_loop_and_clears_after_an_hour() {
    let mut scene = Scene::new();
    scene.change::<ReplicaObserved>("shop-db-0", |seen| seen.mishaps.record_oom_kill(scene.facts.now_ms));
    scene.report("shop-db-0", Failed, Some(ErrorCode::RestartExhausted));
    scene.report("shop-web-0", Pending, Some(ErrorCode::DependsOnUnmet));
    scene.pass(11 * MINUTE);
    assert_eq!(
        scene.summary(),
        "!replicas_loop:shop/db < memory_kill:shop/db, memory_kill:shop/db, replicas_missing:shop/web < memory_kill:shop/db"
    );
    ["shop-db-0", "shop-web-0"].into_iter().for_each(|replica| scene.report(replica, Running, None));
    assert_eq!(scene.summary(), "memory_kill:shop/db");
    scene.pass(50 * MINUTE);
    assert_eq!(scene.summary(), "");
}

#[test]
fn rollout_is_not_a_problem_until_it_fails_or_hangs() {
    let mut scene = Scene::new();
    scene.write(|transaction| _ = transaction.put(rollout(&scene, RolloutState::InProgress)));
    scene.report("shop-web-0", Failed, Some(ErrorCode::ContainerExited));
    assert_eq!(scene.summary(), "(replicas_missing:shop/web)");
    scene.pass(11 * MINUTE);
    assert_eq!(scene.summary(), "replicas_missing:shop/web");
    scene.write(|transaction| _ = transaction.put(rollout(&scene, RolloutState::Paused)));
    assert_eq!(scene.summary(), "rollout_failed:shop, replicas_missing:shop/web < rollout_failed:shop");

    scene.report("shop-web-0", Running, None);
    scene.write(|transaction| _ = transaction.delete::<Rollout>("shop/web"));
    let aborted = rollout(&scene, RolloutState::Aborted);
    scene.change::<Deployment>("shop", |shop| shop.outcomes.last_abort = Some(aborted.clone().into()));
    assert_eq!(
        scene.all()[0].what,
        "revision 2 of shop was aborted, and revision 1 is active again: shop-web-0 has exited"
    );
    assert!(!format!("{:?}", scene.all()).contains("hunter2"));
    let of_release_0_0_3 = Rollout { reason: "aborted by ann".into(), ..aborted.clone() };
    for by_hand in [Rollout { aborted_by: Some("ann".into()), ..aborted }, of_release_0_0_3] {
        scene.change::<Deployment>("shop", |shop| shop.outcomes.last_abort = Some(by_hand.clone().into()));
        assert_eq!(scene.summary(), "");
    }
}

#[test]
fn aborted_rollout_suggests_the_logs_only_if_the_container_started() {
    let scene = Scene::new();
    for (cause, has_logs) in [("container_exited", true), ("image_pull_failed", false), ("docker_error", false)] {
        let details = [("cause".to_owned(), cause.to_owned())].into();
        let aborted = Rollout { details, ..rollout(&scene, RolloutState::Aborted) };
        scene.change::<Deployment>("shop", |shop| shop.outcomes.last_abort = Some(aborted.clone().into()));
        assert_eq!(scene.all()[0].advice.contains("jaco logs"), has_logs, "{cause}");
    }
}

#[test]
fn rescheduled_replica_is_not_missing_while_its_old_copy_serves() {
    let mut scene = Scene::new();
    let old_copy = scene.cluster.store.view().get::<ReplicaDesired>("shop-db-0").unwrap().to_old_copy().unwrap();
    scene.write(|transaction| _ = transaction.put(old_copy));
    scene.report("shop-db-0", Pulling, None);
    scene.pass(30 * MINUTE);
    assert_eq!(scene.summary(), "");
}

#[test]
fn a_replica_without_a_node_is_a_problem_at_once_and_missing_data_is_its_cause() {
    let scene = Scene::new();
    scene.write(|transaction| _ = transaction.delete::<ReplicaDesired>("shop-db-0"));
    set_reason(&scene, ErrorCode::CannotSatisfyHostPlacement, "db");
    assert_eq!(scene.summary(), "!replicas_missing:shop/db");
    assert_eq!(scene.all()[0].advice, "`jaco explain shop/db` shows the reason");
    set_reason(&scene, ErrorCode::DataMissing, "db");
    assert_eq!(scene.summary(), "!data_waits:shop, !replicas_missing:shop/db < data_waits:shop");
}

#[test]
fn missing_data_is_the_cause_for_a_replica_that_reports_it() {
    let scene = Scene::new();
    scene.report("shop-db-0", Pending, Some(ErrorCode::DataMissing));
    set_reason(&scene, ErrorCode::DataMissing, "db");
    assert_eq!(scene.summary(), "!data_waits:shop, !replicas_missing:shop/db < data_waits:shop");
}

#[test]
fn a_job_has_failed_since_its_first_failure_in_a_row_until_a_run_succeeds() {
    let scene = Scene::new();
    let run = |(number, state): (u32, &RunState)| JobRun {
        number,
        replica: "shop-dump-1".parse().unwrap(),
        trigger: RunTrigger::Schedule,
        revision: 1,
        state: *state,
        reason: "exit 3".into(),
        created_at_ms: 0,
        ended_at_ms: (*state != RunState::Running).then_some(number.into()),
    };
    let with_runs = |states: &[RunState]| {
        let runs = (1..).zip(states).map(run).collect();
        let job = Job { deployment: "shop".parse().unwrap(), name: "dump".parse().unwrap(), runs, timer: None };
        scene.write(|transaction| _ = transaction.put(job));
        Vec::from_iter(scene.all().iter().map(|problem| (problem.id(), problem.since_ms)))
    };
    use RunState::{Failed, Running, Succeeded};
    assert_eq!(with_runs(&[Failed, Succeeded, Failed, Failed, Running]), [("job_failed:shop/dump".into(), Some(3))]);
    assert_eq!(with_runs(&[Failed, Succeeded]), []);

    let on_a = scene.cluster.store.view().get::<ReplicaDesired>("shop-web-0").unwrap().clone();
    let ended = ReplicaDesired { id: "shop-dump-1".parse().unwrap(), role: jaco_types::ReplicaRole::EndedRun, ..on_a };
    scene.write(|transaction| _ = transaction.put(ended));
    scene.set_state("a", NodeState::Down);
    with_runs(&[Failed]);
    assert!(scene.summary().contains("job_failed:shop/dump < node_down:a"), "{}", scene.summary());
}

#[test]
fn health_check_restarts_are_a_crash_loop_but_unready_periods_are_not() {
    for (restarts, expected) in [(3, "replicas_loop:shop/web"), (0, "")] {
        let mut scene = Scene::new();
        for _ in 0..3 {
            scene.pass(2 * MINUTE);
            [Degraded, Pending, Running].into_iter().for_each(|state| scene.report("shop-web-0", state, None));
        }
        scene.change::<ReplicaObserved>("shop-web-0", |seen| seen.restart_count = restarts);
        assert_eq!(scene.summary(), expected);
    }
}

#[test]
fn service_that_the_scheduler_delays_or_skips_is_not_missing() {
    let scene = Scene::new();
    let hash = scene.cluster.store.view().get::<ReplicaDesired>("shop-db-0").unwrap().spec_hash.clone();
    scene.write(|transaction| _ = transaction.delete::<ReplicaDesired>("shop-db-0"));
    scene.change::<Deployment>("shop", |shop| shop.status_details = [("reason".into(), "waiting".into())].into());
    assert_eq!(scene.summary(), "(replicas_missing:shop/db)");
    scene.change::<Deployment>("shop", |shop| {
        shop.status_details.clear();
        shop.outcomes.skipped.insert("db".parse().unwrap(), hash);
    });
    assert_eq!(scene.summary(), "");
}

#[test]
fn global_replica_is_missing_if_unschedulable_but_not_on_a_dead_node() {
    let scene = Scene::new();
    scene.change::<DeploymentRevision>(&DeploymentRevision::key_of(&"shop".parse().unwrap(), 1), |revision| {
        std::sync::Arc::make_mut(&mut revision.spec).services.get_mut("db").unwrap().placement = Placement::Global;
    });
    scene.set_state("c", NodeState::Down);
    assert_eq!(scene.summary(), "!node_down:c");
    scene.set_state("c", NodeState::Ready);
    scene.write(|transaction| _ = transaction.delete::<ReplicaDesired>("shop-db-0"));
    set_reason(&scene, ErrorCode::CannotSatisfyHostPlacement, "db");
    scene.change::<Deployment>("shop", |shop| _ = shop.status_details.insert("missing".into(), "0".into()));
    assert_eq!(scene.summary(), "!replicas_missing:shop/db");
}

#[test]
fn oom_kill_is_not_a_symptom_of_another_service() {
    let scene = Scene::new();
    scene.report("shop-db-0", Failed, Some(ErrorCode::RestartExhausted));
    scene.change::<ReplicaObserved>("shop-web-0", |seen| seen.mishaps.record_oom_kill(scene.facts.now_ms));
    assert_eq!(scene.summary(), "!replicas_loop:shop/db, memory_kill:shop/web");
}
