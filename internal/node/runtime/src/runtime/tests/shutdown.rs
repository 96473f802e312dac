//! Tests how containers are stopped before the host shuts down.

use jaco_types::{Dependency, DependencyCondition, ReplicaDesired, ReplicaRole, RestartMode, ServiceName, ServiceSpec};

use super::*;

#[tokio::test(start_paused = true)]
async fn dependents_stop_first_and_nothing_restarts_or_counts_as_finished() {
    let (fixture, db) = (Fixture::new(), testing::service("image"));
    let needs = |name| [(ServiceName::new(name).unwrap(), Dependency::on(DependencyCondition::Started))].into();
    let web = ServiceSpec { depends_on: needs("db"), ..db.clone() };
    let job = ServiceSpec { depends_on: needs("web"), restart: RestartMode::No, ..db.clone() };
    let run = ReplicaDesired { role: ReplicaRole::Run, ..testing::desired("shop", "job", &job) };
    let replicas = vec![testing::desired("shop", "db", &db), testing::desired("shop", "web", &web), run];
    fixture.bench.want(testing::deployment("shop", [("db", db), ("web", web), ("job", job)]), 1, replicas);
    fixture.running().await;
    fixture.engine.state().calls.clear();

    fixture.runtime.shut_down().await;
    let stops = ["stop shop-job-0 10", "stop shop-web-0 10", "stop shop-db-0 10"];
    assert_eq!(fixture.engine.state().calls, stops);
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(fixture.engine.state().calls, stops);
    for id in ["shop-job-0", "shop-web-0", "shop-db-0"] {
        let observed = fixture.bench.observed(id).unwrap();
        assert_eq!((observed.state, observed.failures), (ReplicaState::Pending, 0), "{id}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_stopped_control_loop_does_not_delay_shutdown() {
    let (fixture, started) = (Fixture::new(), tokio::time::Instant::now());
    fixture.stop.cancel();
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.runtime.shut_down().await;
    assert!(started.elapsed() < Duration::from_secs(5));
}
