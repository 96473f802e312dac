//! Tests the container lifecycle with `reading: compose-up`.

use jaco_types::{
    DeploymentSpec, HealthTest, HealthVerification, Healthcheck, ReplicaDesired, ReplicaObserved, RestartMode,
    ServiceSpec, VerificationState,
};
use tokio::time::sleep;

use super::*;

const NAME: &str = "shop-web-0";

async fn started(service: ServiceSpec, trial: Option<HealthVerification>) -> Fixture {
    let (fixture, replica) = (Fixture::new(), ReplicaDesired { trial, ..testing::desired("shop", "web", &service) });
    let spec = DeploymentSpec { is_compose_up: true, ..testing::deployment("shop", [("web", service)]) };
    fixture.bench.want(spec, 1, vec![replica]);
    sleep(Duration::from_secs(5)).await;
    fixture
}

async fn after(fixture: &Fixture, seconds: u64) -> ReplicaObserved {
    sleep(Duration::from_secs(seconds)).await;
    fixture.bench.observed(NAME).unwrap()
}

fn with_health_check(test: HealthTest) -> ServiceSpec {
    let mut service = testing::service("image");
    let interval = Some(Duration::from_secs(2));
    service.container.healthcheck = Some(Healthcheck { test, interval, ..Default::default() });
    service
}

#[tokio::test(start_paused = true)]
async fn a_container_is_restarted_for_its_health_only_after_it_was_healthy() {
    let fixture = started(with_health_check(HealthTest::Shell("ready".into())), None).await;
    fixture.engine.health(NAME, Health::Unhealthy);
    let seen = after(&fixture, 3600).await;
    assert_eq!((seen.state, seen.restart_count, seen.failures), (ReplicaState::Degraded, 0, 0));
    assert!(seen.message.unwrap().contains("has never passed"));

    fixture.engine.health(NAME, Health::Healthy);
    assert_eq!(after(&fixture, 5).await.state, ReplicaState::Running);
    fixture.engine.health(NAME, Health::Unhealthy);
    assert_eq!(after(&fixture, 30).await.restart_count, 1);
    // The new run may need as long as the first one.
    fixture.engine.health(NAME, Health::Unhealthy);
    assert_eq!(after(&fixture, 3600).await.restart_count, 1);
}

#[tokio::test(start_paused = true)]
async fn a_container_that_never_becomes_healthy_still_fails_its_rollout() {
    for test in [HealthTest::Shell("ready".into()), HealthTest::Image] {
        let fixture = started(with_health_check(test), Some(HealthVerification::default())).await;
        fixture.engine.health(NAME, Health::Unhealthy);
        assert_eq!(after(&fixture, 50).await.trial, Some(VerificationState::Open));
        let seen = after(&fixture, 10).await;
        assert_eq!((seen.trial, seen.restart_count), (Some(VerificationState::Failed), 0));
    }
}

#[tokio::test(start_paused = true)]
async fn exit_code_0_completes_a_service_unless_docker_stopped_it() {
    let service = ServiceSpec { restart: RestartMode::UnlessCompleted, ..testing::service("image") };
    let fixture = started(service, None).await;
    fixture.engine.signal(NAME, 15);
    fixture.engine.exit(NAME, 0);
    let seen = after(&fixture, 30).await;
    assert!(seen.history.iter().all(|change| change.state != ReplicaState::Completed), "{seen:#?}");
    fixture.engine.shut_down(true);
    sleep(Duration::from_secs(60)).await;
    fixture.engine.restart();
    assert_eq!(after(&fixture, 30).await.state, ReplicaState::Running);
    fixture.engine.exit(NAME, 1);
    let seen = after(&fixture, 30).await;
    assert_eq!((seen.state, seen.restart_count), (ReplicaState::Running, 3));

    fixture.engine.exit(NAME, 0);
    let seen = after(&fixture, 3600).await;
    assert_eq!((seen.state, seen.restart_count), (ReplicaState::Completed, 3));
}

#[tokio::test(start_paused = true)]
async fn an_images_own_stop_signal_does_not_complete_a_service() {
    let service = ServiceSpec { restart: RestartMode::UnlessCompleted, ..testing::service("image") };
    let fixture = started(service, None).await;
    // Apache's image stops with SIGWINCH.
    fixture.engine.signal(NAME, 28);
    fixture.engine.exit(NAME, 0);
    let seen = after(&fixture, 30).await;
    assert_eq!((seen.state, seen.restart_count), (ReplicaState::Running, 1));
}
