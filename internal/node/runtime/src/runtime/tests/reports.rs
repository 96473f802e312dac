//! Tests what the node does and does not write to the cluster state.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_idle_node_writes_nothing() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    let before = fixture.bench.store.view().index();
    tokio::time::sleep(Duration::from_secs(600)).await;
    assert_eq!(fixture.bench.store.view().index(), before);
}

#[tokio::test(start_paused = true)]
async fn an_exclusive_slot_is_released_when_its_container_is_gone() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let mut transaction = jaco_state::Transaction::new("test");
    let replica = jaco_types::ReplicaId::new("shop-web-0").unwrap();
    transaction.put(ExclusiveSlot { replica, owner: NODE, epoch: 3, stop_within: None, released: false });
    fixture.bench.store.commit(transaction).unwrap();
    tokio::time::sleep(Duration::from_secs(35)).await;
    let slot = || fixture.bench.store.view().get::<ExclusiveSlot>("shop-web-0").cloned().unwrap();
    assert!(!slot().released);
    fixture.bench.drop_replica("shop-web-0");
    let end = tokio::time::Instant::now() + WAIT_TIMEOUT;
    while !slot().released {
        assert!(tokio::time::Instant::now() < end, "not given back");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(fixture.engine.state().containers.is_empty());
}

#[tokio::test]
async fn a_report_from_a_stale_view_overwrites_nothing() {
    let bench = Bench::new(TokioClock::start(), "c1", "10.244.0.0/16");
    let desired = testing::desired("shop", "web", &testing::service("image"));
    let observation = |node, state| observation(&desired, node, state);
    let put = |record: jaco_types::ReplicaObserved| {
        let mut transaction = jaco_state::Transaction::new("test");
        transaction.put(record);
        bench.store.commit(transaction).unwrap();
    };
    put(observation(NODE, ReplicaState::Running));
    let old = bench.store.view();
    put(observation(NodeId(8), ReplicaState::Running));
    for stale in [None, Some(observation(NODE, ReplicaState::Stopped))] {
        let report = report::difference(&old, &std::collections::BTreeMap::from([(desired.id.clone(), stale)]));
        bench.store.commit(report).unwrap_err();
    }
    assert_eq!(bench.observed("shop-web-0").unwrap().node, NodeId(8));
}
