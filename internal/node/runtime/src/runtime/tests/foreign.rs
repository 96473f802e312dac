//! Tests that the runtime ignores containers that do not belong to this cluster.

use super::*;

#[tokio::test(start_paused = true)]
async fn ownership_is_checked_by_label_even_if_docker_ignores_the_filter() {
    let fixture = Fixture::new();
    fixture.engine.state().ignores_filters = true;
    let labels = [("jaco.cluster_id", "c2"), ("jaco.replica_id", "shop-other-0")];
    let foreign = NewContainer {
        image: "image".to_owned(),
        labels: labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        ..Default::default()
    };
    fixture.engine.create_container("other", None, foreign).await.unwrap();
    fixture.want("image", 1);
    fixture.running().await;
    tokio::time::sleep(Duration::from_secs(70)).await;
    assert!(fixture.engine.state().containers.values().any(|container| container.name == "other"));
}

#[tokio::test(start_paused = true)]
async fn logs_are_read_only_from_containers_of_this_cluster() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    let own = fixture.engine.state().containers.keys().next().unwrap().clone();
    let foreign = |cluster: Option<&str>| NewContainer {
        image: "image".to_owned(),
        labels: cluster.into_iter().map(|id| ("jaco.cluster_id".to_owned(), id.to_owned())).collect(),
        ..Default::default()
    };
    let other = fixture.engine.create_container("other", None, foreign(Some("c2"))).await.unwrap();
    let plain = fixture.engine.create_container("plain", None, foreign(None)).await.unwrap();
    let read = async |container: &str| {
        let lines = crate::read_log(
            fixture.engine.clone(),
            fixture.bench.store.clone(),
            container.to_owned(),
            Default::default(),
        );
        lines.map(|line| line.map(|line| line.text)).collect::<Vec<_>>().await
    };
    assert_eq!(read(&own).await, [Ok(own)]);
    for container in [&other, &plain, "other", "plain", "nowhere"] {
        let lines = read(container).await;
        assert!(matches!(lines[..], [Err(crate::engine::EngineError::NotFound { .. })]), "{container}: {lines:?}");
    }
}
