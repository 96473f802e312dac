//! Tests containers that share the network namespace of another service.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_container_that_shares_a_network_follows_its_target() {
    let fixture = Fixture::new();
    let (web, mut side) = (testing::service("image"), testing::service("image"));
    let target = jaco_types::ServiceName::new("web").unwrap();
    side.container.network_mode = jaco_types::NetworkMode::Service(target);
    let replicas = vec![testing::desired("shop", "web", &web), testing::desired("shop", "side", &side)];
    fixture.bench.want(testing::deployment("shop", [("web", web), ("side", side)]), 1, replicas);
    let running = |observed: Option<&jaco_types::ReplicaObserved>| {
        observed.is_some_and(|observed| observed.state == ReplicaState::Running)
    };
    fixture.bench.until("shop-side-0", WAIT_TIMEOUT, running).await;
    let side = || {
        let state = fixture.engine.state();
        state.containers.values().find(|container| container.name == "shop-side-0").cloned()
    };
    let before = side().unwrap();
    let web = fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap();
    assert_eq!(before.namespace_peers, [web]);

    // The target restarts. Its network namespace is gone, so the sidecar restarts as well, without counting a failure.
    fixture.engine.exit("shop-web-0", 1);
    tokio::time::sleep(Duration::from_secs(20)).await;
    let after = side().unwrap();
    assert_eq!(after.id, before.id);
    assert!(after.started_at_ms > before.started_at_ms);
    let observed = fixture.bench.observed("shop-side-0").unwrap();
    assert_eq!((observed.state, observed.failures), (ReplicaState::Running, 0));

    // The target is removed and recreated, and so is the sidecar.
    let name = "shop-web-0".to_owned();
    fixture.engine.remove(&name, &Default::default()).await.unwrap();
    fixture.engine.exit("shop-side-0", 0);
    tokio::time::sleep(Duration::from_secs(60)).await;
    let web = fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap();
    assert_eq!(side().unwrap().namespace_peers, [web]);
}

#[tokio::test(start_paused = true)]
async fn replicas_that_share_a_network_are_paired_by_index() {
    let fixture = Fixture::new();
    let (mut web, mut side) = (testing::service("image"), testing::service("image"));
    (web.replicas, side.replicas) = (2, 2);
    side.container.network_mode = jaco_types::NetworkMode::Service(jaco_types::ServiceName::new("web").unwrap());
    let mut replicas = Vec::new();
    for (name, service) in [("side", &side), ("web", &web)] {
        replicas.extend((0..2).map(|number| jaco_types::ReplicaDesired {
            id: jaco_types::ReplicaId::new(format!("shop-{name}-{number}")).unwrap(),
            index: jaco_types::ReplicaIndex::Index(number),
            ..testing::desired("shop", name, service)
        }));
    }
    fixture.bench.want(testing::deployment("shop", [("web", web), ("side", side)]), 1, replicas);
    tokio::time::sleep(Duration::from_secs(60)).await;
    for number in 0..2 {
        let web = fixture.bench.observed(&format!("shop-web-{number}")).unwrap().container_id.unwrap();
        let state = fixture.engine.state();
        let side = state.containers.values().find(|found| found.name == format!("shop-side-{number}")).unwrap();
        assert_eq!(side.namespace_peers, [web]);
    }
}
