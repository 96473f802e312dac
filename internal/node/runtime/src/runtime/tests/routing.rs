//! Tests when a container is removed from routing.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_degraded_replica_leaves_routing_and_comes_back() {
    let fixture = Fixture::new();
    let mut service = testing::service("image");
    service.container.healthcheck = Some(Default::default());
    fixture.engine.state().health_at_start = Some(Health::Healthy);
    let desired = testing::desired("shop", "web", &service);
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    fixture.running().await;
    fixture.engine.health("shop-web-0", Health::Unhealthy);
    fixture.until(|observed| observed.state == ReplicaState::Degraded && observed.endpoints.is_empty()).await;
    fixture.running().await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!(observed.restart_count, 1);
    let states: Vec<_> = observed.history.iter().map(|change| change.state).collect();
    assert!(states.contains(&ReplicaState::Degraded) && states.len() <= 10, "{states:?}");
}

#[tokio::test(start_paused = true)]
async fn a_container_that_recovers_after_its_stop_signal_does_not_count_as_running() {
    let fixture = Fixture::new();
    let mut service = testing::service("image");
    service.container.healthcheck = Some(Default::default());
    fixture.engine.state().health_at_start = Some(Health::Healthy);
    fixture.engine.state().stop_delay = Duration::from_secs(8);
    let desired = testing::desired("shop", "web", &service);
    fixture.bench.want(testing::deployment("shop", [("web", service)]), 1, vec![desired]);
    fixture.running().await;
    fixture.engine.health("shop-web-0", Health::Unhealthy);
    tokio::time::sleep(Duration::from_secs(4)).await;
    fixture.engine.health("shop-web-0", Health::Healthy);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let observed = fixture.bench.observed("shop-web-0").unwrap();
    assert_eq!((observed.state, observed.endpoints.len()), (ReplicaState::Degraded, 0));
    assert_eq!(observed.message.as_deref(), Some("the container is being restarted"));
    fixture.running().await;
    assert_eq!(fixture.bench.observed("shop-web-0").unwrap().restart_count, 1);
}

/// Records, for each withdrawn container, how many committed observations still routed requests to it.
struct RecordingTraffic(Arc<MemoryStore>, std::sync::Mutex<Vec<(String, usize)>>);

impl Traffic for RecordingTraffic {
    fn withdraw(&self, container_id: String, _limit: Duration) -> BoxFuture<'_, ()> {
        let view = self.0.view();
        let routed = view
            .list::<jaco_types::ReplicaObserved>()
            .filter(|now| {
                let current = now.container_id.as_ref() == Some(&container_id) && !now.endpoints.is_empty();
                current || now.outgoing.as_ref().is_some_and(|old| old.container_id == container_id)
            })
            .count();
        self.1.lock().unwrap().push((container_id, routed));
        // Simulate the time that in-flight requests take.
        Box::pin(tokio::time::sleep(Duration::from_secs(3)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_container_is_out_of_routing_before_it_is_stopped() {
    let mut fixture = Fixture::new();
    fixture.stop.cancel();
    while fixture.tasks.join_next().await.is_some() {}
    let traffic = Arc::new(RecordingTraffic(fixture.bench.store.clone(), std::sync::Mutex::default()));
    let store: Arc<dyn Store> = fixture.bench.store.clone();
    let options = Options {
        clock: TokioClock::start(),
        traffic: traffic.clone(),
        ..Options::for_test(fixture.engine.clone(), store, NODE)
    };
    fixture.runtime = Arc::new(Runtime::new(options));
    fixture.stop = CancellationToken::new();
    fixture.run();

    fixture.want("image", 1);
    fixture.running().await;
    fixture.engine.state().images.push("next".to_owned());
    fixture.want("next", 2);
    fixture.until(|observed| observed.generation == 2 && observed.outgoing.is_some()).await;
    fixture.running().await;
    // The old container is out of routing, but keeps running while requests are in flight.
    assert_eq!(fixture.engine.state().containers.values().filter(|container| container.is_up()).count(), 2);
    tokio::time::sleep(Duration::from_secs(5)).await;
    fixture.bench.drop_replica("shop-web-0");
    fixture.bench.until("shop-web-0", WAIT_TIMEOUT, |observed| observed.is_none()).await;
    let withdrawals = traffic.1.lock().unwrap().clone();
    assert_eq!(withdrawals.len(), 2);
    assert!(withdrawals.iter().all(|(_, routed)| *routed == 0), "{withdrawals:?}");
}
