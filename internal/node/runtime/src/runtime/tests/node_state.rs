//! Tests when the node reports itself as ready, including around Docker outages.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_absent_engine_is_reported_and_the_node_recovers_without_help() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let status = || fixture.bench.store.view().get::<NodeStatus>(&NODE.to_string()).cloned().unwrap();
    assert_eq!(status().state, NodeState::Ready);
    for stop_all in [true, false] {
        fixture.engine.shut_down(stop_all);
        tokio::time::sleep(Duration::from_secs(3)).await;
        assert_eq!(status().state, NodeState::Joining);
        assert!(status().details["docker"].contains("cannot connect to the Docker daemon"), "{:?}", status());
        fixture.engine.restart();
        tokio::time::sleep(Duration::from_secs(15)).await;
        assert_eq!((status().state, status().details.len()), (NodeState::Ready, 0));
        fixture.running().await;
        assert_eq!(fixture.bench.observed("shop-web-0").unwrap().failures, 0);
    }
    assert_eq!(fixture.engine.state().containers.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_engine_that_fails_with_its_event_stream_open_is_reported_before_the_next_listing() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    fixture.engine.state().down = true;
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert!(!fixture.bench.store.view().get::<NodeStatus>(&NODE.to_string()).unwrap().conditions().can_run);
}

#[tokio::test(start_paused = true)]
async fn a_recovering_node_is_not_ready_while_it_starts_a_rescheduled_replica() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let status = || fixture.bench.store.view().get::<NodeStatus>(&NODE.to_string()).cloned().unwrap();
    fixture.engine.state().start_delay = Duration::from_secs(20);
    fixture.engine.shut_down(true);
    tokio::time::sleep(Duration::from_secs(3)).await;
    fixture.engine.restart();
    tokio::time::sleep(Duration::from_secs(10)).await;

    // The start is still in progress when the node learns that the replica was rescheduled.
    fixture.bench.drop_replica("shop-web-0");
    let mut back = jaco_state::Transaction::new("test");
    back.put(NodeStatus { state: NodeState::Joining, ..status() });
    fixture.bench.store.commit(back).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(status().state, NodeState::Joining);

    tokio::time::sleep(WAIT_TIMEOUT).await;
    assert_eq!((status().state, fixture.engine.state().containers.len()), (NodeState::Ready, 0));
}

#[tokio::test(start_paused = true)]
async fn a_failed_inspection_does_not_prevent_other_containers_from_starting() {
    let fixture = Fixture::new();
    let (web, other) = (testing::service("image"), testing::service("image"));
    let replicas = vec![testing::desired("shop", "web", &web), testing::desired("shop", "other", &other)];
    fixture.bench.want(testing::deployment("shop", [("web", web), ("other", other)]), 1, replicas);
    fixture.running().await;
    fixture
        .bench
        .until("shop-other-0", WAIT_TIMEOUT, |seen| seen.is_some_and(|seen| seen.state == ReplicaState::Running))
        .await;
    fixture.engine.state().unreadable.push("shop-other-0".to_owned());
    fixture.engine.shut_down(true);
    fixture.engine.restart();
    tokio::time::sleep(Duration::from_secs(20)).await;
    fixture.running().await;
    let state = fixture.engine.state();
    assert!(state.containers.values().any(|container| container.name == "shop-web-0" && container.is_up()));
}

#[tokio::test(start_paused = true)]
async fn a_container_that_cannot_be_inspected_because_its_layer_is_lost_is_replaced() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let old = fixture.bench.observed("shop-web-0").unwrap().container_id;
    fixture.engine.shut_down(true);
    fixture.engine.state().lost_layers.extend(old.clone());
    fixture.engine.restart();
    fixture.until(|seen| seen.state == ReplicaState::Running && seen.container_id != old).await;
    assert_eq!(fixture.engine.state().containers.len(), 1);
}

fn status_after(state: NodeState, engine: Result<(), &str>, clean: bool) -> Option<NodeState> {
    let store = MemoryStore::new(TokioClock::start());
    let mut transaction = jaco_state::Transaction::new("test");
    transaction.put(NodeStatus { id: NODE, state, details: Default::default(), short_silences: Default::default() });
    store.commit(transaction).unwrap();
    let change = report::node_status(&store.view(), NODE, engine, &Default::default(), clean)?;
    store.commit(change).unwrap();
    store.view().get::<NodeStatus>(&NODE.to_string()).map(|status| status.state)
}

#[tokio::test]
async fn a_node_becomes_ready_only_from_joining_and_without_undesired_containers() {
    use NodeState::{Down, IsolationUnavailable, Joining, Ready, Unreachable};
    for state in [Down, Unreachable] {
        assert!(status_after(state, Ok(()), true).is_none_or(|now| now == state), "{state}");
    }
    assert_eq!(status_after(IsolationUnavailable, Ok(()), true), Some(Ready));
    assert_eq!(status_after(Joining, Ok(()), false), Some(Joining));
    assert_eq!(status_after(Joining, Ok(()), true), Some(Ready));
    assert_eq!(status_after(Ready, Ok(()), false), Some(Ready), "a scale-in is no reason to leave");
    assert_eq!(status_after(Ready, Err("away"), true), Some(Joining));
}
