//! Tests stopping and removing all of a cluster's containers, on the fake engine.

use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::engine::fake::FakeEngine;
use crate::engine::{EngineContainers, EngineNetworks, NewContainer};

fn labels(cluster: &str) -> std::collections::BTreeMap<String, String> {
    [(label::CLUSTER_ID.to_owned(), cluster.to_owned())].into()
}

async fn fill(engine: &Arc<FakeEngine>, cluster: &str) {
    engine
        .create_network(crate::engine::NewNetwork {
            ipv6: None,
            name: format!("net-{cluster}"),
            labels: labels(cluster),
            options: Default::default(),
            subnet: Default::default(),
            gateway: [10, 0, 0, 1].into(),
        })
        .await
        .unwrap();
    for (number, stop_grace) in [None, Some(Duration::from_secs(45))].into_iter().enumerate() {
        let body = NewContainer { image: "img".to_owned(), labels: labels(cluster), stop_grace, ..Default::default() };
        let name = format!("c-{cluster}-{number}");
        engine.create_container(&name, None, body).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_clusters_own_objects_are_removed() {
    let engine = FakeEngine::new(crate::testing::TokioClock::start());
    engine.state().images.push("img".to_owned());
    fill(&engine, "ours").await;
    fill(&engine, "other").await;
    wipe(&*engine, "ours").await.unwrap();
    for stop in ["stop c-ours-0 10", "stop c-ours-1 45"] {
        assert!(engine.state().calls.iter().any(|call| call == stop), "{stop}: {:?}", engine.state().calls);
    }
    wipe(&*engine, "ours").await.unwrap();
    assert!(engine.list(label::CLUSTER_ID, "ours").await.unwrap().is_empty());
    assert!(engine.networks(label::CLUSTER_ID, "ours").await.unwrap().is_empty());
    assert_eq!(engine.list(label::CLUSTER_ID, "other").await.unwrap().len(), 2);
    assert_eq!(engine.networks(label::CLUSTER_ID, "other").await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_clusters_own_containers_are_stopped_and_they_stay() {
    let engine = FakeEngine::new(crate::testing::TokioClock::start());
    engine.state().images.push("img".to_owned());
    fill(&engine, "ours").await;
    fill(&engine, "other").await;
    stop_all(&*engine, "ours").await.unwrap();
    let mut stops: Vec<String> =
        engine.state().calls.iter().filter(|call| call.starts_with("stop ")).cloned().collect();
    stops.sort();
    assert_eq!(stops, ["stop c-ours-0 10", "stop c-ours-1 45"]);
    assert_eq!(engine.list(label::CLUSTER_ID, "ours").await.unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_container_that_cannot_be_inspected_is_kept_and_the_rest_is_removed() {
    let engine = FakeEngine::new(crate::testing::TokioClock::start());
    engine.state().images.push("img".to_owned());
    fill(&engine, "ours").await;
    engine.state().unreadable.push("c-ours-0".to_owned());
    assert!(matches!(wipe(&*engine, "ours").await, Err(EngineError::Invalid { .. })));
    let left = Vec::from_iter(engine.state().containers.values().map(|container| container.name.clone()));
    assert_eq!(left, ["c-ours-0"], "its anonymous volumes are unknown, and would go with it");
    assert!(engine.state().networks.is_empty());
}
