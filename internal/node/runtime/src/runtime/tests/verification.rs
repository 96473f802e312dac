//! Tests that health verification passes only on evidence, and not merely because time has passed.

use std::sync::Mutex;

use jaco_state::Clock;
use jaco_types::{Domain, HealthVerification, ReplicaDesired, RouteSpec, RouteTls, VerificationState};
use tokio::time::sleep;

use super::*;
use crate::engine::ProcessState;

/// Returns a fixture in which revision 1 is running and revision 2 has just begun 10 s of health verification. Routes
/// forward to `ports`.
async fn under_verification(fixture: Fixture, ports: &[u16], has_health_check: bool) -> Fixture {
    fixture.want("image", 1);
    fixture.running().await;
    fixture.engine.state().images.push("next".to_owned());
    fixture.engine.state().health_at_start = Some(Health::Healthy);
    let mut service = testing::service("next");
    service.container.healthcheck = has_health_check.then(Default::default);
    let trial = Some(HealthVerification { monitor: Some(Duration::from_secs(10)) });
    let desired = ReplicaDesired { generation: 2, attempt: 2, trial, ..testing::desired("shop", "web", &service) };
    let mut spec = testing::deployment("shop", [("web", service)]);
    spec.routes.extend(ports.iter().map(|port| RouteSpec {
        domain: Domain::new("shop.test").unwrap(),
        path: format!("/{port}"),
        service: desired.service.clone(),
        port: *port,
        tls: RouteTls::Off,
        strip_path: false,
        options: Default::default(),
    }));
    fixture.bench.want(spec, 2, vec![desired]);
    fixture.until(|seen| seen.generation == 2 && seen.state == ReplicaState::Running).await;
    fixture
}

/// Returns the verification state, and whether the old container is still running.
fn verification_state(fixture: &Fixture) -> (Option<VerificationState>, bool) {
    let has_old = fixture.engine.state().containers.values().any(|old| old.image == "image" && old.is_up());
    (fixture.bench.observed("shop-web-0").unwrap().trial, has_old)
}

fn new_container(fixture: &Fixture) -> String {
    fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_live_container_passes_and_stays_verified_after_a_daemon_restart() {
    let mut fixture = under_verification(Fixture::new(), &[], false).await;
    sleep(Duration::from_secs(8)).await;
    assert_eq!(verification_state(&fixture), (Some(VerificationState::Open), true));
    sleep(Duration::from_secs(3)).await;
    assert_eq!(verification_state(&fixture), (None, false));

    let index = fixture.bench.store.view().index();
    fixture.stop.cancel();
    while fixture.tasks.join_next().await.is_some() {}
    fixture.stop = CancellationToken::new();
    fixture.run();
    sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.bench.store.view().index(), index, "the trial is not reported anew");
}

#[tokio::test(start_paused = true)]
async fn a_crash_whose_event_is_late_fails_verification() {
    let fixture = under_verification(Fixture::new(), &[], false).await;
    let id = new_container(&fixture);
    fixture.engine.state().containers.get_mut(&id).unwrap().state = ProcessState::Exited;
    sleep(Duration::from_secs(12)).await;
    assert_eq!(verification_state(&fixture), (Some(VerificationState::Failed), true));
}

#[tokio::test(start_paused = true)]
async fn a_crash_that_docker_has_not_noticed_yet_keeps_verification_pending() {
    let fixture = under_verification(Fixture::new(), &[], false).await;
    let id = new_container(&fixture);
    fixture.engine.state().exited_unnoticed.push(id);
    sleep(Duration::from_secs(300)).await;
    assert_eq!(verification_state(&fixture), (Some(VerificationState::Open), true));
}

#[tokio::test(start_paused = true)]
async fn a_failed_inspection_keeps_verification_pending() {
    let fixture = under_verification(Fixture::new(), &[], false).await;
    fixture.engine.state().unreadable.push("shop-web-0".to_owned());
    sleep(Duration::from_secs(300)).await;
    assert_eq!(verification_state(&fixture), (Some(VerificationState::Open), true));
    fixture.engine.state().unreadable.clear();
    sleep(Duration::from_secs(3)).await;
    assert_eq!(verification_state(&fixture), (None, false));
}

/// Returns a node whose containers accept connections only on the listed ports.
fn with_open_ports() -> (Fixture, Arc<Mutex<Vec<u16>>>) {
    let open = Arc::new(Mutex::new(Vec::new()));
    let listed = Arc::clone(&open);
    let fixture = Fixture::with(|options| {
        options.probe_port =
            Arc::new(move |address| Box::pin(std::future::ready(listed.lock().unwrap().contains(&address.port()))));
    });
    (fixture, open)
}

