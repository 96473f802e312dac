//! Tests how probe checks add a container to routing, remove it, and restart it.

use std::sync::Mutex;

use jaco_types::{Check, HealthVerification, Probe, ReplicaDesired, VerificationState};
use tokio::time::sleep;

use super::*;

/// The paths that fail.
type Failing = Arc<Mutex<Vec<&'static str>>>;

fn probed(failing: &Failing, trial: Option<HealthVerification>) -> Fixture {
    let failing = Arc::clone(failing);
    let fixture = Fixture::with(|options| {
        options.check_runner = Arc::new(move |_, check| {
            let fails = failing.lock().unwrap().contains(&check.path.as_deref().unwrap());
            Box::pin(std::future::ready(if fails { Err("status 503".to_owned()) } else { Ok(()) }))
        });
    });
    let check = |path: &str, interval_ms| {
        Some(Check { port: 80, path: Some(path.to_owned()), host: None, interval_ms, timeout_ms: 1000, retries: 3 })
    };
    let mut service = testing::service("image");
    let probe = Probe { ready: check("/ready", 2000), alive: check("/alive", 10_000), start_period_ms: 120_000 };
    service.container.probe = Some(Box::new(probe));
    let desired = ReplicaDesired { trial, ..testing::desired("shop", "web", &service) };
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    fixture
}

/// Fails these paths for this long, and returns the replica's state, whether it receives traffic, and its restart
/// count.
async fn after(
    fixture: &Fixture,
    failing: &Failing,
    paths: &[&'static str],
    seconds: u64,
) -> (ReplicaState, bool, u32) {
    *failing.lock().unwrap() = paths.to_vec();
    sleep(Duration::from_secs(seconds)).await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    (observed.state, !observed.endpoints.is_empty(), observed.restart_count)
}

#[tokio::test(start_paused = true)]
async fn ready_controls_routing_and_only_alive_triggers_a_restart() {
    use ReplicaState::{Degraded, Pending, Running};
    let failing = Failing::default();
    let fixture = probed(&failing, None);
    assert_eq!(after(&fixture, &failing, &["/ready", "/alive"], 100).await, (Pending, false, 0), "a slow start");
    assert_eq!(fixture.bench.observed("shop-web-0").unwrap().details["health_output"], "status 503");
    assert_eq!(after(&fixture, &failing, &[], 1).await, (Running, true, 0));
    let index = fixture.bench.store.view().index();
    assert_eq!(after(&fixture, &failing, &["/ready"], 3).await, (Running, true, 0), "two failures");
    after(&fixture, &failing, &[], 600).await;
    assert_eq!(fixture.bench.store.view().index(), index);
    assert_eq!(after(&fixture, &failing, &["/ready"], 600).await, (Degraded, false, 0));
    assert_eq!(after(&fixture, &failing, &[], 3).await, (Running, true, 0));
    assert_eq!(after(&fixture, &failing, &["/alive"], 60).await, (Running, true, 1));
}

#[tokio::test(start_paused = true)]
async fn verification_fails_at_the_end_of_the_start_period() {
    let failing = Failing::default();
    let fixture = probed(&failing, Some(HealthVerification::default()));
    for (seconds, expected) in [(110, VerificationState::Open), (20, VerificationState::Failed)] {
        after(&fixture, &failing, &["/ready"], seconds).await;
        assert_eq!(fixture.bench.observed("shop-web-0").unwrap().trial, Some(expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_daemon_keeps_a_ready_container_in_routing() {
    let failing = Failing::default();
    let mut fixture = probed(&failing, None);
    fixture.running().await;
    std::mem::take(&mut fixture.stop).cancel();
    fixture.tasks.join_next().await;
    fixture.run();
    assert_eq!(after(&fixture, &failing, &["/ready"], 3).await, (ReplicaState::Running, true, 0));
}
