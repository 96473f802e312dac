//! Tests the data that outlives a container: its anonymous volumes and its last output.

use std::collections::BTreeMap;

use super::*;

/// Returns the anonymous volumes of every container, by container name.
fn volumes(fixture: &Fixture) -> BTreeMap<String, BTreeMap<String, String>> {
    let state = fixture.engine.state();
    state.containers.values().map(|container| (container.name.clone(), container.anonymous_volumes.clone())).collect()
}

#[tokio::test(start_paused = true)]
async fn volumes_that_an_image_declares_stay_with_the_replica_and_never_have_two_users() {
    let fixture = Fixture::new();
    for image in ["image", "two", "three", "four"] {
        let mut state = fixture.engine.state();
        state.images.push(image.to_owned());
        state.image_volumes.insert(image.to_owned(), vec!["/data".to_owned()]);
    }
    fixture.want("image", 1);
    fixture.running().await;
    let first = volumes(&fixture);
    assert_eq!(first["shop-web-0"].keys().collect::<Vec<_>>(), ["/data"]);

    // The order is start-first, because the scheduler does not know about volumes that an image declares.
    fixture.engine.state().calls.clear();
    fixture.want("two", 2);
    fixture.until(|seen| seen.generation == 2 && seen.state == ReplicaState::Running).await;
    let calls = fixture.engine.state().calls.clone();
    let at = |wanted: &str| calls.iter().position(|call| call.starts_with(wanted)).unwrap();
    assert!(at("create shop-web-0") < at("remove shop-web-0.old"), "somebody always has the volume: {calls:?}");
    assert!(at("stop shop-web-0.old") < at("start shop-web-0"), "{calls:?}");
    assert_eq!(volumes(&fixture), first);

    // The volumes also survive if the old container has exited.
    fixture.engine.exit("shop-web-0", 1);
    fixture.want("three", 3);
    fixture.until(|seen| seen.generation == 3 && seen.state == ReplicaState::Running).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(volumes(&fixture), first);
}

#[tokio::test(start_paused = true)]
async fn a_failure_comes_with_the_last_output_in_the_same_write() {
    let fixture = Fixture::new();
    fixture.want("image", 1);
    fixture.running().await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    let container = fixture.bench.observed("shop-web-0").unwrap().container_id.unwrap();
    let before = fixture.bench.store.view().index();
    fixture.engine.exit("shop-web-0", 3);
    fixture.until(|seen| seen.state == ReplicaState::Failed).await;
    // The fake engine writes each container's ID to its log.
    let details = fixture.bench.observed("shop-web-0").unwrap().details;
    assert_eq!((details["last_log"].as_str(), details["exit_code"].as_str()), (container.as_str(), "3"));
    assert_eq!(fixture.bench.store.view().index(), before + 1);
}

#[tokio::test(start_paused = true)]
async fn many_failures_at_once_fit_into_the_store() {
    let bench = Bench::new(TokioClock::start(), "c1", "10.244.0.0/16");
    let desired = testing::desired("shop", "web", &testing::service("image"));
    let observed = (0..400).map(|number| {
        let mut now = observation(&desired, NODE, ReplicaState::Failed);
        now.id = jaco_types::ReplicaId::new(format!("shop-web-{number}")).unwrap();
        // Each of these characters takes two bytes when stored.
        now.details.insert("last_log".to_owned(), "\"".repeat(crate::last_output::MAX_LOG_BYTES));
        now.details.insert("health_output".to_owned(), "\"".repeat(crate::last_output::MAX_HEALTH_BYTES));
        (now.id.clone(), Some(now))
    });
    let observed = observed.collect();
    while let change = report::difference(&bench.store.view(), &observed)
        && !change.is_empty()
    {
        bench.store.commit(change).unwrap();
    }
    assert_eq!(bench.store.view().count::<jaco_types::ReplicaObserved>(), 400);
}