#[tokio::test(start_paused = true)]
async fn verification_lasts_until_every_route_port_accepts_a_connection() {
    let (fixture, open) = with_open_ports();
    let fixture = under_verification(fixture, &[80, 81], false).await;
    for port in [80, 81] {
        sleep(Duration::from_secs(40)).await;
        assert_eq!(verification_state(&fixture), (Some(VerificationState::Open), true));
        let message = fixture.bench.observed("shop-web-0").unwrap().message.unwrap();
        assert!(message.contains(&format!("port {port};")), "{message}");
        open.lock().unwrap().push(port);
    }
    sleep(Duration::from_secs(2)).await;
    assert_eq!(verification_state(&fixture), (None, false));
    assert_eq!(fixture.bench.observed("shop-web-0").unwrap().message, None);
}

#[tokio::test(start_paused = true)]
async fn a_closed_port_fails_verification_unless_there_is_a_health_check() {
    let fixture = under_verification(with_open_ports().0, &[80], false).await;
    sleep(Duration::from_secs(125)).await;
    assert_eq!(verification_state(&fixture), (Some(VerificationState::Open), true));
    sleep(Duration::from_secs(10)).await;
    assert_eq!(verification_state(&fixture), (Some(VerificationState::Failed), true));

    let fixture = under_verification(with_open_ports().0, &[80], true).await;
    sleep(Duration::from_secs(12)).await;
    assert_eq!(verification_state(&fixture), (None, false));
}

struct AdjustableClock {
    base: Arc<TokioClock>,
    by_ms: Mutex<i64>,
}

impl Clock for AdjustableClock {
    fn now_ms(&self) -> u64 {
        self.base.now_ms().saturating_add_signed(*self.by_ms.lock().unwrap())
    }

    fn monotonic(&self) -> Duration {
        self.base.monotonic()
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_change_does_not_affect_the_port_timeout() {
    for by_ms in [-3_600_000, 3_600_000] {
        let clock = Arc::new(AdjustableClock { base: TokioClock::start(), by_ms: Mutex::new(0) });
        let fixture = Fixture::with(|options| {
            options.clock = clock.clone();
            options.probe_port = Arc::new(|_| Box::pin(std::future::ready(false)));
        });
        let fixture = under_verification(fixture, &[80], false).await;
        *clock.by_ms.lock().unwrap() = by_ms;
        sleep(Duration::from_secs(60)).await;
        assert_eq!(verification_state(&fixture), (Some(VerificationState::Open), true), "{by_ms}");
        sleep(Duration::from_secs(80)).await;
        assert_eq!(verification_state(&fixture), (Some(VerificationState::Failed), true), "{by_ms}");
    }
}

fn with_settable_clock() -> (Fixture, Arc<AdjustableClock>) {
    let clock = Arc::new(AdjustableClock { base: TokioClock::start(), by_ms: Mutex::new(0) });
    (Fixture::with(|options| options.clock = clock.clone()), clock)
}

#[tokio::test(start_paused = true)]
async fn a_clock_change_does_not_shorten_verification() {
    for (by_ms, has_health_check) in [(-3_600_000, false), (3_600_000, false), (-3_600_000, true), (3_600_000, true)] {
        let (fixture, clock) = with_settable_clock();
        let fixture = under_verification(fixture, &[], has_health_check).await;
        *clock.by_ms.lock().unwrap() = by_ms;
        fixture.engine.change("shop-web-0", "update", |_, _| {});
        sleep(Duration::from_secs(7)).await;
        assert_eq!(verification_state(&fixture), (Some(VerificationState::Open), true), "{by_ms}");
        sleep(Duration::from_secs(5)).await;
        assert_eq!(verification_state(&fixture), (None, false), "{by_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_clock_change_does_not_affect_the_health_check_timeout() {
    for by_ms in [-3_600_000, 3_600_000] {
        let (fixture, clock) = with_settable_clock();
        fixture.engine.state().health_at_start = Some(Health::Starting);
        let mut service = testing::service("image");
        let check = service.container.healthcheck.insert(Default::default());
        check.test = jaco_types::HealthTest::Shell("true".into());
        let trial = Some(HealthVerification { monitor: None });
        let desired = ReplicaDesired { trial, ..testing::desired("shop", "web", &service) };
        fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
        fixture.until(|seen| seen.started_at_ms.is_some()).await;
        *clock.by_ms.lock().unwrap() = by_ms;
        sleep(Duration::from_secs(90)).await;
        assert_eq!(verification_state(&fixture).0, Some(VerificationState::Open), "{by_ms}");
        sleep(Duration::from_secs(15)).await;
        assert_eq!(verification_state(&fixture).0, Some(VerificationState::Failed), "{by_ms}");
    }
}
