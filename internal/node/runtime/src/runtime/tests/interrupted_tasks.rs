//! Tests that a job or migration that was stopped by a signal does not count as successful, regardless of its exit
//! code.

use jaco_types::{
    Dependency, DependencyCondition, HealthVerification, ReplicaDesired, ReplicaRole, RestartMode, ServiceSpec,
};
use tokio::time::sleep;

use super::*;

const NAME: &str = "shop-web-0";

/// Returns two running fixtures: a job run, and a service that another service waits on to complete.
async fn both_kinds() -> [Fixture; 2] {
    let service = ServiceSpec { restart: RestartMode::No, ..testing::service("image") };
    let replica =
        ReplicaDesired { trial: Some(HealthVerification::default()), ..testing::desired("shop", "web", &service) };
    let mut waiting = testing::service("image");
    let dependency = Dependency::on(DependencyCondition::Completed);
    waiting.depends_on.insert(replica.service.clone(), dependency);
    let (job, awaited) = (Fixture::new(), Fixture::new());
    let run = ReplicaDesired { role: ReplicaRole::Run, ..replica.clone() };
    job.bench.want(testing::deployment("shop", [("web", service.clone())]), 1, vec![run]);
    awaited.bench.want(testing::deployment("shop", [("web", service), ("app", waiting)]), 1, vec![replica]);
    job.running().await;
    awaited.running().await;
    [job, awaited]
}

fn assert_runs_again(fixture: &Fixture) {
    let seen = fixture.bench.observed(NAME).unwrap();
    assert_eq!((seen.state, seen.restart_count), (ReplicaState::Running, 1), "{seen:#?}");
    let had_result = |state| matches!(state, ReplicaState::Completed | ReplicaState::Failed);
    assert!(!seen.history.iter().any(|change| had_result(change.state)), "the leader may have seen {seen:#?}");
}

async fn stop_daemon(fixture: &mut Fixture) {
    fixture.stop.cancel();
    while fixture.tasks.join_next().await.is_some() {}
    fixture.stop = CancellationToken::new();
}

#[tokio::test(start_paused = true)]
async fn a_run_stopped_by_a_docker_shutdown_is_retried() {
    for exit_code in [0, 143] {
        for fixture in both_kinds().await {
            fixture.engine.signal(NAME, 15);
            fixture.engine.exit(NAME, exit_code);
            sleep(Duration::from_secs(10)).await;
            fixture.engine.shut_down(false);
            sleep(Duration::from_secs(60)).await;
            fixture.engine.restart();
            sleep(Duration::from_secs(20)).await;
            assert_runs_again(&fixture);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_stopped_by_docker_stop_fails() {
    for fixture in both_kinds().await {
        fixture.engine.signal(NAME, 15);
        fixture.engine.exit(NAME, 0);
        fixture.until(jaco_types::ReplicaObserved::has_ended).await;
        let seen = fixture.bench.observed(NAME).unwrap();
        assert_eq!((seen.state, seen.details["cut_off"].as_str()), (ReplicaState::Failed, "true"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_interrupted_while_the_daemon_is_down_is_retried() {
    for has_engine_restarted in [false, true] {
        for mut fixture in both_kinds().await {
            stop_daemon(&mut fixture).await;
            fixture.engine.signal(NAME, 15);
            fixture.engine.exit(NAME, 0);
            sleep(Duration::from_secs(60)).await;
            if has_engine_restarted {
                fixture.engine.shut_down(false);
                fixture.engine.restart();
            }
            fixture.run();
            sleep(Duration::from_secs(5)).await;
            assert_runs_again(&fixture);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reload_or_a_signal_to_an_earlier_run_does_not_count() {
    for fixture in both_kinds().await {
        fixture.engine.signal(NAME, 15);
        fixture.engine.shut_down(true);
        sleep(Duration::from_secs(5)).await;
        fixture.engine.restart();
        sleep(Duration::from_secs(20)).await;
        fixture.engine.signal(NAME, 1);
        fixture.engine.exit(NAME, 0);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(fixture.bench.observed(NAME).unwrap().state, ReplicaState::Completed);
    }
}
